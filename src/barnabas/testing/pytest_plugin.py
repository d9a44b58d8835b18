"""Pytest fixtures that provide brokers, a Connect worker and a schema registry. They need no import."""

# pytest reads the fixtures' signatures, so the classes that are imported late are in quotes.
# ruff: noqa: UP037

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Literal
from uuid import uuid4

import pytest

if TYPE_CHECKING:
    from barnabas.registry.server import RegistryThread
    from barnabas.testing.broker import Broker
    from barnabas.testing.cluster import Cluster
    from barnabas.testing.connect_worker import ConnectWorker


class _AsWritten:
    """Keeps pytest from rewriting the asserts of Barnabas, as it does for every plugin's package.

    Rewriting about 400 modules would add 3 s to the first run in each new environment.
    """

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: object = None
    ) -> ModuleSpec | None:
        """Find Barnabas's modules before pytest's finder does. Return None for any other module."""
        del target
        return PathFinder.find_spec(name, path) if name.startswith("barnabas.") else None


sys.meta_path.insert(0, _AsWritten)
#: The clean-up stack of each running test. This is not in pytest's stash because pytest 6, which
#: has none, also loads this plugin.
_CLEANUP: dict[object, ExitStack] = {}


def pytest_plugin_registered(plugin: object, manager: pytest.PytestPluginManager) -> None:
    """Let fixtures of plugins that were loaded earlier override ours of the same name.

    Pytest uses the fixture that was registered last, so this registers theirs a second time.
    """
    if plugin is not sys.modules.get(__name__):
        return
    ours = _fixtures(plugin)
    theirs: dict[str, object] = {}
    for _, other in manager.list_name_plugin():
        if other is not plugin and not str(getattr(other, "__file__", "")).endswith("conftest.py"):
            theirs |= {name: each for name, each in _fixtures(other).items() if name in ours}
    if theirs:
        vars(again := ModuleType("barnabas_overrides")).update(theirs)
        manager.register(again)


def _fixtures(plugin: object) -> dict[str, object]:
    """Return a plugin module's fixtures by name.

    Before pytest 8.4 a fixture is a plain function with a marker attribute.
    """
    found: dict[str, object] = {}
    for name, each in vars(plugin).items() if isinstance(plugin, ModuleType) else ():
        if type(each) is type(kafka):
            marker = getattr(each, "_pytestfixturefunction", each)
            if hasattr(marker, "name"):
                found[marker.name or name] = each
    return found


@pytest.fixture(scope="session")
def kafka_config() -> Mapping[str, object]:
    """Broker configs for `kafka`, `fresh_kafka` and `kafka_cluster`. Override it to set some.

    Example:
        @pytest.fixture(scope="session")
        def kafka_config():
            return {"num.partitions": 3}
    """
    return {}


@pytest.fixture(scope="session")
def kafka_clock() -> Literal["machine", "virtual"]:
    """The clock of `kafka` and `fresh_kafka`. Override it to enable `Broker.advance`.

    Barnabas clients that a test starts use the same clock.

    Example:
        @pytest.fixture(scope="session")
        def kafka_clock():
            return "virtual"
    """
    return "machine"


@pytest.fixture(scope="session")
def kafka(
    kafka_config: Mapping[str, object], kafka_clock: Literal["machine", "virtual"]
) -> "Iterator[Broker]":
    """One `Broker` shared by all tests, set up by `kafka_config` and `kafka_clock`.

    Example:
        def test_orders(kafka):
            kafka.create_topic("orders")
    """
    from barnabas.testing.broker import Broker

    with Broker(kafka_config, clock=kafka_clock) as broker:
        yield broker


def _definitions(item: pytest.Item, name: str) -> Sequence[pytest.FixtureDef[object]]:
    info = getattr(item, "_fixtureinfo", None)  # pytest has no public API for this
    return info.name2fixturedefs.get(name, ()) if info else ()


@pytest.fixture(autouse=True)
def _no_faults_left(request: pytest.FixtureRequest) -> Iterator[None]:
    """Put the test on the clock of its `kafka` fixture, and clear injected faults after the test.

    A project may define its own `kafka` with function scope. Requesting it here would change the
    order of the project's fixtures, so `pytest_fixture_setup` handles that case.
    """
    found = _definitions(request.node, "kafka")
    built = found and found[-1].scope != "function"
    with ExitStack() as stack:
        _CLEANUP[request.node] = stack
        stack.callback(_CLEANUP.pop, request.node, None)
        if built and "kafka" in request.fixturenames:
            _watch(request.getfixturevalue("kafka"), stack)
        yield


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest
) -> Iterator[None]:
    """Attach the clock and the clean-up of faults to a function-scoped `kafka`, once it is built."""
    yield
    stack = _CLEANUP.get(request.node) if fixturedef.argname == "kafka" else None
    if stack is not None and fixturedef.cached_result:
        _watch(fixturedef.cached_result[0], stack)


def _watch(broker: object, stack: ExitStack) -> None:
    """If `broker` is a `Broker`, use its clock until `stack` closes, and then clear its faults."""
    module = sys.modules.get("barnabas.testing.broker")
    if module is not None and isinstance(broker, module.Broker):
        stack.callback(broker.faults.clear)
        stack.enter_context(broker.on_its_clock())


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail with an explanation if the project's `kafka_config` fixture cannot configure `kafka`."""
    configs, brokers = _definitions(item, "kafka_config"), _definitions(item, "kafka")
    if not (configs and brokers) or brokers[-1].func.__module__ != __name__:
        return
    if configs[-1].scope != "session" or "kafka" in configs[-1].argnames:
        pytest.fail(
            "Barnabas's fixture `kafka` takes the broker's settings from a fixture named "
            '`kafka_config`, which needs scope="session". If yours holds other settings, rename it.',
            pytrace=False,
        )


@pytest.fixture
def kafka_topic(kafka: "Broker", request: pytest.FixtureRequest) -> str:
    """The name of a new one-partition topic on `kafka`, prefixed with the test name (`request`).

    Example:
        def test_send(kafka, kafka_topic):
            with sync.Producer({"bootstrap.servers": kafka.bootstrap_servers}) as producer:
                producer.send(kafka_topic, b"hello")
    """
    allowed = "".join(c if c.isascii() and c.isalnum() else "-" for c in request.node.name)
    name = f"{allowed[:180]}-{uuid4().hex[:8]}"
    kafka.create_topic(name)
    return name


@pytest.fixture
def fresh_kafka(
    kafka_config: Mapping[str, object], kafka_clock: Literal["machine", "virtual"]
) -> "Iterator[Broker]":
    """A new, empty `Broker` for one test, set up by `kafka_config` and `kafka_clock`.

    Example:
        def test_crash(fresh_kafka):
            fresh_kafka.restart(clean=False)
    """
    from barnabas.testing.broker import Broker

    with Broker(kafka_config, clock=kafka_clock) as broker, broker.on_its_clock():
        yield broker


@pytest.fixture
def kafka_application_file(request: pytest.FixtureRequest) -> Path:
    """The file for `kafka_application`. Override it to name another.

    It is the nearest barnabas.yaml or barnabas.yml, from the folder of the test (`request`) upwards.

    Example:
        @pytest.fixture
        def kafka_application_file():
            return Path(__file__).parent / "deploy" / "shop.yaml"
    """
    from barnabas.operations.apply.variables import default_file

    for path in map(default_file, request.path.parents):
        if path.is_file():
            return path
    pytest.fail(
        f"kafka_application found no barnabas.yaml in {request.path.parent} or above it. Write "
        "one, or return its path from a fixture named kafka_application_file.",
        pytrace=False,
    )


@pytest.fixture
def kafka_application(
    kafka_application_file: Path,
    fresh_kafka: "Broker",
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> "Broker":
    """`fresh_kafka`, with the topics, queues and event stores of `kafka_application_file`.

    Each topic has one replica. Connectors, webhooks, programs and logins are left out, so their
    variables need not be set. For one test, `monkeypatch` makes clients and commands without an
    address reach this broker, and gives Streams a state folder from `tmp_path_factory`.

    Example:
        def test_orders(kafka_application):
            with sync.Producer() as producer:
                producer.send("orders", b"100")
    """
    from barnabas.host.net.announcements import STREAMS_STATE
    from barnabas.operations.exits import Failure
    from barnabas.testing.application import apply_file

    folder, address = tmp_path_factory.mktemp("barnabas"), fresh_kafka.bootstrap_servers
    (settings := folder / "client.properties").write_text(f"bootstrap.servers={address}\n", "utf-8")
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", str(settings))
    monkeypatch.setenv("BARNABAS_BOOTSTRAP", address)
    monkeypatch.delenv("BARNABAS_COMMAND_CONFIG", raising=False)  # It may name another cluster.
    monkeypatch.setenv(STREAMS_STATE, str(folder / "streams"))
    try:
        apply_file(str(kafka_application_file), address)
    except Failure as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    return fresh_kafka


@pytest.fixture
def kafka_cluster(kafka_config: Mapping[str, object]) -> "Iterator[Cluster]":
    """A three-node `Cluster` for one test, set up by `kafka_config`, on the machine's clock.

    Example:
        def test_failover(kafka_cluster):
            kafka_cluster.kill(kafka_cluster.controller)
    """
    from barnabas.testing.cluster import Cluster

    with Cluster(3, kafka_config) as cluster:
        yield cluster


@pytest.fixture
def connect_worker(fresh_kafka: "Broker") -> "Iterator[ConnectWorker]":
    """A `ConnectWorker` on `fresh_kafka` for one test. It starts without connectors.

    Example:
        def test_totals(fresh_kafka, connect_worker):
            fresh_kafka.create_topic("totals")
            connect_worker.add("sink.yaml")
            connect_worker.drain()
    """
    from barnabas.testing.connect_worker import ConnectWorker

    with ConnectWorker(fresh_kafka.bootstrap_servers) as worker:
        yield worker


@pytest.fixture
def schema_registry() -> "Iterator[RegistryThread]":
    """A new, empty schema registry for one test, at its `url`. It needs the extra `registry`.

    It keeps its schemas in memory, and needs no broker.

    Example:
        def test_orders(schema_registry):
            assert RegistryClient(schema_registry.url).subjects() == []
    """
    try:
        from barnabas.registry.server import RegistryThread
    except ImportError as error:
        from barnabas.extras import install_hint

        raise ImportError(
            f"The fixture schema_registry needs: {install_hint('registry')}"
        ) from error
    with RegistryThread() as registry:
        yield registry
