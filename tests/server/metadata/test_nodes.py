"""No placement, plan or series of reassignments leaves two replicas on a node."""

from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from barnabas.operations.cluster.rebalance import _rounds
from barnabas.placement.disks import Space
from barnabas.placement.nodes import Nodes, incarnation_id
from barnabas.placement.planner import Layout, Scope, next_step, plan
from barnabas.server.metadata.controller.assignments import check_replicas
from barnabas.server.metadata.controller.leadership import begin_change
from barnabas.server.metadata.controller.node_rules import refusal
from barnabas.server.metadata.controller.placement import UsableBroker, place_on_nodes
from barnabas.server.metadata.controller.reassignments import begin_move, cancel_move
from barnabas.server.metadata.features import NODE_PREFIX
from barnabas.server.metadata.records.register_broker_record import BrokerFeature
from barnabas.wire.errors import KafkaError
from tests.server.metadata.cluster import broker, image_of, partition, replayed, settings, topic

TOPIC_ID = bytes([7] * 16)


def brokers_of(sizes):
    """Node 1 has the brokers 1, 11, 21 and so on."""
    ids = [node + 10 * lane for node, size in enumerate(sizes, 1) for lane in range(size)]
    return ids, Nodes({each: each % 10 for each in ids if each > 10})


def apart(replicas):
    return len({each % 10 for each in replicas}) == len(replicas)


def in_one_lane(replicas):
    return len({each // 10 for each in replicas}) == 1


def registered(number):
    record = broker(number)
    record.incarnation_id = incarnation_id(record.incarnation_id)
    record.features.append(BrokerFeature(f"{NODE_PREFIX}{number % 10}", 0, 1))
    return record


def test_new_partitions_are_on_distinct_nodes_and_racks():
    for pick in map(Random, range(300)):
        sizes = [pick.randint(1, 4) for _ in range(pick.randint(1, 5))]
        (ids, nodes), factor = brokers_of(sizes), pick.randint(1, len(sizes))
        fenced = pick.sample(ids, pick.randrange(len(ids)))
        usable = [UsableBroker(each, "ab"[each % 2], each in fenced) for each in ids]
        for replicas in place_on_nodes(usable, nodes, 12, factor, pick.randrange):
            assert len({each % 10 for each in replicas}) == len(replicas) == factor
            assert len({each % 2 for each in replicas}) == min(2, factor)
            assert replicas[0] not in fenced


@pytest.mark.parametrize(("count", "size"), [(1, 16), (3, 2), (3, 3), (3, 8)])
def test_new_partitions_are_even_and_keep_to_one_lane(count, size):
    ids, nodes = brokers_of([size] * count)
    usable = [UsableBroker(each, None, False) for each in ids]
    placed = [*place_on_nodes(usable, nodes, 2 * len(ids), count, Random(0).randrange)]
    assert all(map(in_one_lane, placed))
    assert Counter(each[0] for each in placed) == dict.fromkeys(ids, 2)


@pytest.mark.slow
def test_plans_and_their_steps_keep_replicas_on_distinct_nodes():
    for pick in map(Random, range(300)):
        sizes = [pick.randint(1, 3) for _ in range(pick.randint(1, 5))]
        (ids, nodes), replicas = brokers_of(sizes), {}
        for name in "tuv":
            factor = pick.randint(1, len(sizes))
            for index in range(pick.choice((1, 4, 12))):
                chosen = pick.sample(range(len(sizes)), factor)
                replicas[name, index] = [1 + n + 10 * pick.randrange(sizes[n]) for n in chosen]
        names = pick.choice(("aa", "ab"))
        racks = {each: names[each % 2] for each in ids if pick.randrange(6)}
        weights = {key: pick.randrange(100) for key in replicas}
        used = {
            b: sum(weights[k] for k, r in replicas.items() if not apart([*r, b])) for b in racks
        }
        space = {b: Space(2_000, n) for b, n in used.items()} if pick.randrange(3) == 0 else {}
        layout = Layout(replicas, racks, (), weights, space, nodes=nodes)
        scope, factor = pick.choice([*Scope, Scope.EVEN]), pick.choice((None, None, 1, 3))
        found = plan(layout, scope, factor=factor)
        for key, old in replicas.items():
            new = found.changes.get(key, old)
            assert apart(new)
            too_few = len({each % 10 for each in racks}) < (factor or len(old))
            assert space or too_few == (key in found.unplaced)
            assert all(apart(step[key]) for step in _rounds({key: old}, {key: new}, nodes))
            step = old
            while not factor and list(step) != new:
                step = next_step(step, new, racks, nodes)
                assert apart(step)
        again = layout._replace(replicas=replicas | found.changes)
        assert space or not plan(again, scope, factor=factor).changes


@pytest.mark.parametrize("one_by_one", [False, True])
@pytest.mark.parametrize(("before", "after"), [(1, 2), (1, 4), (2, 4), (1, 8)])
def test_partitions_spread_over_new_brokers_in_lanes(before, after, one_by_one):
    replicas = {(t, n): [b + n % before * 10 for b in (1, 2, 3)] for t in "tu" for n in range(24)}
    for grown in (1, 2, 3) if one_by_one else (3,):
        ids, nodes = brokers_of([after] * grown + [before] * (3 - grown))
        replicas |= plan(Layout(replicas, dict.fromkeys(ids), nodes=nodes)).changes
    assert Counter(b for each in replicas.values() for b in each) == dict.fromkeys(ids, 48 // after)
    assert sum(map(in_one_lane, replicas.values())) == 48


def test_copies_within_a_node_must_fit_on_its_disk_together():
    ids, nodes = brokers_of([4])
    replicas = {("t", n): [1] for n in range(12)}
    sizes, space = dict.fromkeys(replicas, 5), dict.fromkeys(ids, Space(100, 60))
    assert (
        len(plan(Layout(replicas, dict.fromkeys(ids), (), sizes, space, nodes=nodes)).changes) == 3
    )


def test_changed_and_cancelled_moves_end_on_distinct_nodes():
    ids, _ = brokers_of([3, 2, 2, 1])
    start = image_of(*map(registered, ids), *topic("t", TOPIC_ID, [[1, 2, 3]]))
    for pick in map(Random, range(300)):
        image = start
        for kind in [*pick.choices(("move", "move", "cancel", "isr"), k=12), "catch up"]:
            now, record = partition(image), None
            given = (image, settings(minimum="2"), image.topics.by_name["t"], 0, now)
            with suppress(KafkaError):
                if kind == "move":
                    check_replicas(image.cluster, 0, target := pick.sample(ids, pick.randint(2, 3)))
                    record = begin_move(*given, target, True)
                elif kind == "cancel":
                    record = cancel_move(*given)
                else:
                    change = begin_change(image, now, min_isr=2)
                    lagging = {b for b in now.replicas if kind == "isr" and pick.randrange(2)}
                    change.isr = [b for b in now.replicas if b == now.leader or b not in lagging]
                    record = change.build(TOPIC_ID, 0)
            now = partition(image := replayed(image, [record] if record else []))
            assert apart(set(now.replicas) - set(now.removing_replicas))
            assert now.leader in now.isr
        assert apart(now.replicas)


def test_an_unregistered_id_may_not_join_a_node_that_has_its_partition():
    image = image_of(registered(1), registered(2), *topic("t", TOPIC_ID, [[1, 11]]))
    assert "two replicas of t-0" in refusal(image, [1], 11, 1)
    assert not refusal(image, [1], 11, 2)


@pytest.mark.parametrize(
    ("number", "node", "taken"),
    [(5, 1, 5), (2, 1, 2), (21, 12, 12)],
    ids=["a voter", "a node whose first broker is unregistered", "an extra broker as the node"],
)
def test_an_extra_broker_takes_no_id_of_another_node(number, node, taken):
    image = image_of(registered(1), registered(12))
    assert f"The id {taken} is in use" in refusal(image, [1, 5], number, node)
    assert not refusal(image, [1, 5], 11, 1)
