"""The jobs with Quix Streams, with the arguments of barnabas_jobs.py."""

import sys

from quixstreams import Application
from quixstreams.dataframe.windows import Count, Sum

if __name__ == "__main__":
    job, bootstrap, application, guarantee, commit_ms, state_dir, source = sys.argv[1:]
    app = Application(
        bootstrap,
        consumer_group=application,
        auto_offset_reset="earliest",
        commit_interval=int(commit_ms) / 1000,
        processing_guarantee="exactly-once" if guarantee == "exactly_once_v2" else "at-least-once",
        state_dir=state_dir,
        loglevel="WARNING",
    )
    orders = app.dataframe(app.topic(source))
    if job == "filter":
        paid = orders.filter(lambda order: order["status"] == "paid")
        result = paid.apply(lambda order: {**order, "net": order["amount"] * 0.8})
    else:
        # final() writes less than the others do, which emit each window at each commit.
        windows = orders.tumbling_window(60_000, grace_ms=10_000)
        result = windows.agg(count=Count(), sum=Sum("amount")).final()
    result.to_topic(app.topic(f"{application}.out"))
    app.run()
