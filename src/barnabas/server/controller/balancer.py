"""Runs the balancer's state machine (`metadata/balancer/machine.py`) on the active controller."""

import struct
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.placement.steps import paced
from barnabas.server.metadata.balancer.ledger import ledger_of
from barnabas.server.metadata.balancer.machine import Machine
from barnabas.server.metadata.balancer.reports import Report
from barnabas.server.metadata.balancer.survey import Policy
from barnabas.server.scheduling.signal import Signal
from barnabas.telemetry import get_logger
from barnabas.wire.balancer import BalancerStatus
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.controller.decision import ControllerSettings
    from barnabas.server.metadata.image import MetadataImage

log = get_logger("barnabas.controller")

TICK_MS: Final = 1_000


class Balancer:
    """Gives the machine its ticks and reports, and submits its decisions.

    Standby controllers have one too. They note when brokers go down, so that a change of the
    controller does not begin a lost broker's time again.
    """

    def __init__(
        self,
        node: NodeContext,
        settings: ControllerSettings,
        unreachable: Callable[[], Awaitable[set[int]]],
    ) -> None:
        self._node, self._settings, self._unreachable = node, settings, unreachable
        self._now_ms = node.clock.monotonic_ms
        self._machine: Machine | None = None
        self._active = False
        self._wake = Signal(node.clock)
        brokers = node.image.cluster.brokers.values()
        self._down_since = {each.id: self._now_ms() for each in brokers if not each.active}
        self._logged: set[str] = set()

    def set_active(self, active: bool) -> None:
        """End the machine of the former epoch, and start a new one if this controller is active."""
        self._active, self._machine = active, None
        self.follow_policy()

    def follow_policy(self) -> None:
        """Run a machine only while the balancer is on, or has moves to cancel."""
        node = self._node
        policy = Policy.of(node.config, node.image)
        if not self._active or (policy.off and not ledger_of(node.image).moves):
            self._machine = None
        elif self._machine is None:
            self._machine = Machine(self._settings, policy, self._down_since, self._now_ms())
            node.spawn(self._run(self._machine))

    def brokers_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Note which brokers have gone down, returned or joined."""
        ledger = ledger_of(old)
        for broker in old.cluster.brokers.keys() | new.cluster.brokers.keys():
            before, now = old.cluster.brokers.get(broker), new.cluster.brokers.get(broker)
            if not new.cluster.active(broker):
                if before is None or before.active or (now and now.epoch != before.epoch):
                    self._down_since[broker] = self._now_ms()
            elif not old.cluster.active(broker):
                self._down_since.pop(broker, None)
                # A series of joins must not put off the work for the first.
                if broker in ledger.brokers or not ledger.due:
                    self.disturb()
                self._wake.fire()

    def disturb(self) -> None:
        """Start no move until the delay has passed."""
        if self._machine is not None:
            self._machine.disturb(self._now_ms())

    def heard(self, broker: int, payload: bytes | None) -> bytes | None:
        """Take the tag `DISKS` of a heartbeat, and return that of its response."""
        report = None
        with suppress(ValueError, TypeError, struct.error):  # the status shows a missing report
            report = Report.decode(payload) if payload else None
        request = self._machine and self._machine.heard(broker, report, self._now_ms())
        return request.encode() if request else None

    def status(self) -> BalancerStatus | None:
        """The machine's status, or None on a standby controller."""
        node = self._node
        if self._machine is not None:
            return self._machine.status(node.image)
        return (
            BalancerStatus("off", Policy.of(node.config, node.image).off) if self._active else None
        )

    async def _run(self, machine: Machine) -> None:
        while self._machine is machine:
            with suppress(KafkaError):  # if deposed, leave it to the next controller
                await self._tick(machine)
            await self._wake.wait(TICK_MS)

    async def _tick(self, machine: Machine) -> None:
        node, image = self._node, self._node.image
        steps = machine.prepare(image, Policy.of(node.config, image), self._now_ms())
        await paced(steps, node.slices.run)
        trial = machine.decide(node.image)
        outcome = trial.response
        if trial.records:
            moves = outcome.started or ledger_of(node.image).moves
            unreachable = await self._unreachable() if moves else set()
            if self._machine is not machine:
                return
            outcome = await node.submit(partial(machine.decide, unreachable=unreachable))
        machine.committed(outcome)
        for move in filter(None, outcome.started.values()):
            log.info("the balancer moves %s-%d from %s to %s: %s", *move)
        # A problem is the same if only its figures have changed.
        problems = {"".join(filter(str.isalpha, p)): p for p in machine.status(node.image).problems}
        for key in sorted(problems.keys() - self._logged):
            log.warning("the balancer cannot mend this: %s", problems[key])
        self._logged = set(problems)
