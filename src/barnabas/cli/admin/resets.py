"""Parses the options of `groups reset-offsets` and `streams reset`.

The user gives a position (--to), a number of records to move by (--shift), or a file of offsets
(--file).
"""

from collections.abc import Mapping
from typing import Final

from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.positions import option_position
from barnabas.client.positions import Anchor
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import read_text
from barnabas.operations.resets import Reset, Scope
from barnabas.serialization.csv_ import Row, RowReader, title_rows
from barnabas.serialization.text import TextError
from barnabas.wire.partitions import TopicPartition

_LINES: Final = "Give lines of topic,partition,offset."


def parse_reset(
    to: str | None, shift: int | None, offsets: dict[TopicPartition, int] | None
) -> Reset:
    """Return the `Reset` for the options. Raises `Failure` unless exactly one is given."""
    if sum(given is not None for given in (to, shift, offsets)) != 1:
        raise Failure("Where to? Give one of --to, --shift and --file.", Exit.USAGE)
    if to is None:
        return Reset(None, shift, offsets)
    return Reset(option_position("--to", to))


def counting_settings(bootstrap: str, reset: Reset) -> Mapping[str, object]:
    """Return the consumer's settings, if the reset needs one to find the last N records."""
    counts = reset.start is not None and reset.start.anchor is Anchor.LAST
    return client_settings(bootstrap, "consumer") if counts else {}


def read_file(path: str) -> dict[TopicPartition, int]:
    """Read offsets from rows of `topic,partition,offset`, as kafka-consumer-groups.sh exports them.

    If the file has a header, the columns may be in any order and other columns are ignored. Raises
    `Failure`.
    """
    found: dict[TopicPartition, int] = {}
    try:
        rows = RowReader().feed(read_text(path), final=True)
        columns, rows = _columns(rows)
        for line, cells in rows:
            cells = [cell.strip().strip('"') for cell in cells]
            if max(columns or (2,)) >= len(cells) or (columns is None and any(cells[3:])):
                raise TextError(
                    f"line {line}: expected topic,partition,offset, not {len(cells)} cells"
                )
            topic, partition, offset = (cells[at] for at in columns or range(3))
            # Accept whole numbers that are written like 42.0, as pandas writes them.
            partition, offset = partition.removesuffix(".0"), offset.removesuffix(".0")
            for name, text in (("partition", partition), ("offset", offset)):
                if not text.isdecimal() or len(text) > 19:
                    raise TextError(f"line {line}: the {name} {text!r} is not a plain whole number")
            if found.setdefault((topic, int(partition)), int(offset)) != int(offset):
                raise TextError(f"line {line}: a second offset for {topic}-{partition}")
    except TextError as error:
        raise Failure(f"{path}, {error}.", Exit.USAGE, _LINES) from None
    if not found:
        raise Failure(f"{path} names no partition.", Exit.USAGE, _LINES)
    return found


def _columns(rows: list[Row]) -> tuple[list[int] | None, list[Row]]:
    """Return the indexes of the topic, partition and offset columns, and the rows of data.

    The indexes are None if the file has no header.
    """
    for at, (_, cells) in enumerate(rows):
        names = [cell.strip().strip('"').lower().replace(" ", "_") for cell in cells]
        offset = [name for name in ("new_offset", "offset", "current-offset") if name in names]
        if offset and {"topic", "partition"} <= set(names):
            return [names.index(name) for name in ("topic", "partition", offset[0])], rows[at + 1 :]
        if any(name.isdecimal() for name in names[1:]):
            break
    return None, rows[title_rows(rows) :]


def parse_scope(text: str) -> Scope:
    """Parse `TOPIC` or `TOPIC:0,1`. Raises `Failure`."""
    topic, colon, numbers = text.partition(":")
    if not colon:
        return Scope(topic)
    if not all(number.isdecimal() for number in numbers.split(",")):
        raise Failure(f"{text!r} names no partitions.", Exit.USAGE, "Use TOPIC:0,1,2.")
    return Scope(topic, tuple(int(number) for number in numbers.split(",")))
