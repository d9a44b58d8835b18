"""Splits a JSON document into records: the items of an array, or top-level objects. Pure.

The scanner tracks only brackets and strings, so a file of any size needs little memory. msgspec
then validates each item. Whitespace is removed, but numbers and strings stay exactly as written.
"""

import re
from typing import Final

import msgspec

from barnabas.cli.records.formats import BadInput, too_long

_TOKEN: Final = re.compile(rb'"(?:[^"\\]++|\\.)*+("?)|[\[\]{},]', re.DOTALL)
_STRING_OR_SPACE: Final = re.compile(rb'("(?:[^"\\]++|\\.)*+")|\s+')
_check: Final = msgspec.json.Decoder(msgspec.Raw).decode
_HINT: Final = "--format raw sends each line as it is"


def is_complete(line: bytes) -> bool:
    """Whether a line is one complete, valid JSON value."""
    try:
        _check(line)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


class JsonItems:
    """Splits a JSON document into items, with the same interface as `Splitter`.

    Several arrays or objects may follow each other, as in jq's output.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._rest = bytearray()
        """The buffered input, from the start of the current item."""
        self._scanned = self._depth = 0
        self._in_array = self._after_comma = False
        self._line = 1
        self.lines: list[int] = []
        """The line on which each item of the last `feed` begins."""

    def feed(self, data: bytes) -> list[bytes]:
        """Return the items that `data` completes. Raises `BadInput`."""
        text, start = self._rest + data, 0
        items: list[bytes] = []
        self.lines, at, self._scanned = [], self._scanned, len(text)
        for token in _TOKEN.finditer(text, at):
            sign = token[0]
            if sign.startswith(b'"'):
                if not token[1]:  # the string continues in the next chunk
                    self._scanned = token.start()
                    break
            elif sign == b"[" and not self._depth:
                self._skip(text[start : token.start()])
                start, self._depth, self._in_array = token.end(), 1, True
            elif self._in_array and self._depth == 1 and sign in b",]":
                item, start = text[start : token.start()], token.end()
                if item.strip() or self._after_comma or sign == b",":
                    items.append(self._compact(item))
                else:
                    self._skip(item)
                self._in_array = self._after_comma = sign == b","
                self._depth = int(self._in_array)
            elif sign in b"[{":
                self._depth += 1
            elif sign in b"]}":
                self._depth -= 1
                if self._depth <= 0:
                    items.append(self._compact(text[start : token.end()]))
                    start = token.end()
        self._rest, self._scanned = text[start:], self._scanned - start
        # Allow four times the limit, because the item's whitespace is removed before it is sent.
        if len(self._rest) > 4 * self._max_bytes:
            raise BadInput(self._line, too_long(self._max_bytes))
        return items

    def end(self) -> list[bytes]:
        """Handle the end of the input. Raises `BadInput` if the document is incomplete."""
        if self._depth:
            raise BadInput(self._line, f"the JSON is cut off before its closing bracket; {_HINT}")
        self._skip(self._rest)
        return []

    def _skip(self, between: bytearray) -> None:
        line = self._advance(between)
        if between.strip():
            raise BadInput(line, f"this is neither a JSON array nor an object; {_HINT}")

    def _advance(self, piece: bytearray) -> int:
        """Advance the line count past `piece`, and return the line where its text begins."""
        first = self._line + piece.count(b"\n", 0, len(piece) - len(piece.lstrip()))
        self._line += piece.count(b"\n")
        return first

    def _compact(self, item: bytearray) -> bytes:
        self.lines.append(self._advance(item))
        if not item.strip():
            raise BadInput(self.lines[-1], f"the array has a comma too many; {_HINT}")
        try:
            _check(item)
        except (msgspec.DecodeError, RecursionError) as error:
            raise BadInput(
                self.lines[-1], f"in the item that begins here, {error}; {_HINT}"
            ) from None
        return _STRING_OR_SPACE.sub(rb"\1", item)
