# The facts of posted Compose services: the first results of a search of public repositories for
# `image: NAME`, in their order, with every result that is a whole Compose service.
#
# `env` has the variables without KAFKA_. `nodes` has what differs between nodes, and `clients` the
# address that the outside uses. `init` has the commands that the post runs in the container.
# A placeholder or address for the host has become `host`. The containers of a test share their ports, so
# nodes that had the same port have others here, and say so.

apache-1:
  env: &apache
    NODE_ID: 1
    PROCESS_ROLES: broker,controller
    CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
    LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
    ADVERTISED_LISTENERS: PLAINTEXT://host:9092
    LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
    CONTROLLER_LISTENER_NAMES: CONTROLLER
  more: {AUTO_CREATE_TOPICS_ENABLE: "true"}
  volume: /var/lib/kafka/data
  data: /var/lib/kafka/data
  clients: [host:9092]
apache-2:
  env: *apache
  more:
    <<: &single
      OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      TRANSACTION_STATE_LOG_MIN_ISR: 1
    LISTENERS: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
    KRAFT_CLUSTER_ID: force_rebuild_001
  clients: [host:9092]
  init:
    - /opt/kafka/bin/kafka-topics.sh --create --topic made --bootstrap-server localhost:9092 --partitions 1 --replication-factor 1
    - /opt/kafka/bin/kafka-topics.sh --list --bootstrap-server localhost:9092
  topics: {made: 1}
apache-3:
  env: *apache
  more: {ADVERTISED_LISTENERS: "PLAINTEXT://localhost:9092", OFFSETS_TOPIC_REPLICATION_FACTOR: 1}
  volume: /var/lib/kafka/data
  data: /var/lib/kafka/data
  init:
    - /opt/kafka/bin/kafka-topics.sh --create --topic made --partitions 8 --replication-factor 1 --bootstrap-server localhost:9092
  topics: {made: 8}
apache-4:
  env: *apache
  more:
    <<: *single
    LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,INTERNAL://:29092
    ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,INTERNAL://kafka:29092
    LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT
    INTER_BROKER_LISTENER_NAME: INTERNAL
    GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  volume: /var/lib/kafka/data
  data: /var/lib/kafka/data
  check: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092 > /dev/null 2>&1
  init:
    - /opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --create --if-not-exists --topic raw.made --partitions 3 --replication-factor 1
    - /opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list | grep -q raw.made
  topics: {raw.made: 3}
apache-5:
  env:
    <<: *single
    NODE_ID: 1
    PROCESS_ROLES: broker,controller
    LISTENERS: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092
    CONTROLLER_LISTENER_NAMES: CONTROLLER
    CONTROLLER_QUORUM_VOTERS: 1@localhost:9093

confluent-1:
  env: &confluent
    BROKER_ID: 1
    ZOOKEEPER_CONNECT: zookeeper:2181
    ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092
    OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  more: {AUTO_CREATE_TOPICS_ENABLE: "true"}
confluent-2:
  env: *confluent
  more: {LISTENER_SECURITY_PROTOCOL_MAP: "PLAINTEXT:PLAINTEXT", OFFSETS_TOPIC_REPLICATION_FACTOR: 2}
  nodes:
    kafka1: {BROKER_ID: 1, ADVERTISED_LISTENERS: "PLAINTEXT://kafka1:9092"}
    kafka2: {BROKER_ID: 2, ADVERTISED_LISTENERS: "PLAINTEXT://kafka2:9093"}
  clients: [kafka1:9092, kafka2:9093]
  init:
    - kafka-topics --create --bootstrap-server localhost:9092 --replication-factor 2 --partitions 3 --topic made
  topics: {made: 3}
confluent-3:
  env: *confluent
  more: {ADVERTISED_LISTENERS: "PLAINTEXT://kafka:9092"}
  clients: [kafka:9092]
confluent-4:
  env: *apache
  more:
    LISTENERS: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
    OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  clients: [kafka:9092]
confluent-5:
  env: *confluent
  more: {AUTO_CREATE_TOPICS_ENABLE: "true"}
confluent-6:
  env: *confluent
  more: {AUTO_CREATE_TOPICS_ENABLE: "true"}
  init:
    - kafka-topics --create --bootstrap-server localhost:9092 --topic made --partitions 3 --replication-factor 1
  topics: {made: 3}
confluent-7:
  env: *confluent
  more:
    LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
    ADVERTISED_LISTENERS: INTERNAL://kafka:29092,EXTERNAL://host:9092
    INTER_BROKER_LISTENER_NAME: INTERNAL
    AUTO_CREATE_TOPICS_ENABLE: "false"
  check: [CMD, kafka-broker-api-versions, --bootstrap-server, "localhost:9092"]
  clients: [host:9092]
confluent-8:
  env: *confluent

bitnami-1:
  plaintext: true
  env:
    ENABLE_KRAFT: "yes"
    KRAFT_CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk
    CFG_PROCESS_ROLES: broker,controller
    CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
    CFG_INTER_BROKER_LISTENER_NAME: INTERNAL
    CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
    CFG_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9193,3@kafka-3:9293
    CFG_AUTO_CREATE_TOPICS_ENABLE: "false"
    CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
    CFG_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
    CFG_TRANSACTION_STATE_LOG_MIN_ISR: 2
  nodes:  # all had the ports of the first
    kafka-1:
      CFG_NODE_ID: 1
      CFG_LISTENERS: INTERNAL://:9094,CONTROLLER://:9093,EXTERNAL://:9092
      CFG_ADVERTISED_LISTENERS: INTERNAL://kafka-1:9094,EXTERNAL://localhost:9092
    kafka-2:
      CFG_NODE_ID: 2
      CFG_LISTENERS: INTERNAL://:9194,CONTROLLER://:9193,EXTERNAL://:9095
      CFG_ADVERTISED_LISTENERS: INTERNAL://kafka-2:9194,EXTERNAL://localhost:9095
    kafka-3:
      CFG_NODE_ID: 3
      CFG_LISTENERS: INTERNAL://:9294,CONTROLLER://:9293,EXTERNAL://:9096
      CFG_ADVERTISED_LISTENERS: INTERNAL://kafka-3:9294,EXTERNAL://localhost:9096
  clients: [localhost:9092, localhost:9095, localhost:9096]
  check: /opt/bitnami/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092 > /dev/null 2>&1
  init:
    - /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka-1:9094 --create --topic made --partitions 1 --replication-factor 3
    - echo a:b | /opt/bitnami/kafka/bin/kafka-console-producer.sh --bootstrap-server kafka-1:9094 --topic made --property parse.key=true --property key.separator=':'
  topics: {made: 1}
bitnami-2:
  plaintext: true
  env: {BROKER_ID: 1, ZOOKEEPER_CONNECT: "zookeeper:2181"}
  clients: [127.0.0.2:9092]
bitnami-3:
  env: &bitnami
    CFG_NODE_ID: 0
    CFG_PROCESS_ROLES: controller,broker
    CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
    CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
    CFG_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092
    CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
    CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
    CFG_AUTO_CREATE_TOPICS_ENABLE: "true"
  more: {CFG_ADVERTISED_LISTENERS: "PLAINTEXT://kafka:9092", CFG_LOG_RETENTION_HOURS: 168}
  volume: /bitnami/kafka
  data: /bitnami/kafka/data
  clients: [kafka:9092]
bitnami-4:
  plaintext: true
  env: {}
  clients: [127.0.0.2:9092]
bitnami-5:
  env: *bitnami
  volume: /bitnami/kafka
  data: /bitnami/kafka/data
  check: [CMD, kafka-topics.sh, --bootstrap-server, "localhost:9092", --list]
bitnami-6:
  plaintext: true
  env: *bitnami
  more: {CFG_NODE_ID: 1, CFG_CONTROLLER_QUORUM_VOTERS: "1@kafka:9093", CFG_INTER_BROKER_LISTENER_NAME: PLAINTEXT}
  volume: /bitnami/kafka
  data: /bitnami/kafka/data
  check: /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list >/dev/null 2>&1
bitnami-7:
  plaintext: true
  env:
    CFG_NODE_ID: 1
    CFG_PROCESS_ROLES: controller,broker
    CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
    CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
    CFG_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
    CFG_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
    CFG_AUTO_CREATE_TOPICS_ENABLE: "true"
  clients: [kafka:9092]
bitnami-8:  # Bitnami's script refuses it too
  env:
    ENABLE_KRAFT: "yes"
    CFG_NODE_ID: 1
    CFG_PROCESS_ROLES: broker,controller
    CFG_LISTENERS: PLAINTEXT://:9092
    CFG_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
  refused: controller.listener.names is missing

wurstmeister-1:
  env: {ZOOKEEPER_CONNECT: "zookeeper1:2181,zookeeper2:2181,zookeeper3:2181"}
  nodes:  # both listened on 9092
    kafka1: {BROKER_ID: 1, ADVERTISED_PORT: 9092}
    kafka2: {BROKER_ID: 2, ADVERTISED_PORT: 9093, PORT: 9093}
  clients: [127.0.0.2:9092, kafka2:9093]
wurstmeister-2:  # Docker makes the missing folders of the host for root
  env: {ADVERTISED_HOST_NAME: host, MESSAGE_MAX_BYTES: 2000000, ZOOKEEPER_CONNECT: "host:2181"}
  nodes:  # all listened on 9092
    kafka1: {BROKER_ID: 0, ADVERTISED_PORT: 9092}
    kafka2: {BROKER_ID: 1, ADVERTISED_PORT: 9093, PORT: 9093}
    kafka3: {BROKER_ID: 2, ADVERTISED_PORT: 9094, PORT: 9094}
  bind: /kafka
  data: /kafka/kafka-logs-kafka1
  clients: [host:9092, host:9093, host:9094]
  refused: 'Add `user: "0"` to the service'
wurstmeister-3:
  env: {ADVERTISED_HOST_NAME: localhost, ZOOKEEPER_CONNECT: "zookeeper:2181"}
  init:
    - kafka-topics --create --topic made --bootstrap-server localhost:9092 --partitions 3 --replication-factor 1
  topics: {made: 3}
wurstmeister-4:  # the file has no ZooKeeper
  env: {ZOOKEEPER_CONNECT: "absent:2181"}
  refused: No session with ZooKeeper at absent:2181
wurstmeister-5:
  env: {ZOOKEEPER_CONNECT: "zoo1:2181,zoo2:2181,zoo3:2181"}
  nodes:
    kafka1: {ADVERTISED_HOST_NAME: kafka1, LISTENERS: "PLAINTEXT://kafka1:9092", ADVERTISED_LISTENERS: "PLAINTEXT://host:9092", ADVERTISED_PORT: 9092}
    kafka2: {ADVERTISED_HOST_NAME: kafka2, LISTENERS: "PLAINTEXT://kafka2:9093", ADVERTISED_LISTENERS: "PLAINTEXT://host:9093", ADVERTISED_PORT: 9093}
    kafka3: {ADVERTISED_HOST_NAME: kafka3, LISTENERS: "PLAINTEXT://kafka3:9094", ADVERTISED_LISTENERS: "PLAINTEXT://host:9094", ADVERTISED_PORT: 9094}
  clients: [host:9092, host:9093, host:9094]
wurstmeister-6:
  env: {ADVERTISED_HOST_NAME: kafka, CREATE_TOPICS: "made:1:1,other:1:1", ZOOKEEPER_CONNECT: "zookeeper:2181"}
  clients: [kafka:9092]
  topics: {made: 1, other: 1}
wurstmeister-7:
  env:
    ADVERTISED_HOST_NAME: host
    ZOOKEEPER_CONNECT: zookeeper:2181
    AUTO_CREATE_TOPICS_ENABLE: "true"
    DELETE_TOPIC_ENABLE: "true"
    CREATE_TOPICS: made:1:1
  clients: [host:9092]
  topics: {made: 1}
