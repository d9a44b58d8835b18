"""Routes a request to its handler by API key and version, and encodes the handler's response.

There are two kinds of handlers. *Raw* handlers (Produce and Fetch) parse the frame themselves. All
others get a decoded message, and return one of these:

- the response;
- a coroutine that returns the response;
- None, if the response is sent through a handle (`coordinators/response_handles.py`).

An *entry* (`ApiRoute`) is one row of a listener's dispatch table. At its first request it imports
the handler. Depending on the API, it also wraps the handler to forward requests to the controller,
to take a fast path, to defer requests, or to build large responses one at a time
(`requests/response_limiter.py`).
"""

from collections.abc import Callable, Coroutine, Generator
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, TypeVar

from barnabas.server.datapath.network.request import API_VERSIONS, ApiRoute, Payload, Request
from barnabas.server.handlers import DECODED, DEFERRED, GATED, PARTLY_FORWARDED, RAW, REPEATED
from barnabas.server.requests.responses import (
    begin_writing,
    charge,
    response_header,
    send,
    write_rest,
)
from barnabas.server.scheduling.meter import Longest, Metered
from barnabas.server.scheduling.time_slicing import LARGE_BYTES
from barnabas.telemetry import get_logger
from barnabas.wire import codec
from barnabas.wire.apis import API, Api
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.fast_path import Shortcut
    from barnabas.server.handlers.common.limited_request import MessageHandler

log = get_logger("barnabas.server")

_RAFT_ONLY: Final = frozenset(
    {"Vote", "BeginQuorumEpoch", "EndQuorumEpoch", "DescribeQuorum", "FetchSnapshot"}
    | {"AddRaftVoter", "RemoveRaftVoter", "UpdateRaftVoter", "ControllerRegistration"}
)

M = TypeVar("M", bound=Message)


def build_table(
    broker: Broker, *, controller: bool, inter_broker: bool = False
) -> dict[tuple[int, int], ApiRoute]:
    """Build a listener's dispatch table, with an entry for each API key and version that it serves.

    On ZooKeeper there is no controller listener: brokers reach the controller on the `inter_broker`
    listener, as in Kafka 3.9.
    """
    table: dict[tuple[int, int], ApiRoute] = {}
    for key in sorted(RAW | DECODED):
        api = API[key]
        served = api.on_controller if controller else api.on_broker
        if broker.config.zookeeper is not None:
            served = (served or (inter_broker and api.on_controller)) and api.name not in _RAFT_ONLY
        if not served:
            continue
        for version in range(api.min_version, api.max_version + 1):
            table[(key, version)] = lazy_entry(broker, api, version >= api.flexible)
    return table


def lazy_entry(broker: Broker, api: Api, flexible: bool) -> ApiRoute:
    """An entry whose handler is imported at its first request."""

    def first(request: Request) -> Payload | None:
        if api.key in RAW:
            entry.handle = partial(_load(RAW[api.key]), broker)
        else:
            handler = _load(DECODED[api.key])
            if api.forwarded and api.key not in PARTLY_FORWARDED:
                handler = _forwarding(handler)
            entry.handle = _message_entry(broker, api, handler, flexible)
            if api.key in REPEATED:
                entry.handle = _repeated_entry(broker, api, request.api_version, entry.handle)
            elif api.key in DEFERRED:
                entry.handle = _deferred_entry(broker, entry.handle)
            elif api.key in GATED:
                from barnabas.server.handlers.common.limited_request import gated_entry

                entry.handle = gated_entry(broker, handler, entry.handle)
        return entry.handle(request)

    entry = ApiRoute(first, flexible, broker.recorder.of(api.key))
    return entry


def _load(name: str) -> Callable[..., Any]:
    handle: Callable[..., Any] = import_module(name).handle
    return handle


def _forwarding(handler: MessageHandler) -> MessageHandler:
    """Wrap a handler so that its requests are forwarded to the active controller.

    The handler runs locally if this node is the active controller, or if the request arrived on a
    controller listener.
    """

    def handle(
        broker: Broker, request: Request, message: Any
    ) -> Message | Coroutine[Any, Any, Message | None] | None:
        if broker.metadata.active or request.connection.on_controller:
            return handler(broker, request, message)
        return forwarded(broker, request, message)

    async def forwarded(broker: Broker, request: Request, message: Message) -> Message | None:
        from barnabas.server.controller.forwarding import forward, refusal

        try:
            response: Message | None = await forward(
                broker.context, broker.controller, request, message
            )
        except KafkaError as error:
            return refusal(message, request.api_version, error)
        if response is not None:
            return response
        result = handler(broker, request, message)
        return result if result is None or isinstance(result, Message) else await result

    return handle


def _message_entry(
    broker: Broker, api: Api, handler: MessageHandler, flexible: bool
) -> Callable[[Request], Payload | None]:
    def handle(request: Request) -> Payload | None:
        if request.size > LARGE_BYTES:
            reading = request.decode_in_slices(api.request)
            try:
                next(reading)
            except StopIteration as whole:  # few elements, so it was decoded in one step
                message = whole.value
            else:
                longest = Longest(broker.loop_cpu_ns)
                large = _large(broker, request, reading, handler, longest)
                work = _answer_later(broker, request, large, flexible)
                broker.spawn(Metered(work, longest), request, large)
                return None
        else:
            message = request.decode(api.request)
        result = handler(broker, request, message)
        if isinstance(result, Message):
            charge(request, result)
            out = response_header(request, flexible)
            writing = begin_writing(result, request.api_version, out)
            if writing is None:
                return out
            limiter = broker.response_limiter(request)
            broker.spawn(write_rest(limiter, request, writing, out), request)
        elif result is not None:
            broker.spawn(_answer_later(broker, request, result, flexible), request, result)
        return None

    return handle


def _repeated_entry(
    broker: Broker, api: Api, version: int, normal_path: Callable[[Request], Payload | None]
) -> Callable[[Request], Payload | None]:
    """An entry with a fast path for requests that repeat an earlier one."""
    from barnabas.server.coordinators.fast_path import Commits, Heartbeats

    groups = broker.coordinators.groups
    kind = Heartbeats if api.name == "Heartbeat" else Commits
    fast_path: Shortcut = kind(
        broker.context, broker.allowed, groups.runtime, groups.known, version
    )

    def handle(request: Request) -> Payload | None:
        if request.size > LARGE_BYTES:
            return normal_path(request)
        if fast_path.take(request):
            return None
        fast_path.learn(request.decode(api.request))
        return normal_path(request)

    return handle


def _deferred_entry(
    broker: Broker, normal_path: Callable[[Request], Payload | None]
) -> Callable[[Request], Payload | None]:
    """An entry for requests that arrive in bursts. Each event loop iteration starts only a few."""

    def handle(request: Request) -> Payload | None:
        if request.size > LARGE_BYTES:
            return normal_path(request)
        work, meter = partial(begin, request, request.view), request.connection.responses.meter
        broker.scheduler.defer(work if meter is None else partial(meter.run, work))
        return None

    def begin(request: Request, view: memoryview) -> None:
        request.began_ns = request.left_ns = broker.clock.monotonic_ns()
        request.view = view  # the request released its frame while it waited
        try:
            payload = normal_path(request)
            request.forget_frame()
            if payload is not None:
                request.respond(payload)
        except ProtocolError as error:
            request.close(str(error))
        except Exception:
            log.exception("a bug of ours: a request failed")
            request.close("internal error")
        now_ns = broker.clock.monotonic_ns()
        request.left_ns = request.answered_ns if request.settled else now_ns

    return handle


async def read_large(
    broker: Broker, request: Request, reading: Generator[None, None, M]
) -> M | None:
    """Decode a large request in time slices.

    This first waits if the connection is throttled for using too much processor time. If the
    request is malformed, this closes the connection and returns None.
    """
    size = request.size
    memory = request.connection.memory
    memory.hold(size)
    try:
        await broker.cpu_throttle.wait(request.connection)
        return await broker.slices.run(reading)
    except ProtocolError as error:
        request.close(str(error))
        return None
    finally:
        reading.close()
        memory.release(size)


async def _large(
    broker: Broker,
    request: Request,
    reading: Generator[None, None, Message],
    handler: MessageHandler,
    longest: Longest,
) -> Message | None:
    """Decode a request with many elements in time slices, then handle it."""
    message = await read_large(broker, request, reading)
    if message is None:
        return None
    result = handler(broker, request, message)
    response = result if result is None or isinstance(result, Message) else await result
    broker.cpu_throttle.charge_longest(request.connection, longest)
    return response


async def _answer_later(
    broker: Broker, request: Request, pending: Coroutine[Any, Any, Message | None], flexible: bool
) -> None:
    limiter = broker.response_limiter(request)
    try:
        response = await pending
        if response is not None:
            charge(request, response)
            await send(limiter, request, response, flexible)
    except ProtocolError as error:
        request.close(str(error))
    finally:
        limiter.end(request)


def unsupported_api_versions(broker: Broker) -> ApiRoute:
    """The entry for an ApiVersions request of an unknown version.

    It responds in version 0, with the range of versions that this node supports (KIP-511).
    """
    from barnabas.wire.messages.api_versions_response import ApiVersion, ApiVersionsResponse

    api = API[API_VERSIONS]

    def handle(request: Request) -> Payload | None:
        message = ApiVersionsResponse(
            error_code=ErrorCode.UNSUPPORTED_VERSION,
            api_keys=[ApiVersion(api.key, api.advertised_min, api.max_version)],
        )
        out = response_header(request, False)
        codec.writer(ApiVersionsResponse, 0)(message, out)
        return out

    return ApiRoute(handle, flexible=False, times=broker.recorder.of(API_VERSIONS))
