"""Generated files, applied one after the other, leave the cluster as a model of facts predicts.

The model is a dict. A file updates it, and --prune first drops the facts of the file's sections.
The cluster is observed through plain `Admin` calls and logins, not through the code under test.
"""

import os
import random

import pytest
import yaml

from barnabas import AuthenticationFailed, sync
from barnabas.admin import ConfigResource, ResourceType
from tests.operations.apply.deployed import with_scram

NAMES = ["no", "010", "1e3", "null", "x-a"]
ODD_NAMES = [*NAMES, "<<", "é #1", "<default>"]
LONGS = [("0600000", "600000"), (" 700000", "700000"), (800000, "800000")]
RATIOS = [("0.50", "0.5"), ("1e-4", "1.0E-4"), (1, "1.0")]
#: For each section: its kind, its resources, and configs with values as typed and as returned.
CONFIGS = {
    "topics": (
        ResourceType.TOPIC,
        NAMES,
        {
            "retention.ms": [*LONGS, (604800000, "604800000")],
            "min.cleanable.dirty.ratio": RATIOS,
            "preallocate": [("FALSE", "false"), (False, "false")],
            "cleanup.policy": [("compact, delete", "compact,delete"), (["compact"], "compact")],
        },
    ),
    "brokers": (
        ResourceType.BROKER,
        ["default", "1"],
        {"log.retention.ms": LONGS, "log.cleaner.min.cleanable.ratio": RATIOS},
    ),
    "groups": (
        ResourceType.GROUP,
        ODD_NAMES,
        {"consumer.session.timeout.ms": [("050000", "50000")]},
    ),
    "client_metrics": (ResourceType.CLIENT_METRICS, NAMES, {"interval.ms": LONGS}),
}


def some(rng, items):
    return rng.sample(list(items), rng.randint(0, min(3, len(items))))


def generated(rng, model):
    """A file, and the facts that it states. None states an absence."""
    file, facts = {"users": {}, "acls": [], "quotas": []}, {}
    for section, (_, names, configs) in CONFIGS.items():
        file[section] = {name: {"configs": {}} for name in some(rng, names)}
        for name, entry in file[section].items():
            for key in some(rng, configs):
                typed, returned = rng.choice([*configs[key], (None, None)])
                entry["configs"][key], facts[section, name, key] = typed, returned
    for name, entry in file["topics"].items():
        count = facts["topics", name] = model.get(("topics", name), 1)
        if rng.random() < 0.5:
            entry["partitions"] = facts["topics", name] = count + rng.randint(0, 1)
    for name in some(rng, NAMES):
        facts["users", name] = rng.choice(["ONE", "TWO"])
        file["users"][name] = {"password": {"env": facts["users", name]}}
    for user in some(rng, [*ODD_NAMES, "1:30", "*"]):
        kind, name = rng.choice(["topic", "group", "transactional_id"]), rng.choice(NAMES)
        more = {key: rng.random() < 0.3 for key in ("prefix", "deny")}
        more["host"], operations = rng.choice(["*", "::1"]), ["describe", *some(rng, ["all"])]
        file["acls"].append({"user": f"User:{user}", kind: name, "operations": operations, **more})
        facts |= {("acls", f"User:{user}", kind, name, op, *more.values()): 1 for op in operations}
    entities = [{"user": name} for name in ODD_NAMES] + [{"ip": "::1"}, {"ip": None}]
    for entity in some(rng, [*entities, {"user": None, "client-id": "1:30"}]):
        key = "connection_creation_rate" if "ip" in entity else "producer_byte_rate"
        value = facts["quotas", frozenset(entity.items()), key] = rng.choice([1e6, 5000, None])
        named = {k if name else f"{k}_default": name or True for k, name in entity.items()}
        file["quotas"].append({**named, key: value})
    file = {section: entries for section, entries in file.items() if rng.random() < 0.7}
    return file, {key: value for key, value in facts.items() if key[0] in file}


def may_lose_records(facts):
    """Whether a file resets a retention and also states a default for it, which needs --yes."""
    names = ("retention.ms", "cleanup.policy", "log.retention.ms")
    stated = {key: value for key, value in facts.items() if key[-1] in names}
    return None in stated.values() and any(key[0] == "brokers" for key in stated)


def password_of(settings, user):
    for variable in ("ONE", "TWO"):
        login = {"sasl.username": user, "sasl.password": os.environ[variable]}
        try:
            with sync.Admin(settings | login | {"sasl.mechanism": "SCRAM-SHA-512"}):
                return variable
        except AuthenticationFailed:
            continue
    return None


def observed(admin, settings):
    topics = admin.describe_topics(admin.list_topics())
    facts = {("topics", name): len(topic.partitions) for name, topic in topics.items()}
    for section, (kind, names, configs) in CONFIGS.items():
        for name in topics if section == "topics" else names:
            resource = ConfigResource(kind, "" if name == "default" else name)
            source = f"DYNAMIC_{'' if resource.name else 'DEFAULT_'}{kind.name}_CONFIG"
            for key, entry in admin.describe_configs([resource], configs)[resource].items():
                if entry.source.name == source:
                    facts[section, name, key] = entry.value
    for user in admin.describe_user_scram_credentials():
        facts["users", user] = password_of(settings, user)
    for acl in admin.describe_acls():
        kind, operation = acl.resource_type.name.lower(), acl.operation.name.lower()
        more = (acl.pattern_type.name == "PREFIXED", acl.permission.name == "DENY", acl.host)
        facts["acls", acl.principal, kind, acl.name, operation, *more] = 1
    for each in admin.describe_client_quotas():
        facts |= {("quotas", frozenset(each.entity.items()), k): v for k, v in each.values.items()}
    return facts


def comparable(facts):
    """Brokers return the defaults of all brokers as they were typed."""
    return {k: float(v) if k[0] == "brokers" else v for k, v in facts.items() if v is not None}


@pytest.mark.release
@pytest.mark.parametrize(
    ("server", "steps"),
    [
        ("barnabas", 4),
        pytest.param("kafka", 5, marks=pytest.mark.interop),
        pytest.param("barnabas", 100, marks=pytest.mark.release),
        pytest.param("kafka", 60, marks=[pytest.mark.interop, pytest.mark.release]),
    ],
)
def test_each_file_changes_exactly_what_it_states(server, steps, apply, barnabas, tmp_path):
    rng, model = random.Random(steps), {}
    with with_scram(server, tmp_path) as settings, sync.Admin(settings) as admin:

        def check(file, expected, *options):
            result = apply(settings, file, *options)
            assert result.code == 0, (file, result)
            assert comparable(observed(admin, settings)) == expected, (file, result)
            return result.out

        for _ in range(steps):
            (file, facts), prune = generated(rng, model), rng.random() < 0.3
            options = ("--prune", "--yes") if prune else ("--yes",) * may_lose_records(facts)
            announced = check(file, model, *options, "--dry-run")
            kept = {k: v for k, v in model.items() if not (prune and k[0] in file)}
            model = comparable(kept | facts)
            assert check(file, model, *options) == announced.replace("Would make", "Made")
            assert apply(settings, file, *options)[:2] == (0, "Nothing to change.\n")
            exported = barnabas(settings, "export").out
            assert check(exported, model, "--prune") == "Nothing to change.\n"
        empty = {name: {} for name in (*CONFIGS, "users")} | {"acls": [], "quotas": []}
        check(empty, {}, "--prune", "--yes")
        copy = yaml.safe_load(exported)
        for name, user in copy.get("users", {}).items():
            user["password"] = {"env": model["users", name]}
        check(copy, model)
