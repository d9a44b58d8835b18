"""ReadShareGroupState (key 84), version 0; broker listeners. Needs ClusterAction.

A partition's leader sends this request to load the state of share partitions. The read fences
earlier leaders.

Errors for each partition: INVALID_REQUEST (not initialized), UNKNOWN_TOPIC_OR_PARTITION,
FENCED_LEADER_EPOCH, and coordinator errors such as NOT_COORDINATOR.
"""

from functools import partial

from barnabas.server.coordinators.share.apis import READ
from barnabas.server.handlers.common.share_state import serve

handle = partial(serve, READ)
