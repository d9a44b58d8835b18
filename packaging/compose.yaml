# Three nodes, each a broker and a controller. From the root of the repository:
#
#   docker compose -f packaging/compose.yaml up --build
#
# Clients on this machine use localhost:9092,localhost:9094,localhost:9096; clients in the same
# Compose network use node1:19092,node2:19092,node3:19092.

name: barnabas

x-node: &node
  image: barnabas
  build: ..
  restart: unless-stopped
  stop_grace_period: 45s

x-environment: &environment
  # Make your own with `barnabas random-uuid`.
  CLUSTER_ID: jW28NQwvT7aR3qdl_Mw-0Q
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node1:9093,2@node2:9093,3@node3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENERS: HOST://:9092,INTERNAL://:19092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
  KAFKA_MIN_INSYNC_REPLICAS: "2"

services:
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["node1:/var/lib/barnabas"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: "1"
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,INTERNAL://node1:19092
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["node2:/var/lib/barnabas"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: "2"
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9094,INTERNAL://node2:19092
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:9096:9092"]
    volumes: ["node3:/var/lib/barnabas"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: "3"
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9096,INTERNAL://node3:19092

volumes:
  node1:
  node2:
  node3:
