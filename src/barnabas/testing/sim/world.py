"""`SimWorld`: one simulated run, with its event loop, network and hosts, all from one seed."""

import gc
from collections.abc import Coroutine
from random import Random
from typing import Any, TypeVar

from barnabas.testing.sim.host import SimHost
from barnabas.testing.sim.loop import SimLoop
from barnabas.testing.sim.network import Fabric
from barnabas.testing.sim.plan import FaultPlan

T = TypeVar("T")

END_US = 60_000_000
"""The virtual time that leftover tasks get to finish after they are cancelled at the end of a run.
"""


class SimFailure(ExceptionGroup[Exception]):
    """The run had unhandled errors, so it failed regardless of its result."""


class SimWorld:
    """One simulated run. The same seed and plan give the same run, with the same `trace_hash`.

    Without `faults`, nothing fails by itself. `FaultPlan.swarm` draws a plan with random faults.

    A test creates hosts, and spawns coroutines on them that use `host.ports`. It can then pause the
    hosts, crash them or cut their links::

        world = SimWorld(seed, faults=FaultPlan.swarm(Random(seed)))

        async def main() -> None:
            server = world.host("server")
            server.spawn(serve(server.ports))
            await world.host("client").spawn(produce(world.host("client").ports, "server"))
            server.power_loss()
            server.spawn(serve(server.restart()))

        world.run(main())
    """

    def __init__(self, seed: int, *, faults: FaultPlan | None = None) -> None:
        self.seed = seed
        self.plan = FaultPlan() if faults is None else faults
        self.loop = SimLoop(seed, fifo=self.plan.fifo)
        self.random = Random(f"{seed}/world")
        """A seeded generator for the test's own random choices."""
        self.network = Fabric(self.loop, Random(f"{seed}/network"), self.plan)
        self.hosts: dict[str, SimHost] = {}

    def host(self, name: str) -> SimHost:
        """Return the host with this name, creating it at the first call."""
        found = self.hosts.get(name)
        if found is None:
            found = SimHost(self.loop, self.network, self.plan, name, f"{self.seed}")
            self.hosts[name] = found
        return found

    def run(self, main: Coroutine[Any, Any, T]) -> T:
        """Run `main` and return its result. Then end all other tasks, and close the event loop.

        `main` belongs to no host, so no crash or pause stops it. This raises whatever `main`
        raises, or `SimFailure` if a task, callback or protocol had an unhandled error.
        """
        # Keep the run's garbage collections from scanning the objects that already exist, which may
        # be those of a whole test session.
        gc.freeze()
        try:
            result = self.loop.run_until_complete(main)
        finally:
            self._end()
            gc.unfreeze()
        errors = self.loop.errors + self.loop.unretrieved_errors()
        if errors:
            raise SimFailure(
                f"unhandled errors in world {self.seed}",
                [error for error in errors if isinstance(error, Exception)]
                or [RuntimeError(repr(errors[0]))],
            )
        return result

    def trace_hash(self) -> str:
        """Return a hash of every event so far. Two runs that differ have different hashes."""
        return self.loop.trace.digest()

    def _end(self) -> None:
        """Cancel the tasks that still run, close those of crashed hosts, and close the event loop."""
        for host in self.hosts.values():
            host.resume()
        self.loop.end_tasks(END_US)
        for host in self.hosts.values():
            host.ports.executor.kill_paused()
        self.loop.bury_dead_tasks()
        self.loop.close()
