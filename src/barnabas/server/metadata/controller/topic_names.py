"""Which topic names are allowed."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from barnabas.server.metadata.image import TopicsImage
from barnabas.server.metadata.image.topics import has_collision_chars, unified_name
from barnabas.wire.errors import ErrorCode, KafkaError

MAX_TOPIC_NAME_LENGTH = 249
METADATA_TOPIC = "__cluster_metadata"

_LEGAL = re.compile(r"[a-zA-Z0-9._-]+\Z")


class FileNames(NamedTuple):
    """The naming limits of the controller's own file system.

    They restrict topic names, because a partition's directory is named after its topic.
    """

    ignore_case: bool = False
    """Whether names that differ only in case are the same, as is usual on Windows and macOS."""
    reserved: frozenset[str] = frozenset()
    """The names that the system reserves for devices (see `ports.Disk.reserved_names`)."""

    def check(self, name: str, others: Iterable[str]) -> None:
        """Raise KafkaError INVALID_TOPIC_EXCEPTION if this file system cannot store the topic.

        `others` are the topics that it has to store as well.
        """
        folded = name.lower()
        stem, dot, _ = folded.partition(".")
        # A name without a dot is safe, because its directory's name adds the partition's number.
        if dot and stem in self.reserved:
            raise _invalid(f"Windows takes a folder that begins with '{stem}.' for a device")
        for other in others if self.ignore_case else ():
            if other.lower() == folded and other != name:
                raise _invalid(
                    f"'{name}' differs from the topic '{other}' only in case, and this node's file "
                    "system would store both in the same folders"
                )


def check_topic_name(name: str) -> None:
    """Raise KafkaError INVALID_TOPIC_EXCEPTION unless `name` is a legal topic name in Kafka."""
    if not name:
        raise _invalid("the empty string is not allowed")
    if name in (".", ".."):
        raise _invalid(f"'{name}' is not allowed")
    if len(name) > MAX_TOPIC_NAME_LENGTH:
        raise _invalid(
            f"it has {len(name)} characters, at most {MAX_TOPIC_NAME_LENGTH} are allowed"
        )
    if not _LEGAL.match(name):
        raise _invalid(
            f"'{name}' contains characters other than ASCII letters and digits, '.', '_' and '-'"
        )


def check_collision(topics: TopicsImage, name: str) -> None:
    """Refuse a name that differs from an existing one only in `.` and `_`.

    Both characters become `_` in metric names. Raises KafkaError INVALID_TOPIC_EXCEPTION.
    """
    if has_collision_chars(name):
        others = topics.collisions.get(unified_name(name))
        if others:
            raise KafkaError(
                ErrorCode.INVALID_TOPIC_EXCEPTION,
                f"Topic '{name}' collides with existing topic: {others[0]}",
            )


def _invalid(why: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"Topic name is invalid: {why}.")
