"""WriteShareGroupState (key 85), versions 0-1; broker listeners. Needs ClusterAction.

A partition's leader sends this request to store changes to share partitions. v1 adds the count of
finished records.

Errors for each partition: INVALID_REQUEST (not initialized), UNKNOWN_TOPIC_OR_PARTITION,
FENCED_LEADER_EPOCH, FENCED_STATE_EPOCH, and coordinator errors such as NOT_COORDINATOR.
"""

from functools import partial

from barnabas.server.coordinators.share.apis import WRITE
from barnabas.server.handlers.common.share_state import serve

handle = partial(serve, WRITE)
