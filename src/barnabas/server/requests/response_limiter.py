"""Answers with thousands of elements: one is made at a time, and who asks the same gets the same bytes.

While such an answer is made its elements take ten times what its bytes do; and the question may have
twenty bytes. So the next one begins when the last one's elements are gone, and not before there is room
for its bytes: clients that do not read have to take theirs, or go (`memory_budget.py`). All clients of a
node that comes back ask for all topics at once; one encoding serves them, and counts once.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Hashable
from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.ports import Buffer, Span
from barnabas.server.requests.limits import MEMBER_GONE_MS, RECOUNT_MS
from barnabas.wire.limits import SLICE

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.network.response_queue import ResponseQueue
    from barnabas.server.requests.request import Payload, Request

_CORRELATION: Final = Struct(">i")
#: Partitions of a smaller answer are not worth a wait for another turn of the loop.
AT_ONCE: Final = 4 * SLICE
#: So long, and so many bytes of, answers are kept for who asks the same.
KEPT_MS: Final = 5_000
KEPT_BYTES: Final = 4 << 20
#: Addresses that are remembered.
SERVED: Final = 1_000
#: What clients need for their work does not wait behind what administrators ask (gate 0); nor does
#: Metadata wait behind offsets, which may need the disk. By API key.
GATE_OF: Final = {3: 1, 2: 2, 9: 2, 10: 2, 23: 2}
GATES: Final = 3
#: Frames that wait at one gate, but for those that are less than a connection may cost.
WAITING_BYTES: Final = 8 << 20
UNCOUNTED_BYTES: Final = 16 << 10


class Body:
    """The bytes of an answer behind the correlation id. `offset` is that of the metadata before it was
    made; `holders` are clients that have not taken all of it."""

    __slots__ = ("holders", "offset", "pieces", "question", "size")

    def __init__(self, question: Hashable, offset: int, pieces: list[Buffer | Span]) -> None:
        self.question = question
        self.offset = offset
        self.pieces = pieces
        self.size = sum(map(len, pieces))
        self.holders = 0


class Common(list[Buffer | Span]):
    """A `Payload` with a body that others get, too."""

    __slots__ = ("body",)

    def __init__(self, request: Request, body: Body) -> None:
        super().__init__([_CORRELATION.pack(request.correlation_id), *body.pieces])
        self.body = body


class Asked(NamedTuple):
    """Who waits, and since when; `offset` is that of the metadata that the client may know of."""

    request: Request
    question: Hashable
    offset: int
    since_ms: int
    granted: asyncio.Future[bool]


class ResponseLimiter:
    """Whose turn it is, at one gate of a node."""

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._waiting: list[Asked] = []
        self._making: Asked | None = None
        self._making_offset = -1
        self._kept: dict[Hashable, Body] = {}
        """By their questions; who was asked for last is at the end."""
        self._served: dict[str, int] = {}
        """Addresses of clients, and how many answers had been made when theirs was."""
        self._takers: OrderedDict[ResponseQueue, None] = OrderedDict()
        """Of clients that may not have taken their answers yet."""
        self._count = 0
        self._looks = False

    def question(self, request: Request) -> Hashable:
        """What makes the answers to two requests the same, as long as the metadata is; None for what has
        an answer of its own. To be asked while the request has its frame."""
        connection = request.connection
        if connection.quotas.active or not request.frame:
            return None  # it may be throttled, and be told so
        return (
            request.api_key,
            request.api_version,
            bytes(request.view[request.body :]),
            connection.listener_name,
            connection.local[0],
            self._broker.allowed.viewer(request),
        )

    @property
    def busy(self) -> bool:
        """Whether a large answer would have to wait."""
        return self._making is not None or bool(self._waiting) or self._lacks_room()

    def _lacks_room(self) -> bool:
        """Consumers on a slow network can fill the room for answers for hours: then the gate gives out
        an answer whenever its earlier ones are taken."""
        return self._broker.memory.answers_wait and any(map(_has_not_taken, self._takers))

    def _given(self, request: Request) -> None:
        outbox = request.connection.outbox
        outbox.gated = True
        for _ in range(min(len(self._takers), 2)):  # more are looked at than come
            oldest, _ = self._takers.popitem(last=False)
            if _has_not_taken(oldest):
                self._takers[oldest] = None
        self._takers[outbox] = None

    def _share(self, request: Request, body: Body) -> None:
        request.respond(Common(request, body))
        self._given(request)

    def claim(self, request: Request) -> bool:
        """As `begin`, if that needs no wait; whether it is the request's turn."""
        if not self.busy:
            self._choose([self._asked(request, None)])
        return self._is_making(request)

    async def begin(self, request: Request, question: Hashable) -> bool:
        """Wait until an answer may be made; `end` must follow. False: there is nothing to do, since the
        client is gone or has got what somebody else was given."""
        if self._is_making(request):
            return True
        asked = self._asked(request, question)
        body = self._kept.pop(question, None)
        if body is not None and _serves(body, asked):
            self._kept[question] = body
            self._share(request, body)
            return False
        self._waiting.append(asked)
        if request.size > UNCOUNTED_BYTES:
            self._make_room()
        if self._making is None or not self._looks:
            self._go_on()
        return await asked.granted

    def made(self, request: Request, pieces: list[Buffer | Span]) -> Payload:
        """The bytes of an answer are there: whoever waits for the same gets them."""
        making = self._making
        if making is None or request is not making.request or making.question is None:
            return pieces
        first = pieces[0]
        assert isinstance(first, bytes | bytearray)
        rest: list[Buffer | Span] = [bytes(first[_CORRELATION.size :]), *pieces[1:]]
        body = Body(making.question, self._making_offset, rest)
        self._keep(body)
        for asked in self._waiting:
            if _serves(body, asked) and not asked.granted.done():
                asked.granted.set_result(False)
                self._broker.crowd.add(partial(self._share, asked.request, body))
        return Common(request, body)

    def end(self, request: Request) -> None:
        """The elements of the answer are gone, if it was a large one."""
        if self._is_making(request):
            self._making = None
            self._given(request)
            self._go_on()

    def _is_making(self, request: Request) -> bool:
        return self._making is not None and self._making.request is request

    def _asked(self, request: Request, question: Hashable) -> Asked:
        offset, now_ms = self._broker.image.provenance.offset, self._broker.clock.monotonic_ms()
        return Asked(request, question, offset, now_ms, asyncio.get_running_loop().create_future())

    def _make_room(self) -> None:
        """While frames that wait take too much, close the newest of the address that has most."""
        sizes: Counter[str] = Counter()
        waiting: dict[str, list[Asked]] = {}
        for each in self._waiting:
            if each.request.size > UNCOUNTED_BYTES and not each.granted.done():
                address = each.request.connection.peer[0]
                sizes[address] += each.request.size
                waiting.setdefault(address, []).append(each)
        while sizes.total() > WAITING_BYTES + UNCOUNTED_BYTES:
            address = max(sizes, key=sizes.__getitem__)
            last = waiting[address].pop()
            sizes[address] -= last.request.size
            last.granted.set_result(False)
            last.request.close("too many large requests wait: send fewer at once, or smaller ones")

    def _keep(self, body: Body) -> None:
        self._kept.pop(body.question, None)
        self._kept[body.question] = body
        while sum(each.size for each in self._kept.values()) > KEPT_BYTES and len(self._kept) > 1:
            del self._kept[next(iter(self._kept))]
        self._broker.clock.call_later(KEPT_MS, partial(self._forget, body))

    def _forget(self, body: Body) -> None:
        if self._kept.get(body.question) is body:
            del self._kept[body.question]

    def _go_on(self) -> None:
        waiting = self._waiting = [each for each in self._waiting if not each.granted.done()]
        patient_ms = self._broker.clock.monotonic_ms() - MEMBER_GONE_MS
        for each in waiting:
            connection = each.request.connection
            # Who has sent its last is most likely gone: only a write would tell.
            if connection.gone or (connection.ended and each.since_ms < patient_ms):
                each.granted.set_result(False)
                connection.close()
                each.request.no_response()  # what was sent behind it holds memory until then
        if self._making is None and not self._lacks_room():
            self._choose([each for each in waiting if not each.granted.done()])
        if waiting and not self._looks:
            self._looks = True
            self._broker.clock.call_later(RECOUNT_MS, self._look)

    def _choose(self, waiting: list[Asked]) -> None:
        """What most wait for is made next; else it is the turn of the address that was served least
        lately: one that asks for ever other things takes its own time."""
        if not waiting:
            return
        wanted = Counter(each.question for each in waiting if each.question is not None)

        def order(each: Asked) -> tuple[bool, int, int]:
            connection = each.request.connection
            return connection.ended, -wanted[each.question], self._served.get(connection.peer[0], 0)

        chosen = self._making = min(waiting, key=order)
        self._making_offset = self._broker.image.provenance.offset
        self._count += 1
        address = chosen.request.connection.peer[0]
        self._served.pop(address, None)
        self._served[address] = self._count
        if len(self._served) > SERVED:
            del self._served[next(iter(self._served))]
        chosen.granted.set_result(True)

    def _look(self) -> None:
        """See who is gone, and what was taken."""
        self._looks = False
        self._go_on()


def _has_not_taken(outbox: ResponseQueue) -> bool:
    return outbox.gated and outbox.holds


def _serves(body: Body, asked: Asked) -> bool:
    return body.question == asked.question and body.offset >= asked.offset
