"""Runs an application until it is stopped, in the current directory.

The node starts first, then the services, and the user's programs only when topics and queues exist
and the services answer. They stop in the opposite order, so that programs can commit their work.

A change of a file only wakes the session. It then works out again what should run, from the files as
they are now. A missed or repeated event therefore changes nothing.
"""

import asyncio
import json
import os
import signal
from collections.abc import Mapping
from contextlib import AsyncExitStack, aclosing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import watchfiles

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.settings import admin_settings
from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.host import open_ports
from barnabas.host.clock import monotonic_ms
from barnabas.host.credentials.environment import BOOTSTRAP_VARIABLE, CLIENT_CONFIG
from barnabas.host.net.announcements import STREAMS_FOLDER, STREAMS_STATE
from barnabas.host.system.shell import set_variable
from barnabas.launch.companions import CONSOLE_LOGIN
from barnabas.launch.dev import data
from barnabas.launch.dev.access import COMMAND_CONFIG, Access, advice_for
from barnabas.launch.dev.events import JSON_LOG, Entry
from barnabas.launch.dev.members import Members
from barnabas.launch.dev.processes import Process, Processes, Run, Show, pause
from barnabas.launch.dev.python import put_on_path
from barnabas.launch.dev.sources import sources_of, stamps
from barnabas.launch.dev.tasks import restart_failed
from barnabas.operations.apply.application import OWN_LABELS, Application, read_application
from barnabas.operations.apply.execution import AFTER_A_FAILURE, Applier, explained
from barnabas.operations.apply.rights import least_rights
from barnabas.operations.apply.variables import read_dotenv
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.server.config.dynamic import key_of
from barnabas.shielding import shield
from barnabas.wording import counted

HOST: Final = "localhost"
_ADDRESSES: Final = {
    "registry": "BARNABAS_SCHEMA_REGISTRY",
    "gateway": "BARNABAS_GATEWAY_URL",
    "connect": "BARNABAS_CONNECT_URL",
}
_WORKER: Final = "BARNABAS_CONSOLE_CONNECT"
_OF_OTHER_CLUSTERS: Final = (
    *(CLIENT_CONFIG, COMMAND_CONFIG, "BARNABAS_APPLY", _WORKER, *_ADDRESSES.values()),
)
"""Variables that the user may have set for another cluster. The programs must not reach that one."""
_ORIGINS: Final = "BARNABAS_GATEWAY_ORIGINS"
_CLASSES: Final = ("connector.class", ".type", ".converter")
"""The endings of the settings that may name a class in the user's own code."""
_NODE_OPTIONS: Final = ("--log-level=warning", "--override=group.initial.rebalance.delay.ms=1000")
"""A group's first member waits 1 s, and not 3. Without any delay, kafka-python assigns partitions
before it knows its topics, and may then get none at all.
"""
_AUDIT: Final = "barnabas.audit"
_MAX_DOTENV_BYTES: Final = 100_000
"""A program's variables are passed on as one, which Linux limits to 128 KiB."""
_WAIT_S: Final = 60
_ENDING_MS: Final = 30_000
"""How long after a save a failure may still be the one that the save has mended."""


class Options(NamedTuple):
    """`ports` has the node's port, and that of each service that is installed."""

    file: str
    data: Path
    ports: Mapping[str, int]
    accepts_risks: bool
    secure: bool
    fresh: bool
    resets_streams: bool


def read_file(path: str, *, secure: bool) -> Application:
    """Read a file for one node, which has logins only if it is `secure`. Raises `Failure`.

    The same file may describe a production cluster, so what needs more nodes or logins is left out.
    So is a connector that has a mistake. `spec.warnings` says both.
    """
    application = read_application(path, key_of, logins=secure, keep_going="connectors")
    if secure and application.name is None:
        hint = "Add a line such as `name: shop`."
        raise Failure(f"--secure makes logins from a name, which {path} lacks.", Exit.USAGE, hint)
    spec = application.spec
    for name in filter(spec.left_out.__contains__, ("users", "acls")):
        spec.warnings.append(f"`{name}` is left out, because this node has no logins.")
    spec.fit_one_node()
    for each in list(application.connectors) if secure else ():
        try:
            least_rights(spec, application._replace(connectors=[each], needs={}, webhooks=[]))
        except Failure as error:
            application.mistakes[each.config["name"]] = error
            application.connectors.remove(each)
    for name, mistake in application.mistakes.items():
        spec.warnings.append(f"error: {mistake}\n{_has_failed(name, path)}")
    return application


def _has_failed(connector: str, path: str) -> str:
    return f"{connector} has failed. Save {path} to start it again."


class Session:
    """One run of `barnabas dev`. The constructor reads the file, and raises `Failure`."""

    def __init__(self, options: Options, show: Show) -> None:
        self._options, self._show = options, show
        self._folder = Path.cwd()
        self._files = [Path(options.file).resolve(), Path(".env").resolve()]
        self._stamp = stamps(self._files)
        self._urls = {name: f"http://{HOST}:{port}" for name, port in options.ports.items()}
        # The file may refer to our variables. It is read again once the node's port is certain.
        self._prepare_environment()
        self.application = read_file(options.file, secure=options.secure)
        self._dotenv: dict[str, str] = {}
        self._access = Access(options.data, secure=options.secure)
        self._members = Members(self._say)
        self._processes, self._port = Processes(show, self._from_worker, self._on_end), 0
        self._is_up, self._one_has_ended = asyncio.Event(), asyncio.Event()
        self._cluster: Cluster | None = None
        self._failed_connectors: set[str] = set()
        self._refusals: set[str] = set()
        self._before_save: set[Process] = set()
        """The processes that began before the file's last save."""
        self._saved_ms = 0
        self._refused_runs: dict[str, Run] = {}
        """For each Streams application, the last run that needed a reset. It gets only one."""

    async def run(self, stop: asyncio.Event) -> None:
        """Run until `stop` is set. Raises `Failure` if the start fails, or the node ends."""
        data.prepare(self._options.data, fresh=self._options.fresh)
        if self._options.fresh and os.path.isdir("barnabas-streams"):
            self._say("barnabas-streams/ stays, because it may hold state of another cluster.")
        if note := put_on_path(each.command for each in self.application.programs.values()):
            self._say(note)
        arguments = self._access.node_arguments(self._options.ports["node"])
        node_run = Run(["start", *arguments, JSON_LOG, *_NODE_OPTIONS], log=("stdout", "stderr"))
        node = await Processes(self._show, self._from_node).start("node", node_run)
        client = AsyncExitStack()
        work, stopped = asyncio.create_task(self._work(client)), asyncio.create_task(stop.wait())
        try:
            await asyncio.wait([work, stopped, node.ended], return_when=asyncio.FIRST_COMPLETED)
            if node.ended.done():
                raise Failure("The node has ended.", Exit.CANNOT_START, "Its lines above say why.")
            if work.done():
                work.result()
            self._say("Stopping. The data stays for the next run.")
        finally:
            with suppress(NotImplementedError):  # Windows kills programs at once anyway.
                asyncio.get_running_loop().add_signal_handler(signal.SIGINT, self._hurry)
            await cancel_all([work, stopped])
            started = self._processes.started
            await self._processes.stop([name for name in started if name not in OWN_LABELS])
            if self._cluster and not node.ended.done():  # The next run would wait for its members.
                await self._members.check(self._cluster)
            await client.aclose()
            await self._processes.stop(started.keys() & {"connect"})
            await self._processes.stop(started)
            await node.stop()
            self._access.connectors_file.unlink(missing_ok=True)  # It has their secrets.

    def _hurry(self) -> None:
        """A second Ctrl-C kills the programs. A third one ends this process without waiting."""
        asyncio.get_running_loop().remove_signal_handler(signal.SIGINT)
        for name, process in self._processes.started.items():
            if name not in OWN_LABELS:
                process.request_stop(again=True)

    def _prepare_environment(self) -> None:
        for name in _OF_OTHER_CLUSTERS:
            os.environ.pop(name, None)
        os.environ |= {_ADDRESSES[n]: url for n, url in self._urls.items() if n in _ADDRESSES}
        os.environ[BOOTSTRAP_VARIABLE] = f"{HOST}:{self._options.ports['node']}"
        os.environ["PYTHONUNBUFFERED"] = "1"
        os.environ[STREAMS_STATE] = str(self._options.data / data.STATE)

    def _from_node(self, label: str, entry: Entry) -> None:
        """Act on the node's events, and show the lines that `_connect` has not caused."""
        fields, advice = entry.fields, None
        match entry.event:
            case "started":
                self._port = int(fields["address"].rpartition(":")[2])
                self._is_up.set()
            case "member":
                self._members.has_joined(fields["member"], fields["port"])
            case "denied":
                advice = advice_for(self.application, fields)
            case "plaintext":
                advice = f"A client has no login. Leave its address out, or read {CLIENT_CONFIG}."
            case "log_level" if fields["target"] == _AUDIT:
                return
        if advice and advice not in self._refusals:
            self._refusals.add(advice)
            self._say(advice)
        if fields.get("logger") != _AUDIT or fields["level"] not in ("DEBUG", "INFO"):
            for line in entry.lines:
                self._show(label, line)

    def _from_worker(self, label: str, entry: Entry) -> None:
        for line in entry.lines:
            self._show(label, line)
        if entry.event == "failed" and (name := entry.fields.get("connector")):
            self._failed_connectors.add(name)
            self._say(_has_failed(name, self._options.file))

    def _on_end(self, process: Process) -> None:
        self._members.program_has_ended(process.stopping_ms or monotonic_ms())
        self._one_has_ended.set()
        if process is self._processes.started.get("connect"):
            self._failed_connectors.clear()

    def _say(self, text: str) -> None:
        for line in text.split("\n"):
            self._show("dev", printable(line))

    async def _work(self, client: AsyncExitStack) -> None:
        await self._is_up.wait()
        os.environ[BOOTSTRAP_VARIABLE] = address = f"{HOST}:{self._port}"
        self._access.node_is_at(address, self._urls.get("registry"), self._urls.get("connect"))
        cluster = self._cluster = await self._connect(client)
        self.application = read_file(self._options.file, secure=self._options.secure)
        self._read_dotenv()
        services = {name: run for name, run in self._services().items() if name != "connect"}
        await self._processes.match(services)
        await self._apply(cluster, self.application, is_start=True)
        for name in services:
            await _until_listening(self._options.ports[name], self._processes.started[name])
        self._say(f"The node is at {address}. Ctrl-C stops everything.")
        if self._options.secure:
            # Both variables are set, because the other one may still name a production cluster.
            lines = (
                set_variable(name, self._access.admin_file) for name in self._access.variables()
            )
            self._say("\n  ".join(["To be its admin in another terminal:", *lines]))
            if not os.environ.get(CONSOLE_LOGIN):
                self._say("Log in to the console as admin, with the password in that file.")
        self._say_unwatched()
        while True:
            wanted = self._services() | self._programs()
            await self._processes.match(wanted)
            await self._until_changed(cluster, wanted)
            await self._members.check(cluster)
            await self._report_streams()
            if self._stamp != (stamp := stamps(self._files)):
                self._stamp = stamp
                await self._reload(cluster)
                await self._restart_connectors()
                started = self._processes.started
                self._before_save, self._saved_ms = set(started.values()), monotonic_ms()
                if self._failed_connectors and "connect" in started:
                    started["connect"].request_stop()
                self._failed_connectors.clear()
            elif wanted != self._services() | self._programs():
                await self._restart_connectors()
            await self._retry_failed()

    async def _retry_failed(self) -> None:
        """Give each process that began before the last save one more run, if it has failed.

        The cause may have been outside of its sources, such as a missing library or right. The save
        that mends this may come while the process is still ending, so a failure soon after counts too.
        """
        if monotonic_ms() - self._saved_ms > _ENDING_MS:
            self._before_save.clear()
        for name, each in list(self._processes.started.items()):
            has_failed = each.has_failed or each.reported
            if each in self._before_save and has_failed and not each.is_stopping:
                if each.has_failed:
                    await shield(each.ended)
                self._say(f"Starting {name} again, because it began before the last save.")
                await self._processes.stop([name])

    async def _connect(self, stack: AsyncExitStack) -> Cluster:
        """Open a connection, which `stack` closes. Have the node log members and refusals."""
        ports = open_ports(asyncio.get_running_loop())
        stack.callback(ports.close)
        addresses, config, _ = admin_settings(self._access.admin, {"client_id": "barnabas-dev"})
        cluster = await stack.enter_async_context(Cluster(ports, addresses, config))
        logger = ConfigResource(ResourceType.BROKER_LOGGER, "1")
        change = ConfigChange(_AUDIT, AlterOp.SET, "DEBUG")
        await Admin.over(cluster).incremental_alter_configs({logger: [change]})
        return cluster

    async def _until_changed(self, cluster: Cluster, running: Mapping[str, Run]) -> None:
        """Wait until a file differs, or a process ends or fails. The timeout finds new folders."""
        paths = [*self._files, *(path for run in running.values() for path in run.sources)]
        events = watchfiles.awatch(
            *{path.parent for path in paths},
            recursive=False,
            debounce=300,
            rust_timeout=2000,
            yield_on_timeout=True,
            stop_event=self._one_has_ended,
        )
        try:
            async with aclosing(events):
                async for _ in events:
                    is_same = running == self._services() | self._programs()
                    has_failed = any(map(Process.new_failures, self._processes.started.values()))
                    if has_failed or not is_same or self._stamp != stamps(self._files):
                        break
                    await self._members.check(cluster)
        except OSError, RuntimeError:
            # A folder is gone, or the system has no watches left. The caller's loop polls instead.
            await pause(300)
        self._one_has_ended.clear()

    async def _reload(self, cluster: Cluster) -> None:
        self._read_dotenv()
        try:
            application = read_file(self._options.file, secure=self._options.secure)
            await self._apply(cluster, application)
        except Failure as error:
            self._say(f"error: {error}\nEverything goes on as before, until you save a fix.")
        else:
            old, self.application = self.application, application
            self._refusals.clear()
            self._say_unwatched()
            if self._options.secure and _registrants(old) != _registrants(application):
                await self._restart_registry()

    async def _restart_registry(self) -> None:
        """It remembers for a while who may register, and a program may start again at once."""
        if old := self._processes.started.get("registry"):
            await self._processes.stop(["registry"])
            new = await self._processes.start("registry", old.run)
            await _until_listening(self._options.ports["registry"], new)

    def _read_dotenv(self) -> None:
        try:
            if len(json.dumps(found := read_dotenv("."))) > _MAX_DOTENV_BYTES:
                raise Failure(".env is too large to be passed to a process.")
        except Failure as error:  # The file may be meant for another tool.
            self._say(f"warning: {error} The file is left out until you save a fix.")
        else:
            ours = {*os.environ, *_OF_OTHER_CLUSTERS}
            self._dotenv = {name: value for name, value in found.items() if name not in ours}

    async def _apply(
        self, cluster: Cluster, application: Application, *, is_start: bool = False
    ) -> None:
        self._access.grant(spec := application.spec, application)
        applier = Applier(cluster, spec, is_alone=True)
        plan = await applier.prepare(lambda _: None)
        if plan.risks and not self._options.accepts_risks:
            hint = "To confirm that, run `barnabas dev --yes`."
            raise Failure(" ".join(plan.risks), Exit.USAGE, hint)
        await applier.execute(plan)
        with explained(spec, AFTER_A_FAILURE):
            await self._access.hand_out(cluster, application)
        lines = plan.lines
        if is_start and plan.new_acls:  # There are dozens, which would hide the addresses.
            lines = [each for each in lines if not each.startswith(("+ acl ", "+ user "))]
            lines.append(
                f"+ {counted(len(plan.new_acls), 'ACL')}. `barnabas acls list` shows them."
            )
        for line in dict.fromkeys((*spec.warnings, *lines, *plan.notes, *plan.risks)):
            self._say(line)

    async def _restart_connectors(self) -> None:
        """Restart the failed tasks. A connector that was not valid stays, for a new worker."""
        worker, port = self._processes.started.get("connect"), self._options.ports.get("connect")
        if not worker or not port or worker.run != self._services().get("connect"):
            return
        for name in sorted(self._failed_connectors):
            self._failed_connectors.remove(name)  # It may fail again before the worker responds.
            if await restart_failed(HOST, port, name, self._access.connect_login):
                self._say(f"Restarting {name}.")
            else:
                self._failed_connectors.add(name)

    async def _report_streams(self) -> None:
        """Name each Streams application that has failed. If it needs a reset, do that or say how."""
        for name, process in list(self._processes.started.items()):
            doomed = []
            for each, error, needs_reset in process.new_failures():
                process.reported.add(each)
                reason = error.partition("\n")[0]
                self._say(f"The Streams application {each} of {name} has failed: {reason}")
                if needs_reset and not self._options.resets_streams:
                    self._say(
                        f"`barnabas dev --reset-streams` resets {name} whenever it needs that."
                    )
                elif needs_reset and self._refused_runs.get(each) != process.run:
                    self._refused_runs[each] = process.run
                    doomed.append(each)
            if doomed:
                await self._processes.stop([name])
            for each in doomed:
                run = Run(["streams", "reset", "--execute", "--", each], self._access.variables())
                await (await Processes(self._show).start("reset", run)).ended

    def _services(self) -> dict[str, Run]:
        """The console, the registry, the gateway and the Connect worker, as far as they are to run."""
        ports, connectors = self._options.ports, self.application.connectors
        logins = ["--cluster-logins"] * self._options.secure
        commands = {
            "registry": ["registry", "start", *logins],
            "gateway": ["gateway", "--local-readers", *logins],
            "console": ["console", *([] if os.environ.get(CONSOLE_LOGIN) else logins)],
        }
        variables = {STREAMS_FOLDER: str(self._options.data / data.URLS)}
        variables |= self._access.variables() if self._options.secure else {}
        runs = {
            name: Run([*command, f"--port={ports[name]}"], variables)
            for name, command in commands.items()
            if name in ports
        }
        if "console" in runs and connectors and (url := self._urls.get("connect")):
            if login := self._access.connect_login:
                url = url.replace("://", f"://{login}@")
            own = variables | {_WORKER: url}
            runs["console"] = runs["console"]._replace(variables=own)
        if "gateway" in runs and (origins := self._dotenv.get(_ORIGINS)):
            runs["gateway"] = runs["gateway"]._replace(variables=variables | {_ORIGINS: origins})
        # A secured gateway finds its webhooks, with their logins, in the cluster.
        if "gateway" in runs and not logins and (webhooks := self.application.webhooks):
            command = [*runs["gateway"].command, f"--webhooks={self._options.file}"]
            runs["gateway"] = runs["gateway"]._replace(command=command, settings=webhooks)
        return runs | {"connect": self._worker()} if connectors else runs

    def _worker(self) -> Run:
        """The Connect worker. A class such as `sinks.Webhook` is loaded from the user's sinks.py."""
        configs = [each.config for each in self.application.connectors]
        classes = [v for each in configs for key, v in each.items() if key.endswith(_CLASSES)]
        modules = {each.partition(".")[0] for each in classes if "." in each}
        files = sorted(filter(os.path.isfile, (f"{each}.py" for each in modules)))
        variables = self._dotenv | self._access.variables()
        command = [
            *("connect", "run", str(self._access.connectors_file), "--keep-going", JSON_LOG),
            f"--set=plugin.path={','.join(files)}",
            f"--set=offset.storage.file.filename={self._options.data / data.OFFSETS}",
            f"--set=listeners={self._urls['connect']}" if "connect" in self._urls else "--no-rest",
            *[f"--set=rest.auth.file={self._access.connect_auth_file}"] * self._options.secure,
        ]
        sources = sources_of(self._folder, " ".join(files))
        return Run(command, variables, sources, (configs, self.application.name), log=("stderr",))

    def _programs(self) -> dict[str, Run]:
        runs = {}
        for name, (command, own, watch) in self.application.programs.items():
            variables = self._dotenv | self._access.variables(name)
            variables[STREAMS_FOLDER] = str(self._options.data / data.URLS / name)
            sources, needs = sources_of(self._folder, command, watch), self.application.needs[name]
            runs[name] = Run(command, variables | own, sources, streams=needs.streams)
        return runs

    def _say_unwatched(self) -> None:
        for name, run in self._programs().items():
            if not run.sources and not str(run.command).startswith("barnabas "):
                self._say(f"No source of {name} was found. To restart it on a save, add `watch`.")


def _registrants(application: Application) -> set[str]:
    return {name for name, needs in application.needs.items() if needs.registers_schemas}


async def _until_listening(port: int, process: Process) -> None:
    """Wait until a service accepts connections, has ended, or has had a minute."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            while not process.ended.done():
                with suppress(OSError):
                    _, writer = await asyncio.open_connection(HOST, port)
                    writer.close()
                    return
                await pause(100)
