"""When a node counts as in sync, and when it may stop."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace as Stub

import pytest

from barnabas.cli import main
from barnabas.cli.node import health as health_command
from barnabas.operations.exits import Exit
from barnabas.placement.nodes import Nodes
from barnabas.server.monitoring import restart_checks
from barnabas.server.monitoring.health import Check, Stage
from barnabas.server.monitoring.roll_call import Roll
from tests.server.balancing import simulated
from tests.server.calm import Session, calm
from tests.server.monitoring.scraping import ON, ask
from tests.server.storage.replicated import create_replicated, in_cluster
from tests.sim.cluster_hosts import BROKER, CONTROLLER


def node(own: int, *, isr: tuple[int, ...], leader: int = 1, adding: tuple[int, ...] = ()) -> Stub:
    """One of three running brokers, in a cluster with one partition."""
    partition = Stub(replicas=(1, 2, 3), isr=isr, adding_replicas=adding, leader=leader)
    brokers = {
        each: Stub(id=each, epoch=7, fenced=False, in_controlled_shutdown=False)
        for each in (1, 2, 3)
    }
    image = Stub(
        topics=Stub(by_id={b"t": Stub(name="orders", partitions={0: partition})}),
        cluster=Stub(brokers=brokers, nodes=Nodes()),
        provenance=Stub(offset=9),
    )
    return Stub(
        config=Stub(node_id=own, first_broker_id=own, process_roles=("broker",)),
        metadata=Stub(image=image, leader_id=1, high_watermark=10, end_offset=10, state="follower"),
        stage=Stage.RUNNING,
        failed=None,
        manager=None,
        broker_epoch=7,
        log_directories=[Stub(offline=None)],
    )


def can_stop(asking, voters=(), silent=()):
    roll = Roll(set(voters), set(silent))
    return restart_checks.others_are_up(asking.metadata.image, asking.config.node_id, roll)


def failures(checks: list[Check]) -> list[str]:
    return [check.text for check in checks if not check.ok]


@pytest.mark.parametrize(
    ("adding", "isr", "safe"),
    [
        ((), (11, 12, 13), True),
        ((), (11, 12), False),
        ((1,), (1, 11, 12), False),
        ((2,), (11, 2, 12), False),
    ],
)
def test_a_stop_takes_all_brokers_of_the_node_and_copies_count_once_a_node(adding, isr, safe):
    image = node(1, isr=isr, adding=adding).metadata.image
    image.configs, nodes = (
        Stub(of=lambda *_: {"min.insync.replicas": "2"}),
        Nodes({11: 1, 12: 2, 13: 3}),
    )
    up = {"active": True, "fenced": False, "in_controlled_shutdown": False}
    image.cluster = Stub(nodes=nodes, brokers={n: Stub(id=n, **up) for n in (1, 2, 3, *nodes)})
    partition = image.topics.by_id[b"t"].partitions[0]
    partition.replicas, partition.removing_replicas = (*nodes, *adding), [n + 10 for n in adding]
    assert (not failures(restart_checks.judge_stop(image, 1, Roll(set(), set()), 2))) == safe


def test_a_lagging_replica_fails_in_sync_on_its_node_and_can_stop_on_the_others() -> None:
    behind = ["1 out of sync: orders-0 on broker 3"]
    nodes = [node(own, isr=(1, 2)) for own in (1, 2, 3)]
    assert [failures(restart_checks.in_sync(each)) for each in nodes] == [[], [], behind]
    assert [failures(can_stop(each)) for each in nodes] == [behind, behind, []]


def test_a_leaderless_partition_passes_in_sync_but_fails_can_stop() -> None:
    for own in (1, 2, 3):
        assert not failures(restart_checks.in_sync(node(own, isr=(), leader=-1)))
        assert failures(can_stop(node(own, isr=(), leader=-1)))


def test_a_replica_that_is_being_added_fails_no_check() -> None:
    for own in (1, 2, 3):
        moving = node(own, isr=(1, 2), adding=(3,))
        assert not failures(restart_checks.in_sync(moving) + can_stop(moving))


@pytest.mark.parametrize("state", ["fenced", "in_controlled_shutdown"])
def test_no_node_can_stop_while_another_is_down(state: str) -> None:
    asking = node(1, isr=(1, 2, 3))
    setattr(asking.metadata.image.cluster.brokers[2], state, True)
    assert failures(can_stop(asking)) == ["down or stopping: 2"]
    assert not failures(restart_checks.in_sync(asking))


def test_without_a_controller_only_a_node_that_does_not_serve_can_stop() -> None:
    asking = node(1, isr=(1, 2, 3))
    asking.metadata.leader_id = -1
    assert failures(asyncio.run(restart_checks.can_stop(asking)))
    asking.stage = Stage.STARTING
    assert not failures(asyncio.run(restart_checks.can_stop(asking)))


def test_a_removed_broker_blocks_stops_only_while_it_is_a_voter():
    asking = node(1, isr=(1, 2, 3))
    asking.metadata.image.cluster.brokers[4] = Stub(id=4, fenced=True)
    assert not failures(can_stop(asking, voters=(1, 2, 3)))
    assert failures(can_stop(asking, voters=(1, 2, 3, 4)))


@pytest.mark.parametrize(
    ("voters", "may"), [((1, 7, 8), False), ((6, 7, 8), True), ((1, 5, 6, 7, 8), True)]
)
def test_a_dead_controller_blocks_stops_that_would_lose_the_quorum(voters, may):
    assert (not failures(can_stop(node(1, isr=(1, 2, 3)), voters, silent=(8,)))) == may


@pytest.mark.slow
@pytest.mark.simulated
@pytest.mark.parametrize(
    ("factor", "least", "down", "passes", "cost"),
    [
        (1, 2, 0, True, "be offline"),
        (2, 1, 0, True, None),
        (2, 2, 0, True, "refuse writes"),
        (3, 1, 1, False, "one in-sync replica"),
        (4, 3, 1, False, "refuse writes"),
        (5, 3, 1, True, None),
    ],
)
def test_can_stop_foretells_what_the_stop_costs(factor, least, down, passes, cost):
    @simulated(roles=(CONTROLLER, *[BROKER] * max(2, factor)))
    async def scenario(rig):
        await rig.start(*(each.id for each in rig.cluster.machines))
        await rig.create("t", range(2, 2 + factor), min_insync_replicas=str(least))
        if down:
            await rig.cluster[3].stop()
        checks = await restart_checks.can_stop(rig.cluster[2].node)
        said = "".join(each.text for each in checks if each.name == "cost of a stop")
        assert (not failures(checks)) == passes
        assert cost in said if cost else not said
        await rig.cluster[2].stop()
        await asyncio.sleep(1)
        assert (rig.image.topics.partition("t", 0).leader < 0) == ("offline" in said)
        assert "offline" in said or bool(await rig.write("t", 0)) == ("refuse writes" in said)

    scenario()


@pytest.mark.slow
@pytest.mark.simulated
@pytest.mark.parametrize("victim", [1, 2, 3])
def test_no_node_can_stop_from_the_moment_that_another_dies(victim):
    async def scenario(cluster, s):
        async def allowed():
            asked = (restart_checks.can_stop(cluster[n].node) for n in (1, 2, 3) if n != victim)
            return [not failures(each) for each in await asyncio.gather(*asked)]

        await create_replicated(cluster, s, "t")
        assert await allowed() == [True, True]
        cluster[victim].kill()
        assert await allowed() == [False, False]

    in_cluster(scenario)


@pytest.mark.simulated
def test_a_node_serves_the_in_sync_and_can_stop_routes() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        for path, line in (("/in-sync", b"own replicas"), ("/can-stop", b"their replicas")):
            response = await ask(s, path)
            assert response.status == 200
            assert b"ok   " + line in response.body

    calm(scenario, ON)


@contextmanager
def responding(*statuses: int) -> Iterator[tuple[str, list[str]]]:
    """A port that answers with these statuses in turn, and the paths that it was asked for."""
    paths: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            self.send_response(statuses[len(paths) - 1])
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"--address=127.0.0.1:{server.server_port}", paths
        finally:
            server.shutdown()
            thread.join()


@pytest.mark.parametrize(
    ("options", "statuses", "code"),
    [
        (["--can-stop", "--wait=200"], [503, 503, 200], Exit.OK),
        (["--in-sync", "--wait=200"], [503, 200], Exit.OK),
        (["--in-sync"], [503], Exit.FAILED),
        (["--can-stop", "--wait=200"], [404], Exit.FAILED),
    ],
)
def test_the_health_command_polls_until_the_status_is_final(
    options: list[str], statuses: list[int], code: Exit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(health_command, "POLL_MS", 1)
    monkeypatch.setattr(health_command, "TIMEOUT_S", 200)
    with responding(*statuses) as (address, paths):
        assert main.run(["health", address, *options]) == code
    assert paths == [f"/{options[0].removeprefix('--')}"] * len(statuses)


def test_the_health_command_refuses_two_checks_at_once() -> None:
    assert main.run(["health", "--live", "--can-stop"]) == Exit.USAGE
