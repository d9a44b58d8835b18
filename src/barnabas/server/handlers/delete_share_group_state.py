"""DeleteShareGroupState (key 86), version 0; broker listeners. Needs ClusterAction.

A group coordinator sends this request to delete the state of share partitions.

Errors for each partition: UNKNOWN_TOPIC_OR_PARTITION, and coordinator errors such as
NOT_COORDINATOR.
"""

from functools import partial

from barnabas.server.coordinators.share.apis import DELETE
from barnabas.server.handlers.common.share_state import serve

handle = partial(serve, DELETE)
