"""Request handlers, one module per API.

An API is served if a module here has its name (`create_topics.py` for CreateTopics), on the
listeners that `wire/apis.py` gives it. A handler is imported on the first request for its API,
which keeps a node's startup at a quarter of a second.

Each module has a function `handle`. Its docstring gives the API's key, versions and listeners, then
the changes between versions, and then the errors. A *flexible* version is one that uses compact
encodings and tagged fields (KIP-482).

Begin with `common/dispatch.py`, which connects a request to its handler. The rest of `common/` is
code that several handlers share. Loops over a request's elements go through `broker.slices`
(`scheduling/time_slicing.py`), so that a large request does not block the event loop.
"""

from pkgutil import iter_modules
from typing import Final

from barnabas.wire.apis import API, keys, module_name

#: APIs whose large responses are built one at a time, by the response limiter
#: (`requests/response_limiter.py`). These are the read-only APIs, and three whose handlers call the
#: limiter themselves.
GATED: Final = {api.key for api in API.values() if api.read_only} | keys(
    "Metadata", "CreateTopics", "ElectLeaders"
)

#: APIs that clients repeat often enough to have a fast path (`coordinators/fast_path.py`).
REPEATED: Final = keys("OffsetCommit", "Heartbeat")
#: APIs that all members of a group send at once. The scheduler interleaves them with other work.
DEFERRED: Final = keys(
    "JoinGroup", "LeaveGroup", "SyncGroup", "ConsumerGroupHeartbeat", "StreamsGroupHeartbeat"
)
#: APIs that a broker handles partly itself. Their handlers forward the rest to the controller, so
#: the dispatcher does not forward them.
PARTLY_FORWARDED: Final = keys(
    "AlterConfigs",
    "IncrementalAlterConfigs",
    "CreateDelegationToken",
    "RenewDelegationToken",
    "ExpireDelegationToken",
)

_FILES: Final = {module.name for module in iter_modules(__path__)}
_SERVED: Final = {
    api.key: f"{__name__}.{module_name(api.name)}"
    for api in API.values()
    if module_name(api.name) in _FILES
}
#: The handler module for each API key. A raw handler reads the frame itself; the others get a
#: decoded message.
RAW: Final = {key: _SERVED[key] for key in sorted(keys("Produce", "Fetch"))}
DECODED: Final = {key: module for key, module in _SERVED.items() if key not in RAW}
