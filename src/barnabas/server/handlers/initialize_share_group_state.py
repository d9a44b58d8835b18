"""InitializeShareGroupState (key 83), version 0; broker listeners. Needs ClusterAction.

A group coordinator sends this request to create or reset the state of share partitions.

Errors for each partition: UNKNOWN_TOPIC_OR_PARTITION, FENCED_STATE_EPOCH, and coordinator errors
such as NOT_COORDINATOR.
"""

from functools import partial

from barnabas.server.coordinators.share.apis import INITIALIZE
from barnabas.server.handlers.common.share_state import serve

handle = partial(serve, INITIALIZE)
