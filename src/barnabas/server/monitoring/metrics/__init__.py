"""A node's Prometheus metrics, under the names that Apache Kafka's metrics have in Prometheus.

The names follow the JMX exporter's rules (kafka-2_0_0.yml, kafka-kraft-3_0_0.yml), which dashboards
and alerts expect. Each module computes the metrics of one area at scrape time. The data path only
increments integers.

The functions are generators of text in Prometheus' format. In long loops they also yield empty
strings, which let the scrape pause for the event loop (see `prometheus.pieces`).

The prometheus-client library is not used. It takes a lock for each increment (1 µs, against 0.05 µs
here) and adds 14 MB. It also renders a whole scrape in one call, which would stall the event loop
of a node with 10,000 partitions.
"""
