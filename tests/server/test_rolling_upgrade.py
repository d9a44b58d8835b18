"""A cluster of the last release is upgraded node by node, under load."""

from pathlib import Path

import pytest

from barnabas.server.metadata.features import MV_LATEST
from barnabas.server.metadata.releases import levels_at, release_name
from barnabas.sync import Admin
from tests.backup.support import config
from tests.interop.kafka import CLUSTER_ID, run
from tests.support.clusters import Load, Member, Upgradable, barnabas, partitions_of
from tests.support.releases import LAST_RELEASE, source_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop


def levels_of(member: Member) -> dict[str, int]:
    with Admin(bootstrap_servers=member.address) as admin:
        found = admin.describe_features(node=member.node_id).features
    return {name: each.level for name, each in found.items() if each.level}


def test_no_record_is_lost_and_levels_stay_until_they_are_raised(tmp_path: Path) -> None:
    members = [Upgradable(tmp_path, node_id) for node_id in (1, 2, 3)]
    voters = ",".join(f"{each.node_id}@{each.controller_address}" for each in members)
    servers = ",".join(each.address for each in members)
    upgrade = ["cluster", "features", "upgrade", "--release-version", release_name(MV_LATEST)]

    def in_sync() -> bool:
        return [isr for *_, isr in partitions_of(servers, "orders")] == [[1, 2, 3]] * 3

    def min_isr() -> str:
        with Admin(bootstrap_servers=servers) as admin:
            return config(admin, "orders", "min.insync.replicas")

    try:
        for member in members:
            member.sources = source_of(LAST_RELEASE)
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
        formatted = levels_of(members[0])
        with Load(servers, "orders", 3) as load:
            for member in members:
                load.flows()
                assert min_isr() == "1"
                if formatted["metadata.version"] < MV_LATEST:
                    barnabas(*upgrade, "-b", servers, ok=False)
                assert member.stop() == 0
                member.sources = Upgradable.sources
                member.launch()
                member.wait_until_serving()
                eventually(in_sync)
                assert levels_of(member) == formatted
            # The last node registers as a controller a moment after it serves.
            eventually(lambda: barnabas(*upgrade, "-b", servers, ok=None).exit_code == 0)
            eventually(lambda: min_isr() == "2")
            latest = {name: level for name, level in levels_at(MV_LATEST).items() if level}
            eventually(lambda: all(levels_of(each).items() >= latest.items() for each in members))
            load.flows()
        load.check()
    finally:
        for member in members:
            member.kill()
    for member in members:
        assert "Traceback" not in member.log_text()
