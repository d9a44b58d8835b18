"""The server's fixed limits, which are not Kafka configs, each with its reason.

A *frame* is one request as it arrives on the socket. An *element* is an entry of any array in a
request. A *sweep* is the periodic check of all connections, and a *tick* is the time between two
sweeps.
"""

from typing import Final

from barnabas.wire.apis import API, keys

#: The most elements in one request, over all of its arrays. It allows nine for each of 10,000
#: topics. Apache Kafka limits only the frame's size. But a decoded element takes 100 to 400 bytes,
#: and large requests are decoded one after the other.
REQUEST_ELEMENTS: Final = 90_000

#: The element limit for requests that name at most one group or node, and list no topics.
FEW_ELEMENTS: Final = 1_000
#: The element limit for JoinGroup, which lists a member's assignors. Clients have up to five.
PROTOCOL_ELEMENTS: Final = 50
#: The element limit for requests that are handled in one step. It allows 10,000 partitions in as
#: many topics. It also applies to transaction markers: 6,000 transactions may end together after a
#: coordinator fails, and each of their producers is remembered for a day.
MANY_ELEMENTS: Final = 20_000
#: The element limit for elections and for changes of quotas, users and ACLs. It allows thousands of
#: partitions or users.
DECIDED_ELEMENTS: Final = 5_000
#: The element limit for the requests that need the most memory per element: fetches, committed
#: offsets, topic deletions, configs and topologies. A fetch session can have 25,000 partitions in
#: as many topics, or 50,000 in a few.
COSTLY_ELEMENTS: Final = 50_000
_FEWER: Final = {
    **dict.fromkeys(keys("JoinGroup"), PROTOCOL_ELEMENTS),
    **dict.fromkeys(
        keys(
            "Heartbeat",
            "ListGroups",
            "ApiVersions",
            "SaslHandshake",
            "SaslAuthenticate",
            "DescribeAcls",
            "InitProducerId",
            "AddOffsetsToTxn",
            "EndTxn",
            "DescribeClientQuotas",
            "DescribeQuorum",
            "UpdateFeatures",
            "DescribeCluster",
            "UnregisterBroker",
            "UnregisterController",
            "CreateDelegationToken",
            "RenewDelegationToken",
            "ExpireDelegationToken",
            "DescribeDelegationToken",
            "ListConfigResources",
            "Envelope",
            "BrokerRegistration",
            "BrokerHeartbeat",
            "ControllerRegistration",
            "AllocateProducerIds",
            "Vote",
            "BeginQuorumEpoch",
            "EndQuorumEpoch",
            "FetchSnapshot",
            "AddRaftVoter",
            "RemoveRaftVoter",
            "UpdateRaftVoter",
        ),
        FEW_ELEMENTS,
    ),
    **dict.fromkeys(
        keys("ElectLeaders", "AlterUserScramCredentials", "DeleteAcls", "AlterClientQuotas"),
        DECIDED_ELEMENTS,
    ),
    **dict.fromkeys(
        keys(
            "Produce",
            "AssignReplicasToDirs",
            "LeaveGroup",
            "SyncGroup",
            "WriteTxnMarkers",
            "AlterPartitionReassignments",
            "ListPartitionReassignments",
            "OffsetDelete",
            "DescribeUserScramCredentials",
            "ListTransactions",
            "ConsumerGroupHeartbeat",
            "DescribeTopicPartitions",
            "StreamsGroupTopologyDescriptionUpdate",
        ),
        MANY_ELEMENTS,
    ),
    **dict.fromkeys(
        keys("Fetch", "OffsetFetch", "DeleteTopics", "DescribeConfigs", "StreamsGroupHeartbeat"),
        COSTLY_ELEMENTS,
    ),
}
#: The element limit of each API, by its key.
ELEMENTS_OF: Final = {key: _FEWER.get(key, REQUEST_ELEMENTS) for key in API}


#: The size of the receive buffer that a listener's connections share. Any further bytes are read in
#: the next callback.
SCRATCH_BYTES: Final = 256 * 1024

#: A Produce above this size that is refused as too large is charged to the client's address
#: (`cpu_throttle.py`).
BULK_BYTES: Final = 64 * 1024

#: The most bytes of a large frame that are read in one call, which then takes some tens of
#: microseconds.
READ_BYTES: Final = 96 * 1024

#: The first allocation for a frame that has arrived only in part. The buffer grows by doubling, so
#: a frame that merely claims to be large costs at most twice what has arrived. Kafka allocates the
#: claimed size.
FRAME_FIRST_BYTES: Final = 16 * 1024

#: The largest request that carries no records, unless `socket.request.max.bytes` is lower. It
#: allows 90,000 elements with names of eighty characters.
PLAIN_REQUEST_BYTES: Final = 8 * 1024 * 1024

#: Once a connection has delivered a frame of n bytes, its later frames get up to n bytes in their
#: first allocation. This is the limit on n.
FRAME_TRUSTED_BYTES: Final = 4 * 1024 * 1024

#: A connection stops reading when this many bytes or frames are queued behind a waiting request.
#: Kafka handles one request at a time, and a pipelining client has only a handful in flight.
BACKLOG_BYTES: Final = 1024 * 1024
BACKLOG_FRAMES: Final = 256

#: The most requests that one connection starts in one iteration of the event loop. A single read
#: may hold ten thousand, and a small one takes 10 to 40 microseconds.
REQUESTS_AT_ONCE: Final = 64

#: How long a request keeps waiting after its client has closed its side of the connection. This
#: applies to JoinGroup, SyncGroup and requests queued at the response limiter. It is longer than
#: the 3 s of `group.initial.rebalance.delay.ms`, within which a new group gets its response.
MEMBER_GONE_MS: Final = 5_000

#: The most bytes and the most Produce requests of one connection that may be waiting for their
#: acknowledgements.
PENDING_BYTES: Final = 32 * 1024 * 1024
PENDING_REQUESTS: Final = 1024

#: The most bytes of waiting Produce requests, over all connections. Above this, no incomplete frame
#: gets more memory until some of those requests are complete.
PARKED_BYTES: Final = 128 * 1024 * 1024

#: The time between sweeps, which close idle connections and time out acknowledgements.
SWEEP_INTERVAL_MS: Final = 250

#: The longest client id that a connection caches, to avoid decoding it in every request.
HEADER_CACHE_BYTES: Final = 512

#: The memory for frames that are incomplete or queued, over all connections (`memory_budget.py`).
#: `queued.max.request.bytes` overrides it. Beyond it, frames wait for others to release memory.
RECEIVE_BYTES: Final = 16 * 1024 * 1024
#: How much of the shared receive buffer one read may fill while that memory is exhausted.
SCRATCH_TIGHT_BYTES: Final = 16 * 1024

#: A separate budget for the frames that throttled clients have already sent. Any excess counts
#: against `RECEIVE_BYTES`. If other connections are then waiting for memory, the throttled
#: connections that hold frames are closed.
MUTED_BYTES: Final = 64 * 1024 * 1024

#: Tiny reads are expensive. So if a read of less than `TRICKLE_BYTES` leaves a frame incomplete,
#: the kernel is asked to wait for the rest of the frame, up to `EXPECTED_BYTES`.
TRICKLE_BYTES: Final = 1024
EXPECTED_BYTES: Final = 4096

#: A transfer (`server/network/transfers.py`) is stalled if it has not moved `PROGRESS_BYTES` in
#: `PATIENCE_TICKS`, which is 10 s. That outlasts TCP's retransmissions and most pauses of a client.
PROGRESS_BYTES: Final = 4 * 1024
PATIENCE_TICKS: Final = 40
#: The patience with a frame that has not moved yet: a second. It is short because other frames stop
#: while they wait for its memory, whereas responses only become smaller.
FRAME_PATIENCE_TICKS: Final = 4

#: A transfer that holds more than this is long, however fast it moves. A Fetch response of
#: `FETCH_RESPONSE_BYTES` is below it, with all its headers.
LONG_TRANSFER_BYTES: Final = 10 * 1024 * 1024
#: The memory for the long transfers of a traffic class, in each direction. It holds five records of
#: 50 MB, or the usual requests of 250 clients on slow links.
LONG_BUDGET_BYTES: Final = 256 * 1024 * 1024

#: The most bytes of records that one Fetch response holds in memory. Clients ask for up to 50 MiB
#: by default. Returning less is always allowed, and it bounds the memory held for a client that
#: never reads.
FETCH_RESPONSE_BYTES: Final = 8 * 1024 * 1024

#: A response above this size counts towards `UNSENT_BYTES` as soon as it is queued.
UNSENT_NOTED_BYTES: Final = 128 * 1024
#: The interval between checks of whether a response has been fully sent.
RECOUNT_MS: Final = 100

#: The memory for the unsent responses of all clients. A Fetch may take half of what is free, and at
#: least `FETCH_LEAST_BYTES`. The memory is short when less than `UNSENT_SPARE_BYTES` are free.
UNSENT_BYTES: Final = 16 * 1024 * 1024
UNSENT_SPARE_BYTES: Final = 4 * 1024 * 1024
FETCH_LEAST_BYTES: Final = 64 * 1024
#: The memory for unsent responses to followers. It is large enough that several frozen followers,
#: each holding a full response, do not slow the others.
REPLICA_UNSENT_BYTES: Final = 64 * 1024 * 1024

#: A client that sends a Fetch before it has read its last response gets `FETCH_LEAST_BYTES`. Its
#: limit then grows by this factor with each response that it does read. Filling the kernel's buffers
#: takes milliseconds, and clients that never read must not cause that work again and again.
FETCH_GROWTH: Final = 8

#: How many large responses are sent between two checks that the client has read the last one. A
#: check costs as much as finding the records.
FETCH_SPARED: Final = 8

#: The largest response that is sent without first yielding to other clients. It is a little more
#: than clients request.
FETCH_AT_ONCE_BYTES: Final = 2 * 1024 * 1024

#: The bytes that a Fetch still returns when response memory is exhausted. Consumers of small
#: records therefore make progress, even if clients that do not read have filled that memory. The
#: value is less than the memory allowed for each connection.
FETCH_CROWDED_BYTES: Final = 16 * 1024

#: The memory for topic names in the subscriptions of consumer groups, whether the topics exist or
#: not. It holds 120,000 names. Members with the same subscription count once. Beyond the limit, a
#: new subscription may name only ten topics.
SUBSCRIBED_BYTES: Final = 24 * 1024 * 1024

#: The most partitions in all fetch sessions together. Each takes half a kilobyte. Above this, a
#: client gets no session, which only makes its fetches larger.
SESSION_PARTITIONS: Final = 300_000
