"""The two ways in which the protocol names a partition."""

from typing import TypeAlias

TopicPartition: TypeAlias = tuple[str, int]
"""A topic's name and a partition's index."""

TopicIdPartition: TypeAlias = tuple[bytes, int]
"""A topic's id and a partition's index. Unlike a name, an id is never reused by a later topic."""
