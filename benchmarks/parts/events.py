"""The event store beside the package `eventsourcing` on PostgreSQL. Both servers sync."""

import time
from contextlib import ExitStack
from functools import partial

from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.live_clients import Program, program
from benchmarks.targets import make_node, running
from tests.interop import outside
from tests.interop.connect.databases import Postgres, sql
from tests.interop.kafka import HOST

SETTLE_SECONDS = 0.3
"""How long after a round of appends a server's time still counts. A node updates its index meanwhile."""
ROWS = (
    ("one writer's append", 1, 640),
    ("eight writers' append", 8, 1_280),
    ("loading 20 events", 0, 1_200),
)
"""The title, the number of writers, and the calls in a round."""


class SyncedPostgres(Postgres):
    """PostgreSQL with its default settings."""

    def command(self) -> list[object]:
        """The server's command line."""
        where = ("-h", HOST, "-p", str(self.port), "-k", "")
        return [self.bin / "postgres", "-D", self.data, *where]


def _round(client: Program, server: int, writers: int, count: int) -> Values:
    before = processes.cpu_seconds(server)
    done = client.ask(writers, count)
    time.sleep(SETTLE_SECONDS if writers else 0)
    cpu = done["cpu"] + processes.cpu_seconds(server) - before
    return {"cost": cpu / done["count"] * 1e6, "rate": done["count"] / done["seconds"]}


def measure(run: Run) -> None:
    """Appends of one event to keys with up to 20, then loads of those keys."""
    wheels = outside.EVENTSOURCING_ON_POSTGRES.need()
    with (
        running(make_node("barnabas", run.folder)) as target,
        SyncedPostgres() as postgres,
        ExitStack() as stack,
    ):
        ((version,),) = sql(postgres.url("postgres"), "SHOW server_version")
        peer = next(wheels.glob("eventsourcing-*.dist-info")).stem.replace("-", " ")
        run.result.conditions.peer = f"{peer} on PostgreSQL {version.split()[0]}"
        sides = {
            "Barnabas, asyncio": ("Asyncio", target.address, target.node.pid),
            "Barnabas, blocking": ("Blocking", target.address, target.node.pid),
            "eventsourcing": ("Peer", f"{HOST}:{postgres.port}", postgres.process.pid),
        }
        clients = {
            name: (stack.enter_context(program("event_stores", kind, address, str(wheels))), pid)
            for name, (kind, address, pid) in sides.items()
        }
        for title, writers, count in ROWS:
            run.compare(
                [
                    Figure(title, "µs of CPU per call", "cost", lower_is_better=True),
                    Figure(f"{title}: rate", "calls/s"),
                ],
                {name: Side(partial(_round, *each, writers)) for name, each in clients.items()},
                Work(count, warm_up_seconds=10),
            )
