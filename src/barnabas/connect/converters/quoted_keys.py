"""Refuses a key that is a JSON string, unless a configured converter has read it.

Such a key may mean its text with or without the quotes. `detecting.py` marks it with a schema, and
all built-in code that stores or transforms keys calls `check_key`. Other sinks are not affected.
"""

from typing import Final

from barnabas.connect.errors import MismatchError
from barnabas.connect.schema import Schema

QUOTED: Final = Schema("string", optional=True, doc="A JSON string, with its quotes.")


def check_key(schema: Schema | None, key: object) -> None:
    """Raise `MismatchError` for such a key."""
    # A user's transform may have replaced the key and left its schema.
    if isinstance(key, str) and '"' in key and schema == QUOTED:
        raise MismatchError(
            "the key is a JSON string, and no converter says whether its quotes belong to it. To "
            "remove them set key.converter=JsonConverter and key.converter.schemas.enable=false. "
            "To keep them set key.converter=StringConverter."
        )
