"""What every test shares: the seed, the run's temporary folder, ports and servers."""

import gc
import os
import signal
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from hypothesis import Phase, settings
from hypothesis.internal.conjecture import providers

from tests.support import ports
from tests.support.cleanup import run_folder
from tests.support.named_rules import name_rules, rules_shown
from tests.support.paths import REPOSITORY
from tests.support.seed import SEED

if TYPE_CHECKING:
    from tests.support.served import ApacheKafka, Served


pytest_plugins = [
    "tests.support.ledger",
    "tests.support.process_state",
    "tests.support.sets",
    "tests.support.timings",
    "tests.interop.recording",
    "tests.interop.fixtures",
    "tests.interop.connectors.fixtures",
    "tests.interop.zookeeper.fixtures",
]

# Hypothesis would mix in the literals of all imported sources, so that its examples would change
# with unrelated edits and with the tests that ran before. It has no setting for this.
providers._get_local_constants = providers.Constants
# Deadlines measure the machine, not the code. With CI=true, Hypothesis would ignore our seed.
settings.register_profile(
    "barnabas", deadline=None, print_blob=True, max_examples=50, database=None, derandomize=False
)
settings.register_profile(
    "unshrunk", settings.get_profile("barnabas"), phases=(Phase.explicit, Phase.generate)
)
settings.load_profile("barnabas")

# A store's library that finds no keys asks the cloud's metadata address. No test leaves this machine.
os.environ.update(
    AWS_EC2_METADATA_DISABLED="true",
    AWS_METADATA_ENDPOINT="http://127.0.0.1:9",
    AZURE_MSI_ENDPOINT="http://127.0.0.1:9",
    GCE_METADATA_HOST="127.0.0.1:9",
    GCE_METADATA_IP="127.0.0.1:9",
)
# A developer's shell may name a real cluster.
os.environ.pop("BARNABAS_CLIENT_CONFIG", None)

#: Files with a test that takes minutes. At the end of a run, it would leave the other workers idle.
LONGEST = (
    "tests/backup/test_drill.py",
    "tests/console/test_browser.py",
    "tests/examples/test_use_cases.py",
    "tests/host/systems/test_on_arm.py",
    "tests/host/systems/test_under_wine.py",
    "tests/project/test_readme.py",
    "tests/project/test_wheel.py",
    "tests/server/crashes/test_every_call.py",
    "tests/server/handlers/test_differential.py",
    "tests/server/metadata_store/zookeeper/test_faults.py",
    "tests/server/replicas/test_faults.py",
    "tests/server/storage/test_swap.py",
)

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # A shell that starts a run in the background has it ignored, and so would the programs that
    # tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Two more than there are processors: many tests wait."""
    return 2 + (os.cpu_count() or 1)


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Seed pytest-randomly and Hypothesis before they seed themselves, and make the run's folder."""
    if getattr(config.option, "randomly_seed", None) == "default":
        config.option.randomly_seed = SEED
    if config.option.hypothesis_seed is None:
        config.option.hypothesis_seed = str(SEED)
    if config.option.timeout is None:
        # Not in pyproject.toml, which also applies to the tutorial's test, without this plugin.
        config.option.timeout = 300  # what hangs, not what is slow: machines differ by four times
    if not hasattr(config, "workerinput"):
        stack = ExitStack()
        config.add_cleanup(stack.close)
        folder = stack.enter_context(run_folder())
        config.option.basetemp = config.option.basetemp or str(folder / "pytest")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """What is collected stays until the end, so the garbage collector need not look at it."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The longest files begin first, and the users of `apache_kafka` last. The rest stays shuffled.

    Otherwise every worker would start a Kafka early, and an idle one takes processor time too.
    """

    from tests.support.sets import runs_on_kafka  # a plugin, which pytest must import first

    def rank(item: pytest.Item) -> tuple[bool, bool]:
        return not item.nodeid.startswith(LONGEST), runs_on_kafka(item)

    items.sort(key=rank)


_COLLECTED_S = pytest.StashKey[float]()
_SMALL_HEAP = 300_000
"""With more objects than this outside the frozen heap, a collection waits until it is due."""


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(
    item: pytest.Item, nextitem: pytest.Item | None
) -> Generator[None, object, object]:
    """Freeze the heap again after each file, because a simulated world unfreezes it.

    A collection of the whole heap stops every node in this process for a second or more. But only
    such a collection frees ended worlds, so there is one from time to time: between two files, or
    between a release test's many seeds.
    """
    try:
        return (yield)
    finally:
        cpu_s, stash = time.process_time(), item.config.stash
        is_due = cpu_s > stash.get(_COLLECTED_S, 0) + 60
        may_pause = is_due and item.get_closest_marker("release")
        if nextitem is not None and (nextitem.path != item.path or may_pause):
            if is_due:
                stash[_COLLECTED_S] = cpu_s
                gc.unfreeze()
            # `gc.get_freeze_count` would walk the whole frozen heap, after every file.
            if is_due or len(gc.get_objects()) < _SMALL_HEAP:
                gc.collect()
            gc.freeze()


def pytest_report_header() -> str:
    """Print the seed at the top of every run."""
    return f"seed: {SEED} (BARNABAS_SEED={SEED} repeats this run)"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A test that shows rules of Kafka's names them in its report, and where it fails."""
    report = yield
    if isinstance(item, pytest.Function):
        name_rules(report, rules_shown(item.path, item.originalname, REPOSITORY))
    return report


@pytest.fixture(scope="session")
def seed() -> int:
    """The run's seed: tests that draw derive their own generators from it."""
    return SEED


@pytest.fixture
def free_port() -> int:
    """A TCP port of the loopback interface that no other test gets."""
    return ports.free_port()


@pytest.fixture(scope="session")
def apache_kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApacheKafka]:
    """One real Kafka for all tests of our client that this process runs."""
    from tests.support.served import kafka_alone

    kafka = kafka_alone(tmp_path_factory.mktemp("apache-kafka"))
    with kafka:
        yield kafka


@pytest.fixture(
    scope="module", params=["barnabas", pytest.param("kafka", marks=pytest.mark.interop)]
)
def served(request: pytest.FixtureRequest) -> Iterator[Served]:
    """What our client talks to: the test broker, and with `make interop` a real Apache Kafka."""
    if request.param == "kafka":
        yield request.getfixturevalue("apache_kafka")
        return
    from barnabas.testing import Broker
    from tests.support.served import FAST

    with Broker(FAST) as broker:
        yield broker
