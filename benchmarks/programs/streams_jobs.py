"""The jobs with barnabas.streams: JOB BOOTSTRAP APPLICATION GUARANTEE COMMIT_MS STATE_DIR INPUT"""

import sys
from datetime import timedelta

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows, Topology


def topology(job: str, source: str, sink: str) -> Topology:
    builder = StreamsBuilder()
    orders = builder.stream(source, key=String(), value=Json())
    if job == "filter":
        paid = orders.filter(lambda _, order: order["status"] == "paid")
        paid.map_values(lambda order: {**order, "net": order["amount"] * 0.8}).to(sink)
    elif job == "totals":
        orders.group_by_key().aggregate(
            lambda: {"count": 0, "sum": 0.0},
            lambda _, order, t: {
                "count": t["count"] + 1,
                "sum": t["sum"] + order["amount"],
                "sent": order.get("sent", ""),
            },
            store="totals",
            value=Json(),
        ).to_stream().to(sink, key=String(), value=Json())
    else:
        (
            orders.group_by_key()
            .windowed_by(TimeWindows(timedelta(minutes=1), grace=timedelta(seconds=10)))
            .aggregate(
                lambda: {"count": 0, "sum": 0.0},
                lambda _, order, t: {"count": t["count"] + 1, "sum": t["sum"] + order["amount"]},
                store="totals",
                value=Json(),
            )
            .to_stream()
            .map(lambda window, total: (f"{window.key}@{window.start_ms}", total))
            .to(sink, key=String(), value=Json())
        )
    return builder.build()


if __name__ == "__main__":
    job, bootstrap, application, guarantee, commit_ms, state_dir, source = sys.argv[1:]
    KafkaStreams(
        topology(job, source, f"{application}.out"),
        application_id=application,
        bootstrap_servers=bootstrap,
        processing_guarantee=guarantee,
        commit_interval_ms=commit_ms,
        state_dir=state_dir,
    ).run()
