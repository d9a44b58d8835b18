"""The limits of the decoders, which bound the memory and time that hostile input can cost.

Array counts have one more limit, which needs no constant. The elements must fit into the remaining
bytes, given the smallest size of an element in that message and version.
"""

from typing import Final

MAX_STRING_BYTES: Final = 32_767
"""The longest string, in UTF-8 bytes. It is the most that a non-compact int16 length can hold."""

MAX_TAGGED_FIELDS: Final = 64
"""The most tagged fields in one struct. Kafka defines at most ten in any struct.

The lack of such a limit caused CVE-2026-111115.
"""

MAX_UNKNOWN_TAG_BYTES: Final = 128 * 1024
"""The largest payload of an unknown tagged field. Such fields are kept as raw bytes."""

MAX_ELEMENTS: Final = 1_000_000
"""The most array elements of any type, plus tagged fields, in one message.

Their number determines the memory and time that decoding takes. A decoded number takes up to 40
bytes, and a struct 100 to 400, but never more than 60 times its size on the wire. With this limit,
one message costs at most a few hundred megabytes and a second or two, however large its frame is.

The largest legitimate requests stay below the limit. A reassignment of 200,000 partitions with
three replicas each has 800,000 elements. A follower's fetch of 100,000 partitions has 200,000.

A caller can pass another `budget` to the decoder if it trusts its peer more or less. For example, a
client that reads the metadata of a huge cluster needs a larger one.
"""

SLICE: Final = 32
"""How many array elements a sliced (incremental) reader or writer handles before it yields.

That takes 10 to 100 microseconds.
"""

PLAIN_SLICE: Final = 1_024
"""How many elements a sliced reader handles before it yields, in arrays of numbers or UUIDs."""
