"""Metrics of the key indexes of event stores, for each replica on a node."""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from barnabas.metrics.prometheus import head

if TYPE_CHECKING:
    from barnabas.server.events.partition import EventPartition

_GAUGES: Final[Sequence[tuple[str, str, Callable[[EventPartition], int]]]] = (
    ("index_lag", "Committed records that the key index has yet to read.", lambda each: each.lag),
    ("strays", "Records that are not their key's next version.", lambda each: each.stamp.strays),
)


def events(partitions: Collection[EventPartition]) -> Iterator[str]:
    """Yield how far each index is behind its log, and the strays that it has found."""
    for name, about, value_of in _GAUGES:
        yield head(f"barnabas_events_{name}", "gauge", about)
        for each in partitions:
            labels = f'topic="{each.hosted.topic}",partition="{each.hosted.index}"'
            yield f"barnabas_events_{name}{{{labels}}} {value_of(each)}\n"
