"""Reads the JSON files in which Kafka's scripts take lists of partitions."""

from typing import Annotated, TypeAlias, TypeVar

import msgspec

from barnabas.cli.scripts.flags import Flags
from barnabas.operations.exits import Failure
from barnabas.operations.properties_file import read_text
from barnabas.wire.partitions import TopicPartition

Id: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**31)]


class TopicEntry(msgspec.Struct):
    """An item of the list `topics`."""

    topic: str


class PartitionEntry(TopicEntry):
    """An item of the list `partitions`. A script adds its own fields."""

    partition: Id


T = TypeVar("T", bound=TopicEntry)
P = TypeVar("P", bound=PartitionEntry)


def read_list(flags: Flags, flag: str, key: str, kind: type[T]) -> list[T]:
    """Read the list `key` of the file that `flag` names. Raises `Failure`."""
    flags.require(flag)
    path = flags.get(flag) or ""
    try:
        file = msgspec.json.decode(read_text(path), type=dict[str, object])
        if file.get("version", 1) != 1 or not isinstance(items := file.get(key), list):
            raise Failure(f'{path} must have the form {{"version": 1, "{key}": [...]}}')
        return [msgspec.convert(each, kind) for each in items]
    except (msgspec.DecodeError, RecursionError) as error:
        raise Failure(f"{path}: {error}") from None


def read_partitions(flags: Flags, flag: str, kind: type[P]) -> dict[TopicPartition, P]:
    """Like `read_list`, for the list `partitions`. The result is sorted."""
    found: dict[TopicPartition, P] = {}
    for each in read_list(flags, flag, "partitions", kind):
        if found.setdefault((each.topic, each.partition), each) is not each:
            raise Failure(f"The file has duplicate topic partitions: {each.topic}-{each.partition}")
    return dict(sorted(found.items()))
