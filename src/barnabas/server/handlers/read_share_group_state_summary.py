"""ReadShareGroupStateSummary (key 87), versions 0-1; broker listeners. Needs ClusterAction.

A group coordinator sends this request to read the start offsets of share partitions. v1 adds the
count of finished records.

Errors for each partition: UNKNOWN_TOPIC_OR_PARTITION, and coordinator errors such as
NOT_COORDINATOR.
"""

from functools import partial

from barnabas.server.coordinators.share.apis import SUMMARY
from barnabas.server.handlers.common.share_state import serve

handle = partial(serve, SUMMARY)
