"""The operations on connectors that the REST API offers.

Their results are the bodies of Kafka Connect's responses. Only the leader changes connectors, so on
any other worker those operations raise `ForwardRequired`, and the REST API forwards the request.

A standalone worker reads its connectors from files at each start. Any other change to them would be
lost then, so it is refused.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from barnabas.connect.errors import ConnectError
from barnabas.connect.rest.client import RestError
from barnabas.connect.runtime import config_store, output_forms, shown_configs
from barnabas.connect.runtime.calls import in_thread
from barnabas.connect.runtime.config_store import CONNECTOR, Stored, Work
from barnabas.connect.runtime.status_store import Status
from barnabas.connect.runtime.supervisor import connector_kind
from barnabas.connect.runtime.worker import Worker

REBALANCE_SECONDS = 15


class ForwardRequired(Exception):
    """The request must be forwarded to the worker at `url`.

    `url` is None while it is not known which worker can handle the request.
    """

    def __init__(self, url: str | None) -> None:
        super().__init__(url)
        self.url = url


def status_body(status: Status) -> dict[str, Any]:
    """Return the status of a connector or task as the REST API shows it."""
    body = {"state": status.state, "worker_id": status.worker_id, "version": status.version}
    return {**body, "trace": status.trace} if status.trace else body


class Operations:
    """The operations on one worker. The methods raise `RestError` and `ForwardRequired`.

    `for_files` is for the caller that starts the connectors of the worker's files.
    """

    def __init__(self, worker: Worker, *, for_files: bool = False) -> None:
        self.worker, self._for_files = worker, for_files
        self._patching = asyncio.Lock()

    def _require_own(self, name: str) -> None:
        """Raise a 409 error if the worker's next start would undo a change to this connector."""
        config = self.worker.config
        if (file := config.owners.get(name, config.application_file)) and not self._for_files:
            text = f"Connector {name} is managed by {file}, so a restart would undo this change."
            raise RestError(409, f"{text} Make it in that file.")

    def stored(self, name: str, missing: str = "Connector {} not found") -> Stored:
        """Return a connector's stored state, or raise a 404 error with the message `missing`."""
        stored = self.worker.state.get(name)
        if stored is None:
            raise RestError(404, missing.format(name))
        return stored

    def info(self, name: str) -> dict[str, Any]:
        """Return a connector's name, config, task ids and type."""
        stored = self.stored(name)
        tasks = [{"connector": name, "task": task} for task in range(len(stored.tasks))]
        kind = connector_kind(self.worker, stored.config or {})
        return {"name": name, "config": stored.config, "tasks": tasks, "type": kind}

    async def passwords(self, config: Mapping[str, str]) -> set[str]:
        """Return the settings that a config's plugins declare as passwords."""
        find = partial(shown_configs.declared_passwords, self.worker.plugins, config)
        return await in_thread(find)

    async def unmasked(self, name: str, config: Mapping[str, str]) -> dict[str, str]:
        """Return `config` with the connector's stored secrets in place of `[hidden]`."""
        stored = (found.config if (found := self.worker.state.get(name)) else None) or {}
        try:
            return shown_configs.unmasked(
                config, stored, await self.passwords({**config, **stored})
            )
        except ConnectError as error:
            raise RestError(400, str(error)) from None

    def status(self, name: str) -> dict[str, Any]:
        """Return the statuses of a connector and its tasks."""
        stored = self.stored(name, "No status found for connector {}")
        unassigned = Status("UNASSIGNED", None, self.worker.worker_id, 0, None)
        own = self.worker.statuses.statuses.get(Work(name), unassigned)
        tasks = [
            {"id": task, **status_body(self._current(status))}
            for task, status in self.worker.statuses.of(name).items()
            if task < len(stored.tasks)
        ]
        kind = connector_kind(self.worker, stored.config or {})
        connector = status_body(self._current(own))
        return {"name": name, "connector": connector, "tasks": tasks, "type": kind}

    def _current(self, status: Status) -> Status:
        """Return `status`, with UNASSIGNED in place of a RUNNING that is out of date.

        A worker that can't log in or is cut off can neither write nor read statuses.
        """
        if self.worker.lease.stops_work and status.worker_id == self.worker.worker_id:
            return status._replace(state="UNASSIGNED", trace="The worker can't reach its group.")
        refusal = self.worker.login_error
        if refusal is None or status.state != "RUNNING":
            return status
        return status._replace(state="UNASSIGNED", trace=f"The worker can't log in: {refusal}")

    def task_status(self, name: str, task: int) -> dict[str, Any]:
        """Return the status of one task."""
        tasks = self.status(name)["tasks"] if self.worker.state.get(name) else ()
        for each in tasks:
            if each["id"] == task:
                return dict(each)
        raise RestError(404, f"No status found for task {name}-{task}")

    async def settled(self) -> None:
        """Wait until no rebalance is in progress. Raises `ForwardRequired` if that takes too long."""
        try:
            async with asyncio.timeout(REBALANCE_SECONDS):
                await self.worker.group.settled.wait()
        except TimeoutError:
            raise ForwardRequired(None) from None

    async def require_leader(self) -> None:
        """Wait for any rebalance to end. Raise `ForwardRequired` unless this worker is the leader."""
        await self.settled()
        if not self.worker.group.is_leader:
            raise ForwardRequired(self.worker.group.leader_url)

    @asynccontextmanager
    async def _leading(self) -> AsyncIterator[None]:
        """Run the block on the leader, with its lock held and the config topic read to the end."""
        await self.require_leader()
        async with self.worker.leading:
            await self.worker.configs.read_to_end()
            yield

    async def put(
        self, name: str, config: Mapping[str, str], *, replace: bool, initial: str | None = None
    ) -> bool:
        """Create a connector or replace its config. Return True if it was created."""
        await self.require_leader()
        config = await self.unmasked(name, config)
        if (stored := self.worker.state.get(name)) is None or stored.config != config:
            self._require_own(name)
        spec = await output_forms.load(self.worker, config, validate=True)
        if spec.problems:
            lines = "".join(f"\n{setting}: {text}" for setting, text in spec.problems)
            raise RestError(
                400,
                "Connector configuration is invalid and contains the following "
                f"{len(spec.problems)} error(s):{lines}",
            )
        async with self._leading():
            created = self.worker.state.get(name) is None
            if not created and not replace:
                raise RestError(409, f"Connector {name} already exists")
            target = [config_store.target_record(name, initial)] if initial else []
            await self.worker.write([*target, config_store.connector_record(name, config)])
        return created

    async def patch(self, name: str, changes: Mapping[str, str | None]) -> None:
        """Change some keys of a connector's config. The value None removes a key."""
        # Run one patch at a time. Otherwise the later of two patches would undo the earlier.
        async with self._patching:
            async with self._leading():
                merged = {**(self.stored(name).config or {}), **changes}
            await self.put(name, {k: v for k, v in merged.items() if v is not None}, replace=True)

    async def delete(self, name: str) -> None:
        """Delete a connector and its statuses. Its offsets are kept."""
        statuses = self.worker.statuses
        async with self._leading():
            self.stored(name)
            self._require_own(name)
            await self.worker.write(config_store.deletion_records(name))
        await self.worker.supervisor.reconcile()
        for task in (CONNECTOR, *statuses.of(name)):
            statuses.put(Work(name, task), None)
        statuses.reset_topics(name)
        await statuses.flush()

    async def set_target(self, name: str, target: str) -> None:
        """Set a connector's target state to STARTED, PAUSED or STOPPED."""
        async with self._leading():
            self.stored(name, "Unknown connector {}")
            tasks = config_store.task_records(name, []) if target == "STOPPED" else []
            await self.worker.write([*tasks, config_store.target_record(name, target)])

    async def restart(self, work: Work) -> None:
        """Restart a connector or a task. Raises `ForwardRequired` if another worker runs it."""
        await self.settled()
        worker = self.worker
        await worker.configs.read_to_end()
        if work.task >= len(self.stored(work.connector, "Unknown connector: {}").tasks):
            raise RestError(404, f"Unknown task: {work.connector}-{work.task}")
        group = worker.group
        if work not in group.work():
            raise ForwardRequired(group.owner_url(work) if group.is_leader else group.leader_url)
        await worker.supervisor.restart(work)

    async def restart_all(
        self, name: str, include_tasks: bool, only_failed: bool
    ) -> dict[str, Any]:
        """Make every worker restart its part of a connector.

        Return the connector's status, in which the affected connector and tasks are RESTARTING.
        """
        async with self._leading():
            self.stored(name, "Unknown connector: {}")
            status = self.status(name)
            await self.worker.write([config_store.restart_record(name, include_tasks, only_failed)])
        for each in (status["connector"], *(status["tasks"] if include_tasks else ())):
            if each["state"] == "FAILED" or not only_failed:
                each["state"] = "RESTARTING"
                each.pop("trace", None)
        return status
