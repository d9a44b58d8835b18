"""Requests with one very long array, for every decoder."""

from collections.abc import Iterator
from typing import Any

from barnabas.wire.codec import encode
from barnabas.wire.layout import Where, place
from barnabas.wire.message import Field, Message
from barnabas.wire.messages.create_acls_request import AclCreation
from barnabas.wire.messages.delete_acls_request import DeleteAclsFilter
from barnabas.wire.messages.produce_request import ProduceRequest
from tests.server.hostile.target import frame

SCALARS: dict[str, Any] = {"string": "t", "bytes": bytes(16), "uuid": bytes(16), "bool": True}


def crowded(cls: type[Message], version: int, count: int) -> Iterator[tuple[str, Message]]:
    """For each array of a message, however deep it is, its path and a message with `count` elements
    in all, nearly all of them there."""
    for placed in place(cls, version):
        field = placed.field
        if placed.where is Where.ABSENT:
            continue
        if field.kind == "array":
            yield field.name, _with(cls, field, [_element(field)] * count)
        if field.struct is not None:
            is_array = field.kind == "array"
            for path, inner in crowded(field.struct, version, count - is_array):
                yield f"{field.name}.{path}", _with(cls, field, [inner] if is_array else inner)


def _with(cls: type[Message], field: Field, value: Any) -> Message:
    message = cls()
    setattr(message, field.name, value)
    if isinstance(message, ProduceRequest):
        message.acks = 1  # else nothing is answered
    return message


def _element(field: Field) -> Any:
    if field.struct in (AclCreation, DeleteAclsFilter):
        return field.struct(2, "t", 3, "User:u", "*", 3, 3)  # with UNKNOWN the node would hang up
    return field.struct() if field.struct else SCALARS.get(field.element or "", 1)


def element_floods(cls: type[Message], version: int, count: int) -> dict[str, bytes]:
    """The requests of `crowded`, by the path of the long array."""
    return {
        path: frame(cls.API_KEY, version, encode(message, version))
        for path, message in crowded(cls, version, count)
    }
