"""Limits the producer state that all partitions of a node keep together.

An *entry* is the state of one producer on one partition. An entry is never dropped early, because
that producer's retries would then be written twice. At the limit, new producers are refused
instead.

A *stranger* is an entry for a producer id that the cluster never issued, or that the partition
knows only from a WriteTxnMarkers request. Strangers may use only a small part of the limit.
"""

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import PRODUCERS_MAX
from barnabas.server.coordinators.core.allowance import Allowance
from barnabas.server.requests.limit_log import LimitLog, limit_text

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions

#: Strangers may take up one in this many entries of the limit.
STRANGERS_SHARE: Final = 50
#: The least time between two recounts of the entries. A recount takes milliseconds, so it is done
#: only when a limit is reached.
RECOUNT_MS: Final = 10_000
#: For this long after a refusal, a new producer must begin with sequence 0. Otherwise a partition
#: accepts any sequence from an unknown producer, and a second batch could overtake the refused
#: first one.
IN_ORDER_MS: Final = 30_000


class ProducerStateLimit:
    """Counts the entries on a node, and decides whether a new one may be added.

    The count only grows, until a recount finds out which entries have expired.
    """

    def __init__(self, node: NodeContext, partitions: Partitions) -> None:
        self._node = node
        self._partitions = partitions
        limit = node.config.share(PRODUCERS_MAX)
        self._strangers: set[tuple[str, int, int]] = set()
        """The strangers, as (topic, partition, producer id)."""
        self._recount_ms = self._any_sequence_ms = node.clock.monotonic_ms()
        limit_log = LimitLog(
            node.clock,
            f"new producers are refused: partitions remember {limit_text(node, PRODUCERS_MAX)}, or "
            f"made-up ids take 1/{STRANGERS_SHARE} of it; look for a client that keeps making "
            "producers, lower producer.id.expiration.ms, or raise the setting",
        )
        self._allowance = Allowance(limit, limit_log.note, -(-limit // STRANGERS_SHARE))

    def watch(self, hosted: HostedPartition) -> None:
        """Count the entries of a partition that has just been opened, and limit its new ones."""
        producers = hosted.log.producers
        self._allowance.total += producers.entries
        producers.admit = partial(self._admit_batch, hosted.topic, hosted.index)

    def _admit_batch(self, topic: str, index: int, producer_id: int, sequence: int) -> bool:
        if sequence > 0 and self._node.clock.monotonic_ms() < self._any_sequence_ms:
            return False
        if not 0 <= producer_id < self._node.image.producer_ids.next_producer_id:
            return self._admit_stranger(topic, index, producer_id)
        admitted = self._has_capacity(stranger=False)
        self._allowance.total += admitted
        return admitted

    def admit_marker(
        self, hosted: HostedPartition, producer_id: int, *, own: bool, peer: bool = False
    ) -> bool:
        """Whether a transaction marker may be written, although it may add an entry.

        A marker is always allowed if the partition already knows its producer, or if it comes from
        this node's coordinator (`own`).

        Another broker's coordinator (`peer`) could not check this node's limit, and its transaction
        cannot end without the marker. It may therefore use twice the limit.
        """
        if hosted.log.producers.knows(producer_id):
            return True
        issued = 0 <= producer_id < self._node.image.producer_ids.next_producer_id
        if own or (peer and issued and self._allowance.total < 2 * self._allowance.limit):
            self._allowance.total += 1
            return True
        return self._admit_stranger(hosted.topic, hosted.index, producer_id)

    def admit_transaction(self, producer_id: int, places: Iterable[tuple[str, int]]) -> bool:
        """Whether the partitions in `places` may be added to a transaction.

        Each of them will need an entry for the transaction's marker.
        """
        return (
            self._allowance.total < self._allowance.limit
            or all(self._is_known(topic, index, producer_id) for topic, index in places)
            or self._has_capacity(stranger=False)
        )

    def _admit_stranger(self, topic: str, index: int, producer_id: int) -> bool:
        if not self._has_capacity(stranger=True):
            return False
        self._allowance.total += 1
        self._strangers.add((topic, index, producer_id))
        return True

    def _has_capacity(self, *, stranger: bool) -> bool:
        now_ms = self._node.clock.monotonic_ms()
        if self._is_full(stranger) and now_ms >= self._recount_ms:
            self._recount_ms = now_ms + RECOUNT_MS
            self._allowance.total = sum(each.log.producers.entries for each in self._partitions)
            self._strangers = {each for each in self._strangers if self._is_known(*each)}
        if not self._is_full(stranger):
            return True
        if not stranger:
            self._any_sequence_ms = now_ms + IN_ORDER_MS
        self._allowance.note_refusal()
        return False

    def _is_full(self, stranger: bool) -> bool:
        self._allowance.excess = len(self._strangers)
        return not self._allowance.fits(1, stranger, known=True)

    def _is_known(self, topic: str, index: int, producer_id: int) -> bool:
        hosted = self._partitions.opened(topic, index)
        return hosted is not None and hosted.log.producers.knows(producer_id)
