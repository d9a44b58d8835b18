"""The Kafka client: pure cores, with an asyncio API and a blocking API on top.

`cluster` holds connections and metadata; `producer`, `consumer`, `fetching` and `admin` use it.
`membership` keeps a member in its group, and `processing` runs handlers in parallel.
"""
