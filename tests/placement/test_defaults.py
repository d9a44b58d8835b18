"""The rule for brokers' defaults, against sample records under the configs that a real log gets."""

from itertools import product
from random import Random

import pytest

from barnabas.placement.defaults import Defaults
from barnabas.placement.planner import Layout, Scope, plan
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.topics import log_config

NODE = {
    "node.id": "1",
    "process.roles": "broker",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "9@localhost:9093",
}
POLICIES = ("delete", "compact", "compact, delete", "")
TIERS = "remote.log.storage.system.enable"
OF_BROKERS = {
    "log.retention.hours": ("1", "168", "-1"),
    "log.retention.minutes": ("60", "-1"),
    "log.retention.ms": ("3600000", "-1"),
    "log.retention.bytes": ("10", "1000"),
    "log.cleanup.policy": POLICIES,
    "log.cleaner.enable": ("false", "TRUE"),
    "log.cleaner.min.compaction.lag.ms": ("3600000",),
    "log.cleaner.delete.retention.ms": ("3600000",),
    TIERS: ("true",),
}
OF_TOPICS = {
    "retention.ms": ("-1", "3600000", "junk"),
    "retention.bytes": ("-1", "10"),
    "cleanup.policy": POLICIES,
    "min.compaction.lag.ms": ("0",),
    "delete.retention.ms": ("0",),
    "remote.storage.enable": ("true", "false"),
}
AGES = (1, 10**7, 10**8, 10**12)


def some(pick, choices, chance):
    return {name: pick.choice(values) for name, values in choices.items() if pick.random() < chance}


def lost(broker, topic):
    """The sample records that a broker would not serve, each with its cause."""
    store = {"barnabas.remote.url": "file:///store"} if TIERS in broker else {}
    node = BrokerConfig.from_properties(NODE | broker | store)
    log, found = log_config(node, topic), set()
    if "delete" in log.cleanup_policy:
        for age, depth in product(AGES, (1, 100, 10_000)):
            if 0 <= log.retention_ms < age or 0 <= log.retention_bytes < depth:
                found.add((age, depth))
    if "compact" in log.cleanup_policy and node.get_bool("log.cleaner.enable"):
        found |= {("replaced", age) for age in AGES if age > log.min_compaction_lag_ms}
        found |= {("tombstone", age) for age in AGES if age > log.delete_retention_ms}
    return found | ({"remote"} if log.remote_storage and not store else set())


@pytest.mark.slow
def test_exactly_the_brokers_that_would_lose_a_record_are_barred_and_no_plan_uses_them():
    changed = refused = 0
    for pick in map(Random, range(200)):
        usual = some(pick, OF_BROKERS, 0.3)
        brokers = {n: usual | some(pick, OF_BROKERS, 0.1) for n in range(5)}
        topics = {name: some(pick, OF_TOPICS, 0.3) for name in "ab"}
        losses = {t: [lost(each, topics[t]) for each in brokers.values()] for t in topics}
        replicas = {key: pick.sample(range(4), 2) for key in product(topics, range(6))}
        racks = {n: pick.choice("xxy") for n in range(pick.randrange(2), 5)}
        layout = Layout(replicas, racks, defaults=Defaults(brokers, topics))
        found = plan(layout, pick.choice([*Scope]), factor=pick.choice((None, None, 1, 3)))
        for key, old in replicas.items():
            of = losses[key[0]]
            harmful = {n for n in brokers if any(of[n] - of[each] for each in old)}
            assert layout.defaults.barred(key[0], old).keys() == harmful
            assert harmful or key not in found.unplaced
            if new := found.changes.get(key):
                assert harmful.isdisjoint({new[0]} | {*new} - {*old})
                changed += bool(harmful)
        refused += len(found.refused)
    assert min(changed, refused) > 50


def test_the_same_retention_in_another_unit_is_no_difference():
    brokers = {1: {"log.retention.hours": "1"}, 2: {"log.retention.ms": "3600000"}}
    assert not Defaults(brokers, {}).differences


def test_a_lower_factor_drops_the_replica_that_keeps_less():
    defaults = Defaults({1: {}, 2: {"log.retention.ms": "-1"}}, {})
    layout = Layout({("t", 0): [2, 1]}, {1: None, 2: None}, defaults=defaults)
    assert plan(layout, factor=1).changes == {("t", 0): [2]}
