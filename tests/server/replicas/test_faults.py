"""Three processes under kill -9, SIGSTOP and cut links, with three clients and the history checker."""

import random
import subprocess
import sys

import pytest

from tests.interop import outside
from tests.interop.replication import network
from tests.interop.replication.faults import FAULTS, NETWORK_FAULTS
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.interop

OURS = ["barnabas"] * 3
MIXED = (["barnabas", "kafka", "barnabas"], ["kafka", "barnabas", "kafka"])
RUN_SECONDS = 3_000


def survive(directory, nodes, faults, seed):
    """Where the system allows no network namespaces, a frozen node stands in for a cut link."""
    # Nothing can be fetched from inside the namespaces.
    outside.JAVA_CLASSES.need()
    outside.JAVA_LOAD.need()
    isolated = network.ISOLATED if network.available() else ()
    if not isolated:
        print("no network namespaces here: no link is cut")
        faults = ["freeze" if fault in NETWORK_FAULTS else fault for fault in faults]
    command = [*isolated, sys.executable, "-m", "tests.interop.replication.faults", str(directory)]
    command += ["--seed", str(seed), "--nodes", *nodes, "--faults", *faults]
    with subprocess.Popen(
        command, cwd=REPOSITORY, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as running:
        try:
            said = running.communicate()[0]
        finally:
            running.terminate()
    print(said)
    assert running.returncode == 0
    assert "nothing lost, doubled or reordered" in said


@pytest.mark.release
@pytest.mark.usefixtures("java")
@pytest.mark.timeout(900)
def test_nothing_is_lost_doubled_or_reordered(tmp_path, seed):
    survive(tmp_path, OURS, ["kill", "freeze", "isolate", "kill-all"], seed)


@pytest.mark.release
@pytest.mark.usefixtures("java")
@pytest.mark.timeout(RUN_SECONDS)
@pytest.mark.parametrize("nodes", [OURS, *MIXED], ids=["ours", "one-kafka", "two-kafkas"])
def test_the_cluster_survives_every_fault(tmp_path, nodes, seed):
    faults = list(FAULTS)
    random.Random(seed).shuffle(faults)
    survive(tmp_path, nodes, faults, seed)
