# Shortcuts for people; .ci/run holds the checks and needs no make.
.DEFAULT_GOAL := help
T     ?= 30s
REF   ?= main
FROM  ?= HEAD~1
COUNT ?= 10
SEEDS ?= 200
SEED  ?= 0
TOOL  := go tool -modfile=internal/tools/go.mod

.PHONY: help
help: ## list targets
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: fmt
fmt: ## format (gofumpt, gci)
	$(TOOL) golangci-lint fmt ./...

.PHONY: gen
gen: ## make the protobuf code
	$(TOOL) buf generate transport/proto --template transport/proto/buf.gen.yaml

.PHONY: build cross lint test race gen-check tidy-check nested e2e
build: ## compile everything
cross: ## compile the command line for other systems
lint: ## golangci-lint and the import rules
test: ## all packages
race: ## the core packages with -race -shuffle=on
gen-check: ## committed protobuf code is current
tidy-check: ## every go.mod is tidy
nested: ## tests of the nested modules
e2e: ## the command line end to end
build cross lint test race gen-check tidy-check nested e2e:
	.ci/run $@

.PHONY: short
short: ## the inner loop
	go test -short ./...

.PHONY: man
man: ## write the manual pages to bin/man
	go run ./cmd/mq man bin/man

.PHONY: fuzz
fuzz: ## each fuzz target in turn for T (default 30s)
	@set -e; for pkg in $$(go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...); do \
	  for target in $$(go test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
	    echo "$$pkg $$target"; go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(T) $$pkg; \
	  done; done

.PHONY: sim
sim: ## SEEDS random schedules of faults (default 200), from SEED on (default any)
	go test -count=1 -timeout 12h -parallel 4 -run TestSimulation ./internal/sim -seed $(SEED) -seeds $(SEEDS) -rounds 3

.PHONY: kill
kill: ## a million lines through a broker that is killed three times
	go test -count=1 -v -run TestBroker_NoLossOrDuplicatesAfterCrash ./cmd/mq

.PHONY: kill-cluster
kill-cluster: ## a million lines through three brokers that are killed in turn, and a rolling restart
	MQ_TEST_LONG=1 go test -count=1 -v -timeout 30m -run 'TestCluster_(NoLossOrDuplicatesWhenBrokersCrash|RollingRestart)' ./cmd/mq

.PHONY: upgrade
upgrade: ## data of the build FROM (default HEAD~1) opens, and its brokers are replaced under load
	MQ_TEST_LONG=1 MQ_TEST_UPGRADE=$(FROM) go test -count=1 -v -timeout 15m -run TestUpgrade ./cmd/mq

.PHONY: kill-groups
kill-groups: ## minutes of kills of members of a group, also of ones that handle many records at a time, and of brokers
	MQ_TEST_LONG=1 go test -count=1 -v -timeout 30m -run 'TestGroup_(HandlesEachRecordOnce|NoLossWhen|KeepsKeyOrder)' ./cmd/mq

.PHONY: kill-queue
kill-queue: ## kills of brokers and of the workers of a queue group, for the time FOR (default 5m, a million jobs)
	MQ_TEST_LONG=1 MQ_TEST_KILL_FOR=$(or $(FOR),5m) go test -count=1 -v -timeout 30m -run TestQueue_HandlesEachJob ./cmd/mq

.PHONY: kill-outbox
kill-outbox: ## two minutes of kills of a service, its outbox relay and a broker, on SQLite and PostgreSQL
	MQ_TEST_LONG=1 go -C outbox test -count=1 -v -timeout 15m -run TestOutbox_TopicEqualsDatabaseAfterKills .

.PHONY: kill-kafka
kill-kafka: ## kills of brokers while Kafka clients produce and consume, for the time FOR (default 5m)
	MQ_TEST_KILL_FOR=$(or $(FOR),5m) go -C transport/kafka/interop test -count=1 -v -timeout 30m -run TestHistory .

.PHONY: kill-java
kill-java: ## the same with the Java client; needs a JDK of version 17 or newer, and Maven
	mvn -q -B dependency:copy -Dartifact=org.apache.kafka:kafka-clients:4.4.0 -DoutputDirectory=$(CURDIR)/bin/java
	mvn -q -B dependency:copy -Dartifact=org.slf4j:slf4j-api:1.7.36 -DoutputDirectory=$(CURDIR)/bin/java
	MQ_TEST_JAVA=$(CURDIR)/bin/java $(MAKE) kill-kafka

.PHONY: members
members: ## what producers, consumers and groups must do, on 3 to 7 brokers, with the race detector
	MQ_TEST_LONG=1 go test -race -count=1 -v -timeout 30m -run TestConformance_OnClusters .

.PHONY: bounds
bounds: ## 20 GB with 1 GB of retention, twice: long, and writes as much
	go test -tags long -count=1 -v -timeout 2h -run TestRetention_BoundsDiskUse ./cmd/mq

.PHONY: clients
clients: ## the programs of docs/KAFKA.md in Java, Python and Node, Kafka's command line, and Kafka Connect
	transport/kafka/interop/clients.sh

.PHONY: bench
bench: ## benchmarks, COUNT times (default 10)
	go test -run '^$$' -bench . -benchmem -count=$(COUNT) ./...

.PHONY: bench-compare
bench-compare: ## benchmarks of REF (default main) against the work tree, with benchstat
	@set -e; dir=$$(mktemp -d); trap 'git worktree remove --force '$$dir/ref EXIT; \
	git worktree add -q --detach $$dir/ref $(REF); \
	(cd $$dir/ref && go test -run '^$$' -bench . -benchmem -count=$(COUNT) ./... > $$dir/old.txt); \
	go test -run '^$$' -bench . -benchmem -count=$(COUNT) ./... > $$dir/new.txt; \
	$(TOOL) benchstat $$dir/old.txt $$dir/new.txt

.PHONY: bench-queues
bench-queues: ## a queue group beside NATS JetStream and River; needs the programs of PostgreSQL
	go -C internal/compare run .

.PHONY: absence
absence: ## a broker that is away for 30 seconds is survived
	MQ_TEST_LONG=1 go test -count=1 -v -run TestOutage_ClientsWait30sForBroker .

.PHONY: transfers
transfers: ## the slowest Send of 100 transfers of a busy partition, and of each broker of a rolling restart
	go test -run '^$$' -bench TransferLeader -benchtime 100x .
	go test -run '^$$' -bench RollingRestart -benchtime 3x .

.PHONY: vuln
vuln: ## known vulnerabilities in what is called
	$(TOOL) govulncheck ./...

.PHONY: cover
cover: ## coverage by package
	go test -coverprofile=coverage.out ./... && go tool cover -func=coverage.out | tail -1

.PHONY: ci
ci: ## what gates a change
	.ci/run
