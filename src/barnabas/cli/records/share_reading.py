"""Runs the share consumer of `barnabas consume --share-group`.

A record is accepted only after it has been written to stdout.
"""

import sys
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Final

from barnabas.cli.common.output import note
from barnabas.cli.records.decoding import DecodingWriter
from barnabas.client.share.blocking import ShareConsumer
from barnabas.host.clock import monotonic_ms
from barnabas.records.record import Record

POLL_MS: Final = 200
IDLE_MS: Final = 2_000
"""Without --follow, a run ends when no record was available for this long.

A queue has no end offset at which the run could stop.
"""
UNASSIGNED_MS: Final = 15_000


def print_queue(
    topics: Sequence[str],
    settings: Mapping[str, object],
    writer: DecodingWriter,
    follow: bool,
    limit: int | None,
) -> None:
    """Print and accept records until `limit`, an idle queue or an interrupt ends the run."""
    count, out = 0, sys.stdout.buffer
    with ShareConsumer(topics, settings) as consumer:
        deadline_ms = monotonic_ms() + UNASSIGNED_MS
        is_assigned = False
        while count != limit and (follow or monotonic_ms() < deadline_ms):
            events = consumer.get_many(limit and limit - count, timeout_ms=POLL_MS)
            for event in events:  # renew the locks, because the reader of a pipe may be slow
                consumer.renew(event)
            for kind, group in groupby(events, lambda e: (e.topic, e.partition, e.timestamp_type)):
                part = list(group)
                records = [Record(e.offset, e.timestamp, e.key, e.value, e.headers) for e in part]
                out.write(writer(*kind, records))
                out.flush()
                for event in part:
                    consumer.accept(event)
            count += len(events)
            if events or (not is_assigned and consumer.assignment()):
                is_assigned, deadline_ms = True, monotonic_ms() + IDLE_MS
    writer.finish()
    if not count:
        note("No record was available.")
