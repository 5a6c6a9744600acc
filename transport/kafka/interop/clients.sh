#!/usr/bin/env bash
# Runs the programs of docs/KAFKA.md against a broker: Java, Python and Node. Then runs Kafka's
# command line, and Kafka Connect with brokers that crash. Needs Go, a JDK of version 17 or newer, Maven,
# Python and npm. The packages are installed into a temporary directory.
#
#   clients.sh              everything
#   clients.sh NAME...      only those of java, share, python, js, tools, connect
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
doc=$PWD/docs/KAFKA.md
tests=$PWD/transport/kafka/interop
dir=$(mktemp -d)
broker=
trap '[ -z "$broker" ] || kill "$broker"; wait; rm -rf "$dir"' EXIT
go build -o "$dir/mq" ./cmd/mq
cd "$dir"

# program LANGUAGE prints the program of the document in that language, for this broker.
program() {
  awk -v fence="\`\`\`$1" '$0 == "```" { inside = 0 } inside; $0 == fence { inside = 1 }' "$doc" | sed "s/localhost:9092/$address/"
}

# libraries ARTIFACT:VERSION... copies artifacts of Apache Kafka, and what they need, into the directory lib.
libraries() {
  local artifact group name version
  rm -rf lib
  {
    echo '<project><modelVersion>4.0.0</modelVersion><groupId>clients</groupId><artifactId>clients</artifactId><version>1</version><dependencies>'
    for artifact in org.slf4j:slf4j-simple:1.7.36 "${@/#/org.apache.kafka:}"; do
      IFS=: read -r group name version <<< "$artifact"
      echo "<dependency><groupId>$group</groupId><artifactId>$name</artifactId><version>$version</version></dependency>"
    done
    echo '</dependencies></project>'
  } > pom.xml
  mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib >&2
}

run_java() {
  libraries kafka-clients:4.4.0
  program java > Hello.java
  java -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp 'lib/*' Hello.java
}

run_share() {
  libraries kafka-clients:4.4.0
  program 'java share' > Worker.java
  java -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp 'lib/*' Worker.java | diff - <(printf 'resize %d\n' 1 2)
}

run_python() {
  python3 -m venv venv
  venv/bin/pip -q install confluent-kafka==2.16.2 >&2
  program python > hello.py
  venv/bin/python hello.py
}

run_js() {
  npm install --silent --no-audit --no-fund kafkajs@2.2.4 >&2
  program js > hello.js
  node hello.js
}

run_tools() {
  libraries kafka-tools:4.4.0
  run_test TestTools
}

run_connect() {
  libraries connect-runtime:4.3.1 connect-file:4.3.1
  run_test TestConnect
}

run_test() { MQ_TEST_JAVA=$dir/lib go -C "$tests" test -tags clients -count=1 -run "$1" .; }

./mq broker --listen 127.0.0.1:0 --kafka 127.0.0.1:0 --addr-file addr 2> broker.log &
broker=$!
until [ -s addr ]; do kill -0 "$broker" || { cat broker.log; exit 1; }; sleep 0.1; done
address=$(sed -n 's/^mq: Kafka clients connect to //p' broker.log)

[ $# -gt 0 ] || set -- java share python js tools connect
sent=0
for name; do
  echo "== $name" >&2
  "run_$name" > out 2> err || { cat out err >&2; exit 1; }
  cat out
  case $name in share | tools | connect) continue ;; esac
  # Each program sends a record to the topic greetings, and prints the first record of the topic.
  ./mq consume greetings --exit --broker "$(cat addr)" > all
  sent=$((sent + 1))
  if [ "$(cat out)" != "$(head -1 all)" ] || [ "$(wc -l < all)" -ne "$sent" ]; then
    printf '%s printed:\n%s\nthe topic has:\n%s\n' "$name" "$(cat out err)" "$(cat all)" >&2
    exit 1
  fi
done
