"""Redrives dead letters: sends them back to the topics that they came from, or to their group alone.

A share group's dead letter can go to its group's retry topic instead, which no other group reads. It
always does if its topic is an event store, which must not change. A letter is sent before it is
recorded as sent, so an interruption can repeat it, but not lose it.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from barnabas.client.admin.configs import ResourceType
from barnabas.client.admin.retries import prepare_retries
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.consumer.coordinator import read_configs
from barnabas.client.errors import ClientError
from barnabas.client.processing.dead_letter_topic import DeadLetter, DeadLetterTopic, Filter
from barnabas.client.processing.dead_letters import has_record, is_job, redriven_headers
from barnabas.client.producer.sender import Sender
from barnabas.wire import events
from barnabas.wire.errors import KafkaError
from barnabas.wire.share_tags import RETRIED, retry_topic

RECORDS_PER_COMMIT = 500
"""Progress is committed after this many records, which is the most that a crash repeats."""
_MAX_RECORD_BYTES = 100 * 1024 * 1024
NOT_A_QUEUE = (
    "Only a queue's dead letters can go back to their group alone, and an event store takes none "
    "back. Send the others to a separate topic, and let their program read that too."
)
Editor = Callable[[bytes | None], bytes | None]


class RedrivePlan(NamedTuple):
    """Which dead letters to send back, and how. Without `execute`, they are only listed."""

    filters: Sequence[Filter]
    to: str | None
    """A topic to use instead of the original one."""
    editor: Editor | None
    rate: float | None
    """The most records to send per second."""
    limit: int | None
    again: bool
    """Whether to include dead letters that were sent back before."""
    execute: bool
    own_group: bool = False
    """Whether only the group in which a record failed may get it again."""


class Move(NamedTuple):
    """A dead letter and its destination topic.

    `to` is None if the original topic is unknown or must not get it, or if the dead letter lacks the
    failed record.
    """

    letter: DeadLetter
    to: str | None

    def as_json(self) -> dict[str, Any]:
        """Return the move as the command line prints it with `-o json`."""
        reason = self.letter.reason
        return {
            "partition": self.letter.partition,
            "offset": self.letter.record.offset,
            "to": self.to,
            "exception": reason.exception,
            "message": reason.message,
        }


@dataclass(slots=True)
class Outcome:
    """The result of a redrive."""

    moves: list[Move]
    sent: int = 0
    edited: int = 0
    without_origin: int = 0
    without_record: int = 0
    without_queue: int = 0
    """The dead letters that cannot be sent for the reason `NOT_A_QUEUE`."""

    def failed_in(self) -> dict[str, set[str | None]]:
        """Return, for each destination topic, the groups in which its records failed."""
        found: dict[str, set[str | None]] = {}
        for letter, to in self.moves:
            if to is not None:
                found.setdefault(to, set()).add(letter.reason.group)
        return found


async def redrive(
    cluster: Cluster,
    dlq: DeadLetterTopic,
    plan: RedrivePlan,
    progress: Callable[[int, int], None] | None = None,
) -> Outcome:
    """Send back the dead letters that pass the plan's filters, or only list them.

    `progress` is called with the number sent and the total. Raises `KafkaError` or `ClientError`.
    Records that were acknowledged before the error are still recorded as sent.
    """
    outcome = Outcome([])
    stores: dict[str, bool] = {}
    retries: dict[str, str] = {}

    async def is_store(topic: str) -> bool:
        if topic not in stores:
            configs = await read_configs(cluster, ResourceType.TOPIC, topic)
            stores[topic] = configs.get(events.CONFIG, "") not in ("", "0")
        return stores[topic]

    async for letter in dlq.letters(plan.filters, with_sent=plan.again):
        to = plan.to if plan.to is not None else letter.reason.topic
        group = letter.reason.group if is_job(letter.record) else None
        is_retry = group and letter.reason.partition == RETRIED
        if not has_record(letter.record):
            outcome.without_record += 1
            to = None
        elif to is None:
            outcome.without_origin += 1
        elif plan.to is None and (plan.own_group or is_retry or await is_store(to)):
            if group:
                retries[to := retry_topic(group, to)] = group
            else:
                outcome.without_queue += 1
                to = None
        outcome.moves.append(Move(letter, to))
        if len(outcome.moves) == plan.limit:
            break
    if plan.execute:
        for name, group in retries.items():
            replicas = (await cluster.topic(dlq.topic)).partitions[0].replicas
            await prepare_retries(cluster, group, name, len(replicas))
        moves = [move for move in outcome.moves if move.to is not None]
        config = ProducerConfig(max_request_size=_MAX_RECORD_BYTES)
        async with Sender(cluster, config) as sender:
            clock = cluster.ports.clock
            began = clock.monotonic_ms()
            size = (
                RECORDS_PER_COMMIT
                if plan.rate is None
                else max(1, min(RECORDS_PER_COMMIT, int(plan.rate)))
            )
            if plan.editor is not None:
                size = 1  # send each edited record before the next is edited
            for first in range(0, len(moves), size):
                part = moves[first : first + size]
                if plan.rate is not None:
                    due = began + int(first * 1000 / plan.rate)
                    await clock.sleep(max(due - clock.monotonic_ms(), 0))
                await _send(sender, dlq, part, plan, outcome)
                if progress is not None:
                    progress(outcome.sent, len(moves))
    return outcome


async def _send(
    sender: Sender, dlq: DeadLetterTopic, moves: Sequence[Move], plan: RedrivePlan, outcome: Outcome
) -> None:
    """Send these records in order. Record the acknowledged ones as sent, even if others fail."""
    under_way = []
    done: list[DeadLetter] = []
    failures: list[Exception] = []
    try:
        for move in moves:
            record = move.letter.record
            value = record.value if plan.editor is None else plan.editor(record.value)
            outcome.edited += value != record.value
            assert move.to is not None
            delivery = await sender.send(
                move.to, value, key=record.key, headers=redriven_headers(record.headers)
            )
            under_way.append((move, delivery))
    except (KafkaError, ClientError) as error:
        failures.append(error)
    try:
        for move, delivery in under_way:
            try:
                await delivery
            except (KafkaError, ClientError) as error:
                failures.append(error)
            else:
                done.append(move.letter)
    finally:
        outcome.sent += len(done)
        await dlq.remember(done)
    if failures:
        raise failures[0]
