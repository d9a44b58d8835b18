"""Gives the present time to results whose own time is too far ahead for their output topic.

Brokers refuse a record that is more than `message.timestamp.after.max.ms` ahead of their clock. That
must neither drop the record nor stop the application. So such a result is written with the present
time, and keeps its own in the header `ORIGINAL_TIME_HEADER`. Internal topics have no limit
(`deployment/topic_configs.py`).
"""

from typing import Final

from barnabas import Admin, AdminError
from barnabas.admin import ConfigResource, ResourceType
from barnabas.ports import Clock
from barnabas.streams.deployment.topic_configs import TIME_LIMIT
from barnabas.streams.errors import is_recoverable
from barnabas.streams.topology.batches import InputBatch, OutputBatch
from barnabas.streams.topology.windows import FOREVER, time_text
from barnabas.telemetry import get_logger

ORIGINAL_TIME_HEADER: Final = "__streams.original.timestamp"
_TIME_TYPE: Final = "message.timestamp.type"
_log = get_logger("barnabas.streams")


class FutureTimes:
    """Knows the topics' limits on future timestamps, and applies them to one process's output."""

    def __init__(self, admin: Admin, clock: Clock, skew_ms: int) -> None:
        self._admin, self._clock, self._skew_ms = admin, clock, skew_ms
        self._limits: dict[str, int | None] = {}
        self._latest: dict[str, int] = {}
        self._refusing: set[str] = set()
        self.restamped = 0

    def look_at(self, batch: InputBatch) -> None:
        """Note the latest time that brokers have accepted in an input."""
        latest = max(batch.timestamps, default=-1)
        self._latest[batch.topic] = max(latest, self._latest.get(batch.topic, -1))

    def refused(self, topic: str) -> None:
        """Note that a topic has refused a timestamp: its limit has changed, or the clocks differ."""
        self._refusing.add(topic)
        self._limits.pop(topic, None)

    async def fit(self, output: OutputBatch) -> None:
        """Replace the timestamps that the batch's topic would refuse."""
        now, times = self._clock.wall_ms(), output.timestamps
        if (latest := max(times)) <= now:
            return
        limit = await self._limit(output.topic)
        if output.topic in self._refusing:
            limit = max((limit or 0) - self._skew_ms, 0)
        elif limit is None or latest <= now + limit:
            return
        else:
            now = await self._brokers_time(now)
        for index, time in enumerate(times):
            if time > now + limit:
                header = ORIGINAL_TIME_HEADER, b"%d" % time
                times[index], output.headers[index] = now, (*output.headers[index], header)
                self._count(output.topic, time)

    async def _brokers_time(self, now: int) -> int:
        """Return `now`, or a later time if the inputs prove that this machine's clock is behind."""
        for topic, latest in list(self._latest.items()):
            if latest > now and (limit := await self._limit(topic)) is not None:
                now = max(now, latest - limit)
        return now

    async def _limit(self, topic: str) -> int | None:
        """Return how far ahead a topic's timestamps may be, or None if that cannot be read."""
        if topic not in self._limits:
            resource, configs = ConfigResource(ResourceType.TOPIC, topic), {}
            try:
                found = await self._admin.describe_configs([resource], [TIME_LIMIT, _TIME_TYPE])
                configs = {name: entry.value for name, entry in found[resource].items()}
            except AdminError as error:
                if is_recoverable(error):
                    raise
            ignores = configs.get(_TIME_TYPE) == "LogAppendTime"
            limit = FOREVER if ignores else configs.get(TIME_LIMIT)
            self._limits[topic] = None if limit is None else int(limit)
        return self._limits[topic]

    def _count(self, topic: str, time: int) -> None:
        self.restamped += 1
        if str(self.restamped).rstrip("0") == "1":
            _log.warning(
                "A result has the time %s, too far ahead for topic %r (%d so far). It is written "
                "with the present time, and its own is in the header %s. Check the input's time "
                "zone and unit (milliseconds). If such times are right, raise the topic's %s.",
                *(time_text(time), topic, self.restamped, ORIGINAL_TIME_HEADER, TIME_LIMIT),
            )
