"""Kafka's requests and responses. Each has a generated module, imported when it is needed."""
