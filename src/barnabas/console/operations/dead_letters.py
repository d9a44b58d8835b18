"""Dead letter topics, and sending their records back."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Final

from barnabas.client.admin.readers import other_readers
from barnabas.client.processing import redrive
from barnabas.client.processing.dead_letter_search import dead_letter_topics
from barnabas.client.processing.dead_letter_topic import DeadLetter, DeadLetterTopic
from barnabas.client.processing.dead_letters import has_record
from barnabas.client.processing.redrive import Outcome
from barnabas.console import overview
from barnabas.console.monitor import Monitor
from barnabas.console.records import Browser
from barnabas.console.requests import Named, Operation, Search
from barnabas.serialization.base import Context

_LETTERS: Final = 200
_REDRIVEN_AT_ONCE: Final = 10_000
_LETTER_BYTES: Final = 8_192


class Redrive(Named):
    """The (partition, offset) of each dead letter to send back; None for all."""

    records: set[tuple[int, int]] | None


class DeadLetters:
    """Operations on dead letters."""

    def __init__(self, monitor: Monitor, browser: Browser) -> None:
        self._monitor, self._browser = monitor, browser
        self._redriving = asyncio.Lock()
        self.operations = [
            Operation(self.dead_letter_topics, Search),
            Operation(self.dead_letters, Named),
            Operation(self.preview_redrive, Redrive),
            Operation(self.redrive, Redrive, writes=True),
        ]

    async def dead_letter_topics(self, _: Search) -> object:
        """The topics that `barnabas dlq list` finds, and which others could not be checked."""
        warnings: list[str] = []
        names = await dead_letter_topics(self._monitor.client, warnings.append)
        rows = {row["name"]: row for row in overview.topics(self._monitor)}
        return {"topics": [rows.get(name, {"name": name}) for name in names], "warnings": warnings}

    async def _shelf(self, topic: str) -> tuple[DeadLetterTopic, list[int]]:
        offline = (await self._monitor.readable(topic)).offline
        return await DeadLetterTopic(self._monitor.client, topic).open(without=offline), offline

    async def dead_letters(self, request: Named) -> object:
        """The oldest dead letters that were not sent back."""
        plan = redrive.RedrivePlan((), None, None, None, _LETTERS + 1, again=False, execute=False)
        dlq, offline = await self._shelf(request.name)
        with closing(dlq):
            moves = (await redrive.redrive(self._monitor.client, dlq, plan)).moves
        rows = (self._row(request.name, letter) for letter, _ in moves[:_LETTERS])
        letters = await asyncio.to_thread(list, rows)  # a registry may be asked
        return {"letters": letters, "more": len(moves) > _LETTERS, "offline": offline}

    def _row(self, topic: str, letter: DeadLetter) -> dict[str, object]:
        record, shown = letter.record, self._browser.shown
        return {
            "partition": letter.partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "key": shown(record.key, Context(topic, "key", record.headers), _LETTER_BYTES),
            "value": shown(record.value, Context(topic, "value", record.headers), _LETTER_BYTES),
            "reason": letter.reason._asdict(),
            "has_record": has_record(record),
        }

    async def redrive(self, request: Redrive) -> object:
        """Send dead letters back to the topics they came from."""
        async with self._redriving:  # two at once would send the same records twice
            return {"sent": (await self._redrive(request, execute=True)).sent}

    async def preview_redrive(self, request: Redrive) -> object:
        """The letters that a re-drive would send, and the other groups that would see them."""
        outcome = await self._redrive(request, execute=False)
        return {
            "records": [(letter.partition, letter.record.offset) for letter, _ in outcome.moves],
            "warnings": await other_readers(self._monitor.admin, outcome.failed_in()),
        }

    async def _redrive(self, request: Redrive, *, execute: bool) -> Outcome:
        def is_chosen(letter: DeadLetter) -> bool:
            place = letter.partition, letter.record.offset
            has_origin = letter.reason.topic is not None and has_record(letter.record)
            return has_origin and (request.records is None or place in request.records)

        plan = redrive.RedrivePlan(
            [is_chosen], None, None, None, _REDRIVEN_AT_ONCE, again=False, execute=execute
        )
        with closing((await self._shelf(request.name))[0]) as dlq:
            return await redrive.redrive(self._monitor.client, dlq, plan)
