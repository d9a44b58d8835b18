"""Reads requests' bodies within the limits on their size, their time and the memory of all."""

import asyncio
import re
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from typing import Final, Self, TypeVar

from barnabas.gateway import limits
from barnabas.gateway.errors import PASSING, Refusal
from barnabas.gateway.messages import Request
from barnabas.records.compression import Codec
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.kernels.inflating import decompress
from barnabas.serialization.text import TextError, Transcoder, decode_utf8

T = TypeVar("T")
_CODECS: Final = {"gzip": Codec.GZIP, "x-gzip": Codec.GZIP, "zstd": Codec.ZSTD}
_CHARSET: Final = re.compile(r'charset="?([\w-]+)', re.IGNORECASE)
_INLINE_BYTES: Final = 256 << 10
"""A larger body is converted in a thread, so that streams and other requests go on meanwhile."""


class Memory:
    """The bytes that requests hold, in all and by user."""

    def __init__(self) -> None:
        self.total = 0
        self.by_user: Counter[str] = Counter()
        self.copies: Counter[str] = Counter()
        """The part of `by_user` that stands for the copies in the user's producer."""
        self.converting = asyncio.Lock()
        """A conversion needs several times its body's memory, so large ones take turns."""


class Body:
    """The body of one request. Its memory is counted until the `with` block ends."""

    def __init__(self, request: Request, memory: Memory, user: str) -> None:
        self._request, self._memory, self._user = request, memory, user
        self._held = self._copied = self._size = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        memory, user = self._memory, self._user
        memory.total -= self._held
        memory.by_user[user] -= self._held
        memory.copies[user] -= self._copied
        if not memory.by_user[user]:
            del memory.by_user[user], memory.copies[user]

    def hold(self, size: int) -> None:
        """Count more bytes. Raises `Refusal` if there is no memory for them.

        The last eighth of a user's limit is kept for small requests, so that a few stalled uploads
        can't shut them out. A user's only request may pass the limit, since no retry would ever fit.
        """
        memory, most = self._memory, limits.ALL_BODIES_BYTES
        own = memory.by_user[self._user]
        share = most // 2 - (most // 16 if self._held + size > most // 256 else 0)
        if size > 0 and (memory.total + size > most or (own + size > share and own > self._held)):
            raise Refusal(PASSING, "The gateway is busy with other large requests. Try again.")
        self._held += size
        memory.total += size
        memory.by_user[self._user] = own + size

    def hold_records(self, count: int, size: int, shared: int = 0) -> None:
        """Count the records that the body has become, in place of the body. Raises `Refusal`.

        `size` is their own bytes. `shared` is that of a key and headers that all of them refer to,
        which only the producer repeats. The caller must keep no reference to the body.
        """
        copies = self._memory.copies
        copied = min(size + count * shared, limits.BUFFER_BYTES - copies[self._user])
        self.hold(size + count * limits.RECORD_BYTES + copied - self._held)
        self._copied = copied
        copies[self._user] += copied

    async def read(self) -> bytes:
        """Return the whole body, decompressed. Raises `Refusal`."""
        encoding = self._request.header(b"content-encoding").strip().lower()
        if encoding not in (*_CODECS, "", "identity"):
            raise Refusal(415, "The Content-Encoding must be gzip or zstd.")
        data = await self.read_as_sent()
        return self._inflated(encoding, data) if data and encoding in _CODECS else data

    async def read_as_sent(self, most: int | None = None) -> bytes:
        """Return the whole body, of up to `most` bytes, in any encoding. Raises `Refusal`."""
        request, parts, more = self._request, list[bytes](), True
        most = most or limits.BODY_BYTES
        deadline = asyncio.get_running_loop().time() + limits.BODY_MS / 1000
        if int(request.headers.get(b"content-length", 0)) > most:
            raise _too_large(most)
        try:
            while more:
                # A timer is a large part of a small request's cost, so the first read has none.
                # The server closes a connection on which no body arrives.
                async with asyncio.timeout_at(deadline) if parts else nullcontext():
                    message = await request.receive()
                if message["type"] != "http.request":
                    raise Refusal(400, "The connection closed before the body was complete.")
                parts.append(message.get("body", b""))
                more = message.get("more_body", False)
                self.hold(len(parts[-1]))
                if self._held > most:
                    raise _too_large(most)
        except TimeoutError:
            raise Refusal(408, f"The body took over {limits.BODY_MS // 1000} s.") from None
        self._size = self._held
        return b"".join(parts)

    def _inflated(self, encoding: str, data: bytes) -> bytes:
        try:
            data = decompress(_CODECS[encoding], data, limits.BODY_BYTES)
        except InflateLimit:
            raise _too_large(limits.BODY_BYTES) from None
        except CorruptRecord as error:
            raise Refusal(400, f"The body is not valid {encoding}: {error}") from None
        self.hold(len(data))
        self._size += len(data)
        return data

    async def read_text(self, *, checked: bool = True) -> bytes:
        """Return the body in UTF-8, without a byte order mark. Raises `Refusal`.

        Unless it is `checked`, bytes that are not UTF-8 stay as they are.
        """
        data, charset = await self.read(), _CHARSET.search(self._request.header(b"content-type"))
        try:
            text = Transcoder(charset and charset[1]).feed(data, final=True)
            if checked:
                decode_utf8(text)
        except (TextError, LookupError, UnicodeError) as error:
            problem = f"The body can't be read: {error}. Content-Type may name its charset"
            raise Refusal(400, f"{problem}, and Content-Encoding its compression.") from None
        self.hold(max(len(text) - len(data), 0))
        return text

    async def converted(self, convert: Callable[[], T], *, is_slow: bool = False) -> T:
        """Run `convert`. If it is slow or the body is large, a thread keeps the event loop free."""
        if self._size <= _INLINE_BYTES:
            return await asyncio.to_thread(convert) if is_slow else convert()
        async with self._memory.converting:
            return await asyncio.to_thread(convert)


def _too_large(most: int) -> Refusal:
    return Refusal(413, f"A body may have {most >> 20} MiB, also when decompressed.")


def check_count(records: int) -> None:
    """Raise `Refusal` if a request has too many records."""
    if records > limits.RECORDS:
        raise Refusal(413, f"A request may have {limits.RECORDS:,} records. Send several.")
