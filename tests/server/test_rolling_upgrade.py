"""A cluster of a release is upgraded node by node, under load."""

from pathlib import Path

import pytest

from barnabas.server.metadata.features import MV_LATEST
from barnabas.server.metadata.releases import levels_at, release_name
from barnabas.sync import Admin
from tests.interop.kafka import CLUSTER_ID, run
from tests.support.clusters import Load, Member, barnabas, partitions_of
from tests.support.releases import source_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

LEVELS = {
    "8d03ec8f": 33,
    "3c7131c4": 33,
    "73137bb9": 33,
    "f1f78856": 33,
    "c7c208be": 33,
    "7db2bed1": 33,
    "de954c2d": 30,
}
"""The releases, newest first, and the `metadata.version` with which each formats.

86d7f97 ran only single nodes. tests/stored opens its directory.
"""
LAST_RELEASE = next(iter(LEVELS))


class Upgradable(Member):
    """A node that runs the sources in `sources`, or this checkout's if that is None."""

    sources: Path | None = None

    def command(self) -> list[str]:
        prefix = [] if self.sources is None else ["env", f"PYTHONPATH={self.sources}"]
        return [*prefix, *super().command()]


@pytest.fixture(
    params=[
        pytest.param(each, marks=() if each == LAST_RELEASE else pytest.mark.release)
        for each in LEVELS
    ]
)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def released(release: str) -> Path:
    return source_of(release)


def has_levels(member: Member, metadata_version: int) -> bool:
    with Admin(bootstrap_servers=member.address) as admin:
        found = admin.describe_features(node=member.node_id).features
    return all(found[name].level == level for name, level in levels_at(metadata_version).items())


def test_no_record_is_lost_and_levels_stay_until_every_node_is_upgraded(
    tmp_path: Path, release: str, released: Path
) -> None:
    members = [Upgradable(tmp_path, node_id) for node_id in (1, 2, 3)]
    voters = ",".join(f"{each.node_id}@{each.controller_address}" for each in members)
    servers = ",".join(each.address for each in members)
    upgrade = ["cluster", "features", "upgrade", "--release-version", release_name(MV_LATEST)]

    def in_sync() -> bool:
        return [isr for *_, isr in partitions_of(servers, "orders")] == [[1, 2, 3]] * 3

    try:
        for member in members:
            member.sources = released
            member.configure({"controller.quorum.voters": voters})
            formatting = ["format" if word == "start" else word for word in member.command()]
            run([*formatting, "--cluster-id", CLUSTER_ID])
            member.launch()
        for member in members:
            member.wait_until_serving()
        barnabas(
            "topics", "create", "orders", "--partitions", 3, "--replication-factor", 3, "-b", servers
        )  # fmt: skip
        eventually(in_sync)
        with Load(servers, "orders", 3) as load:
            for member in members:
                load.flows()
                if LEVELS[release] < MV_LATEST:
                    barnabas(*upgrade, "-b", servers, ok=False)
                assert member.stop() == 0
                member.sources = None
                member.launch()
                member.wait_until_serving()
                eventually(in_sync)
                assert has_levels(member, LEVELS[release])
            # The last node registers as a controller a moment after it serves.
            eventually(lambda: barnabas(*upgrade, "-b", servers, ok=None).exit_code == 0)
            eventually(lambda: all(has_levels(each, MV_LATEST) for each in members))
            load.flows()
        load.check()
    finally:
        for member in members:
            member.kill()
    for member in members:
        assert "Traceback" not in member.log_text()


@pytest.mark.release
@pytest.mark.parametrize("release", ["f1f78856"])
def test_extra_brokers_and_release_0_3_never_run_together(tmp_path: Path, released: Path) -> None:
    voter = Upgradable(tmp_path, 1)
    first, extra = (Upgradable(tmp_path, node_id, "broker") for node_id in (2, 3))
    settings = {"controller.quorum.voters": f"1@{voter.controller_address}"}

    def start(member: Upgradable, sources: Path | None = None) -> None:
        member.sources = sources
        member.launch()
        member.wait_until_serving()

    try:
        for member, node in ((voter, {}), (first, {}), (extra, {"barnabas.first.broker.id": "2"})):
            member.configure(settings | node)
            member.format()
        start(voter, released)
        start(first)
        for command in (["cluster", "describe"], ["doctor"]):
            shown = barnabas(*command, "-b", voter.address, ok=None).stdout
            assert "up to 0.3 on node 1; 0." in shown
        assert "node 1 has not" in extra.refusal()
        voter.stop()
        start(voter)
        start(extra)
        extra.stop()
        for member in (first, voter):
            member.stop()
            member.sources = released
            assert "does not support" in member.refusal()
        start(voter)
        barnabas("cluster", "decommission", 2, "--keep-brokers", 1, "-b", voter.address)
        voter.stop()
        start(voter, released)
    finally:
        for member in (voter, first, extra):
            member.kill()
