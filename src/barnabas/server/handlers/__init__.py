"""One file per API: decode, ask, decide, encode. Each states its versions and its errors.

An API is served if a file here has its name (`create_topics.py` for CreateTopics), on the listeners
that `wire/apis.py` gives it. A handler file is imported when its API is asked for the first time, with the messages and decisions
that it alone needs: a node starts in a quarter of a second.
"""

from __future__ import annotations

from pkgutil import iter_modules
from typing import Final

from barnabas.wire.apis import API, keys, module_name

#: APIs whose large responses go through the response limiter: those that only read, and those whose
#: handlers ask for it themselves.
GATED: Final = {api.key for api in API.values() if api.read_only} | keys(
    "Metadata", "CreateTopics", "ElectLeaders"
)

#: Those that clients repeat so often that there is a fast path (`coordinators/fast_path.py`).
REPEATED: Final = keys("OffsetCommit", "Heartbeat")
#: Those that all members of a group send at the same time, and take turns (`scheduler.py`).
DEFERRED: Final = keys("JoinGroup", "LeaveGroup", "SyncGroup", "ConsumerGroupHeartbeat")
#: Forwarded APIs of which a broker handles a part itself; their handlers forward the rest.
PARTLY_FORWARDED: Final = keys("AlterConfigs", "IncrementalAlterConfigs")

_FILES: Final = {module.name for module in iter_modules(__path__)}
_SERVED: Final = {
    api.key: f"{__name__}.{module_name(api.name)}"
    for api in API.values()
    if module_name(api.name) in _FILES
}
#: Everything that a node serves, by API key: the module. A raw handler reads the frame itself; the
#: others get a decoded message.
RAW: Final = {key: _SERVED[key] for key in sorted(keys("Produce", "Fetch"))}
DECODED: Final = {key: module for key, module in _SERVED.items() if key not in RAW}
