"""Kafka Connect's REST API. The server needs the extra `connect`; the client does not."""
