"""Runs a cluster on ZooKeeper, which elects the controller, lists live brokers and holds the log.

The controller's decisions, records and image are the same as on Raft. Only the store differs. Begin
with `store`, and then read `election` and `log`.

| module                 | what it does                                                      |
|------------------------|-------------------------------------------------------------------|
| `store`                | implements `MetadataStore`: follows the znodes, and leads         |
| `election`             | registers a broker, and elects and replaces the controller        |
| `log`                  | stores the log as znodes, and fences deposed controllers' writes  |
| `leadership`           | runs the controller's appends and snapshots for one epoch         |
| `copies`               | mirrors topics and group members in Kafka's znodes, for tools     |
| `znodes`               | has the paths and JSON formats that are shared with Kafka 3.9     |
| `tree`                 | adds the chroot, ACLs and retries to the client's requests        |
| `port`, `kazoo_client` | define the client's interface, and implement it with kazoo        |
| `export`, `kafka_tree` | read a stopped cluster's metadata for `barnabas zookeeper import` |

A *multi* is ZooKeeper's transaction: a list of operations that all succeed or all fail.
"""
