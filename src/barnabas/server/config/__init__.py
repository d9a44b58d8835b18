"""The configs of brokers, topics and groups: their definitions, parsing and effective values.

The package is pure: it uses no clock, file or socket. Begin with `broker.py`, whose `BrokerConfig`
holds the configuration of one node.

- `definitions.py` (generated) defines Kafka's configs, and `own.py` those that only Barnabas has.
  `keys.py` has the type of a definition, and `values.py` parses a value according to it.
- `checks.py` and `support.py` decide whether a node can start with a configuration.
- `dynamic.py` and `alter.py` decide which broker configs may change at run time.
- `topics.py` and `groups.py` validate the configs of topics and groups.
- `describe.py` builds the entries of DescribeConfigs responses.
"""
