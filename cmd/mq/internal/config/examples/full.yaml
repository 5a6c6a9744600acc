# All settings. Commented lines have the default value. Other lines name the default
# after "default:".
#
# mq --mode broker|producer|consumer --config FILE uses the sections that it needs.
# Flags, variables (MQ_PRODUCER_LINGER for producer.linger) and profiles override this
# file: "mq config print --explain" shows the value and source of each setting.
#
# "formerly" names the key of older files, which still works. 0 means 0, not the
# default, unless 0 makes no sense for the setting.

broker:
  # For clients:
  address: "http://localhost:50051"   # default: localhost:50051; https:// enables TLS
  # brokers: []                       # several addresses instead of one, as in ["a:50051", "b:50051"]
  # timeout: 30s                      # for one attempt to connect, and for all attempts together; formerly timeout_secs: 30
  # max_retries: 3                    # 0: none, -1: unlimited
  # cluster_id: ""                    # ID of the cluster, as mq cluster info shows it; by default that of the first broker that responds
  # client_tls:                       # any of these settings enables TLS; files are PEM
  #   ca_file: ""                     # CA of the brokers' certificates; by default the CAs of the system
  #   cert_file: ""                   # client certificate, if brokers require one
  #   key_file: ""
  #   server_name: ""                 # name in the broker's certificate; by default the host of its address
  #   insecure_skip_verify: false     # accept any certificate

  # For brokers:
  data_dir: "./mq-data"               # default: "", records are in memory and lost when the broker stops
  # listen: "localhost:50051"         # address for clients; by default that of address
  # advertise: ""                     # address that clients use; by default that of listen
  # kafka_listen: ""                  # address for Kafka clients, such as localhost:9092; by default none
  # kafka_advertise: ""               # address that Kafka clients use; by default that of kafka_listen
  # id: 1                             # number of the broker in its cluster; can't be changed later
  # disable_auto_create: false        # do not create topics when they are first used
  # default_partitions: 1
  # max_memory: 268435456             # bytes; only for brokers without data_dir
  # max_in_flight_bytes: 134217728    # bytes in flight to the raft log, and the same for responses to consumers
  # max_connections: 10000            # open connections of clients
  # min_free_bytes: 536870912         # free disk space in bytes below which the broker refuses appends; 0: never
  # retention_interval: 5s
  # max_group_members: 1000
  # offsets_retention: 168h0m0s       # for groups without members
  # close_timeout: 10s
  # tls:                              # for clients; files are PEM, and are reloaded when they change
  #   cert_file: ""                   # by default none: plain text
  #   key_file: ""
  #   ca_file: ""                     # CA of the certificates of clients and other brokers
  #   client_auth: ""                 # require or none: whether clients need a certificate; by default require if there is a ca_file
  # metrics: ""                       # host:port for Prometheus metrics, at /metrics; by default none
  # rack: ""                          # location of the broker: replicas are spread over racks
  # cluster:                          # to run several brokers as a cluster
  #   listen: ""                      # host:port for other brokers; by default none: the broker runs alone
  #   advertise: ""                   # address that other brokers use; by default that of cluster.listen
  #   seeds: []                       # cluster.listen of other brokers; the first broker needs none
  #   bootstrap: false                # true on exactly one broker if all have seeds: it creates the cluster
  #   catch_up_bytes_per_second: 67108864  # for copies to brokers that are new or were down for long; -1: unlimited
  #   tls:                            # mutual TLS between brokers; needs all three files
  #     cert_file: ""
  #     key_file: ""
  #     ca_file: ""                   # CA that signs certificates of brokers only

producer:
  topic: "events"                     # default: ""
  # partition: 0                      # partition for all records; by default that of the key, and any without a key
  # required_acks: all                # or leader (1), or none (0); all (-1) and leader are the same: a majority has the record on disk
  # compression: none                 # or gzip, snappy, lz4, zstd
  # linger: 5ms                       # how long a batch waits for more records; 0: it does not wait; formerly flush_interval_ms: 5
  # batch_size: 10000                 # records
  # batch_bytes: 262144
  # max_record_bytes: 1048576
  # max_in_flight: 5                  # batches in flight to one partition
  # max_buffered_records: 100000
  # max_buffered_bytes: 67108864
  # timeout: 30s                      # for one attempt; formerly timeout_ms: 30000
  # delivery_timeout: 2m0s            # for all attempts to send a record; negative: unlimited
  # close_timeout: 30s

consumer:
  topics: ["events"]                  # default: []; formerly topic: "events"
  # topic_pattern: ""                 # regular expression of further topics that the group reads
  # partitions: []                    # as in [0, 1]; by default those that the group assigns, or all without a group; formerly partition: 0
  group_id: "my-consumer-group"       # default: "", no group and no committed offsets
  # queue: false                      # a queue group: members share records instead of partitions
  # lock_timeout: 0s                  # after which a queue group redelivers the records of a crashed member; by default 30s
  # prefetch: 0                       # records that Run of the library acquires ahead in a queue group
  # unordered: false                  # a queue group may deliver records with the same key at the same time
  # instance_id: ""                   # of a static member: it keeps its partitions during a restart
  # client_id: ""                     # name in mq group describe
  # session_timeout: 0s               # time without a heartbeat after which the member is removed; by default 45s
  # rebalance_timeout: 0s             # time to finish the records of a partition that moves to another member; by default 5m
  # assignor: ""                      # uniform (the default) or range
  # start: committed                  # or earliest (-2), latest (-1), an offset, @TIME; formerly offset: -2
  # reset: earliest                   # or latest, none, @-24h: where to continue if an offset does not exist
  # isolation: read_uncommitted       # or read_committed
  # read_from: leader                 # or nearest: a replica in the same rack, if there is one
  # rack: ""                          # location of this program, for read_from
  # max_bytes: 1048576                # of one response
  # min_bytes: 1
  # max_wait: 500ms                   # time to wait for min_bytes; formerly max_wait_ms: 500
  # poll_interval: 0s                 # pause after a response without records; formerly poll_interval_ms: 0
  # max_buffered_bytes: 67108864
  # auto_commit: true
  # auto_commit_interval: 5s          # formerly auto_commit_interval_ms: 5000
  # concurrency: 1                    # records that Run handles at a time, in order per key
  # retry:                            # of records whose handler failed, in Run
  #   max_attempts: 1                 # calls of the handler, including the first; -1: unlimited
  #   backoff: 100ms                  # before the second call; doubles each time
  #   max_backoff: 10s
  # dead_letter_topic: ""             # for records that failed for good; by default, Run returns their error
  # timeout: 10s                      # for one attempt
  # soft_stop_timeout: 5s             # time for running handlers when Run is stopped
  # close_timeout: 5s
