"""The Kafka client: pure state machines, with an asyncio API and a blocking API on top.

Begin with `cluster`, which holds a client's connections and metadata. It opens connections through
`dialer`, and each one is a `connection.Connection`. `producer`, `consumer`, `fetching` and `admin`
all send their requests through a `Cluster`.

`membership` keeps a member in its group, and `processing` runs handlers in parallel.
"""
