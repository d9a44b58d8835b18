"""The console's operations on dead-letter topics.

To *redrive* a dead-letter record is to send it back to the topic that it came from.
"""

import asyncio
from contextlib import closing
from functools import partial
from typing import Any, Final

from barnabas.client.admin.readers import other_readers
from barnabas.client.processing import redrive
from barnabas.client.processing.dead_letter_search import dead_letter_topics
from barnabas.client.processing.dead_letter_topic import DeadLetter, DeadLetterTopic
from barnabas.client.processing.dead_letters import has_record, is_job
from barnabas.client.processing.redrive import Move, Outcome
from barnabas.console import overview
from barnabas.console.contents import Part
from barnabas.console.monitor import Monitor
from barnabas.console.records import Browser
from barnabas.console.requests import Named, Operation, Search
from barnabas.console.rights import group_rights, topic_rights
from barnabas.security.operations import Operation as Right
from barnabas.serialization.base import Context
from barnabas.wire.share_tags import REDRIVE_GROUP_PREFIX, retry_topic

#: The most records that are listed, and the most that one request redrives.
_MAX_LISTED: Final = 200
_MAX_REDRIVEN: Final = 10_000
#: Keys and values in the list are truncated to this many characters.
_MAX_SHOWN_CHARS: Final = 8_192


class Redrive(Named):
    """A request to redrive records. `records` has their (partition, offset), or is None for all."""

    records: set[tuple[int, int]] | None
    own_group: bool = False
    """Whether each goes only to the queue in which it failed."""


def _unsendable(outcome: Outcome) -> list[str]:
    return [redrive.NOT_A_QUEUE] if outcome.without_queue else []


class DeadLetters:
    """Operations on dead-letter records."""

    def __init__(self, monitor: Monitor, browser: Browser, redriving: asyncio.Lock) -> None:
        self._monitor, self._browser = monitor, browser
        self._redriving = redriving
        self.operations = [
            Operation(self.dead_letter_topics, Search),
            Operation(self.dead_letters, Named),
            Operation(self.preview_redrive, Redrive),
            Operation(self.redrive, Redrive, writes=True),
        ]

    async def dead_letter_topics(self, _: Search) -> object:
        """List the same topics as `barnabas dlq list`, with warnings for those it could not check."""
        warnings: list[str] = []
        names = await dead_letter_topics(self._monitor.client, warnings.append)
        rows = {row["name"]: row for row in overview.topics(self._monitor)}
        return {"topics": [rows.get(name, {"name": name}) for name in names], "warnings": warnings}

    async def _shelf(self, topic: str) -> tuple[DeadLetterTopic, list[int]]:
        """Open a dead-letter topic without its offline partitions.

        Returns the opened topic, and the numbers of the offline partitions.
        """
        offline = (await self._monitor.readable(topic)).offline
        return await DeadLetterTopic(self._monitor.client, topic).open(without=offline), offline

    async def dead_letters(self, request: Named) -> object:
        """List the oldest dead-letter records of a topic that have not been redriven.

        A letter's `to` is the topic that a redrive sends it to, and `retry_to` the one for its own
        group alone. `refused` has those of these topics to which the login may not send.
        """
        plan = redrive.RedrivePlan(
            (), None, None, None, _MAX_LISTED + 1, again=False, execute=False
        )
        dlq, offline = await self._shelf(request.name)
        with closing(dlq):
            outcome = await redrive.redrive(self._monitor.client, dlq, plan)
        rows = (self._row(request.name, move) for move in outcome.moves[:_MAX_LISTED])
        # Decoding may block on a request to the schema registry.
        letters = await asyncio.to_thread(list, rows)
        admin, more = self._monitor.admin, len(outcome.moves) > _MAX_LISTED
        origins = await topic_rights(
            admin, {e[k] for e in letters for k in ("to", "retry_to") if e[k]}
        )
        may_commit = Right.READ in await group_rights(admin, REDRIVE_GROUP_PREFIX + request.name)
        refused = [
            name for name, held in origins.items() if not (may_commit and Right.WRITE in held)
        ]
        found = {"letters": letters, "more": more, "offline": offline, "refused": refused}
        return found | {"warnings": _unsendable(outcome)}

    def _row(self, topic: str, move: Move) -> dict[str, Any]:
        letter, to = move
        record, shown = letter.record, partial(self._browser.contents.shown, limit=_MAX_SHOWN_CHARS)
        group, origin = letter.reason.group, letter.reason.topic
        return {
            "to": to,
            "retry_to": retry_topic(group, origin)
            if to and group and origin and is_job(record)
            else None,
            "partition": letter.partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "key": shown(Part(record.key, Context(topic, "key", record.headers))),
            "value": shown(Part(record.value, Context(topic, "value", record.headers))),
            "reason": letter.reason._asdict(),
            "has_record": has_record(record),
        }

    async def redrive(self, request: Redrive) -> object:
        """Send dead-letter records back to the topics that they came from."""
        # Two concurrent redrives would send the same records twice.
        async with self._redriving:
            return {"sent": (await self._redrive(request, execute=True)).sent}

    async def preview_redrive(self, request: Redrive) -> object:
        """List the records that a redrive would send, and the other groups that would read them."""
        outcome = await self._redrive(request, execute=False)
        return {
            "records": [
                (letter.partition, letter.record.offset) for letter, to in outcome.moves if to
            ],
            "warnings": _unsendable(outcome)
            + await other_readers(self._monitor.admin, outcome.failed_in()),
        }

    async def _redrive(self, request: Redrive, *, execute: bool) -> Outcome:
        def is_chosen(letter: DeadLetter) -> bool:
            place = letter.partition, letter.record.offset
            has_origin = letter.reason.topic is not None and has_record(letter.record)
            return has_origin and (request.records is None or place in request.records)

        plan = redrive.RedrivePlan(
            [is_chosen], None, None, None, _MAX_REDRIVEN, False, execute, request.own_group
        )
        with closing((await self._shelf(request.name))[0]) as dlq:
            return await redrive.redrive(self._monitor.client, dlq, plan)
