"""Keeps the webhooks current: those of the gateway's file, and those that `apply` has deployed.

Requests cause both to be read again, so a secret that was changed or deleted stops working within
about a second. The file takes precedence, until `apply` changes the secret of the same application's
webhook. The file's copy is then out of date, as when it comes from this process's environment.
"""

import asyncio
import os
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, Final

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.errors import AuthenticationFailed, is_denial
from barnabas.gateway.config import GatewayConfig
from barnabas.gateway.errors import CLIENT_ERRORS, PASSING, Refusal
from barnabas.host.clock import monotonic_ms
from barnabas.operations.apply.application import read_application
from barnabas.operations.apply.webhook_topic import TOPIC, stored_webhooks
from barnabas.operations.apply.webhooks import Webhook
from barnabas.operations.exits import Failure
from barnabas.telemetry import get_logger

_FRESH_MS: Final = 1_000
_KNOWN_WAIT_MS: Final = 2_000
"""While a read has taken longer than this, a known webhook is used as it last was."""
_log = get_logger("barnabas.gateway")


class _Reads:
    """Runs one read at a time, and shares its result for `_FRESH_MS`."""

    def __init__(self, read: Callable[[], Coroutine[Any, Any, str | None]]) -> None:
        self.tasks: list[asyncio.Task[str | None]] = []
        self._read, self._began_ms, self._ended_ms = read, 0, 0

    async def wait(self, wait_ms: int, *, is_needed: bool = False) -> str | None:
        """Return why the read failed, or None. Unless it `is_needed`, its age counts as waiting."""
        if not self.tasks or (self.tasks[0].done() and monotonic_ms() - self._ended_ms > _FRESH_MS):
            self.tasks, self._began_ms = [asyncio.create_task(self._run())], monotonic_ms()
        wait_ms -= 0 if is_needed else monotonic_ms() - self._began_ms
        done, _ = await asyncio.wait(self.tasks, timeout=max(0, wait_ms) / 1000)
        return done.pop().result() if done else "The cluster did not answer in time."

    async def _run(self) -> str | None:
        try:
            return await self._read()
        finally:
            self._ended_ms = monotonic_ms()


class Sources:
    """The webhooks of one gateway."""

    def __init__(self, config: GatewayConfig, cluster: Cluster, *, has_users: bool) -> None:
        self._path, self._cluster, self._has_users = config.webhooks_file, cluster, has_users
        self.own = {each.name: each for each in config.webhooks}
        self.deployed: dict[str, Webhook] | None = None
        """It is None until a read has succeeded."""
        self._outdated: set[tuple[str, tuple[bytes, ...]]] = set()
        """The names and keys of the file's webhooks that `apply` has changed or deleted."""
        self._warning = ""
        self._file, self._topic = _Reads(self._read_file), _Reads(self._read_topic)

    async def start(self) -> None:
        """Learn what is deployed now, so that later changes are recognised. A refused login ends it."""
        await self._file.wait(_KNOWN_WAIT_MS)
        is_named = any(each.application for each in self.own.values())
        while is_named and await self._topic.wait(_KNOWN_WAIT_MS) and not self._cluster.refusal:
            await self._cluster.ports.clock.sleep(_FRESH_MS)

    async def close(self) -> None:
        """Stop reading."""
        await cancel_all([*self._file.tasks, *self._topic.tasks])

    async def find(self, name: str, wait_ms: int) -> Webhook:
        """Return a webhook within `wait_ms`. Raises `Refusal`."""
        known_ms, began_ms = min(_KNOWN_WAIT_MS, wait_ms // 3), monotonic_ms()
        await self._file.wait(known_ms)
        if (own := self.own.get(name)) and own.application is None:
            return own
        is_known = own or name in (self.deployed or ())
        left_ms = wait_ms - (monotonic_ms() - began_ms)
        problem = await self._topic.wait(known_ms if is_known else left_ms, is_needed=not is_known)
        if own and (name, own.signing_keys) not in self._outdated:
            return own
        if hook := (self.deployed or {}).get(name):
            return hook
        if problem:
            raise Refusal(PASSING, f"The webhooks in {TOPIC} can't be read: {problem}")
        raise Refusal(
            404,
            "There is no such webhook. List it in the file that BARNABAS_GATEWAY_WEBHOOKS or "
            f"--webhooks names. Or deploy it with `barnabas apply`, and let the gateway read {TOPIC}.",
        )

    async def _read_file(self) -> None:
        """A mistake in one webhook stops only that. A typo that breaks the whole file stops none."""
        if (path := self._path) is None:
            return
        read = partial(read_application, path, sections=["webhooks"], logins=self._has_users)
        try:
            file = await asyncio.to_thread(read, keep_going="webhooks")
            self.own = {each.name: replace(each, application=file.name) for each in file.webhooks}
            warning = " ".join(
                f"The webhook {n} is left out: {e}" for n, e in file.mistakes.items()
            )
        except Failure as error:
            warning = f"The webhooks keep their earlier secrets: {error}"
            if not os.path.exists(path) or str(error) == f"{path} is empty.":
                self.own, warning = {}, f"The file's webhooks have stopped: {error}"
        if warning not in ("", self._warning):
            _log.warning("%s", warning)
        self._warning = warning

    async def _read_topic(self) -> str | None:
        try:
            found = await stored_webhooks(self._cluster)
        except CLIENT_ERRORS as error:
            if is_denial(error) or isinstance(error, AuthenticationFailed):
                self.deployed = None  # The gateway would not hear of a change.
            return None if is_denial(error) else str(error) or type(error).__name__
        for name, own in self.own.items() if self.deployed is not None else ():
            old, new = (_keys(each.get(name), own) for each in (self.deployed or {}, found))
            if new not in (old, own.signing_keys):
                self._outdated.add((name, own.signing_keys))
        self.deployed = found
        return None


def _keys(deployed: Webhook | None, own: Webhook) -> tuple[bytes, ...]:
    """The keys of a deployed webhook, if it belongs to the same application as the file's."""
    return deployed.signing_keys if deployed and deployed.application == own.application else ()
