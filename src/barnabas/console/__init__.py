"""The console: a web page to watch and manage any Kafka cluster. `server.serve` runs it."""
