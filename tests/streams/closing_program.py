"""Sums each key's sales by the hour, under exactly-once: BOOTSTRAP STATE_DIR KILL_AT STEP_S

The process kills itself at its result number KILL_AT.
"""

import itertools
import os
import signal
import sys
import time
from datetime import timedelta

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows


def main(bootstrap, state_dir, kill_at, step_s):
    numbers = itertools.count(1)

    def report(window, total):
        if next(numbers) == kill_at:
            os.kill(os.getpid(), signal.SIGKILL)
        if step_s:
            time.sleep(step_s)
        return f"{window.key},{window.start_ms}", total

    builder = StreamsBuilder()
    sales = builder.stream("sales", key=String(), value=Json()).group_by_key()
    hours = sales.windowed_by(
        TimeWindows(timedelta(hours=1), grace=timedelta(0)), emit="on_window_close"
    )
    hours.sum().to_stream().map(report).to("totals", key=String(), value=Json())
    KafkaStreams(
        builder.build(),
        {"commit.interval.ms": 50, "transaction.timeout.ms": 120_000} if step_s else {},
        application_id="closing",
        bootstrap_servers=bootstrap,
        state_dir=state_dir,
        processing_guarantee="exactly_once_v2",
        stop_when_drained=True,
    ).run()


if __name__ == "__main__":
    main(*sys.argv[1:3], int(sys.argv[3]), float(sys.argv[4]))
