"""Files take turns on a cluster that is a few dicts, and a simple model says who owns what."""

import fnmatch
import json
import random

import pytest

from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.configs import ConfigResource, ResourceType
from barnabas.operations.apply.claims import Claim, Ownership, Record, Thing, Wishes
from barnabas.operations.apply.overlap import next_user, users_of, with_old_rights
from barnabas.operations.apply.owner_topic import encode, fold
from barnabas.operations.apply.plan import make_plan
from barnabas.operations.apply.spec import Spec, Topic
from barnabas.operations.apply.state import ExistingTopic, State
from barnabas.operations.apply.wishes import with_spec
from barnabas.operations.exits import Failure
from barnabas.security.acls import PatternType, Permission
from barnabas.security.operations import Operation
from barnabas.security.operations import ResourceType as Kind

TOPICS, GROUPS = ("a", "b", "c", "d", "e"), ("w", "w-1", "w-*", "x", "y", "z")
EVERY_GROUP = ("w", "w-1", "w-2", "x", "y", "z")


def matches(pattern):
    return set(fnmatch.filter(EVERY_GROUP, pattern))


def is_taken(group, takes):
    return any(fnmatch.fnmatch(group, each) or group == f"{each}-*" for each in takes)


class World:
    """The cluster, with the real decisions and the real record."""

    def __init__(self):
        self.ids, self.log, self.made = {}, [], 0

    def create(self, name):
        self.made += 1
        self.ids[name] = bytes([1, *self.made.to_bytes(4)])

    def ownership(self, wishes):
        return Ownership(wishes, fold(self.log), (), {n: i.hex() for n, i in self.ids.items()})

    def plan(self, name, topics, groups, reads, takes, prune, retire):
        spec = Spec("file", frozenset({"topics"}), name=name, used_topics=set(reads))
        spec.topics = dict.fromkeys(topics, Topic(None, None))
        spec.configs = {ConfigResource(ResourceType.TOPIC, each): {} for each in topics}
        state = State({n: ExistingTopic(i, 1, frozenset({1})) for n, i in self.ids.items()})
        owns = frozenset(Thing("group", each) for each in groups)
        given = Wishes(owns=owns, takes=takes, retires=retire or prune, is_whole=True)
        state.ownership = self.ownership(with_spec(given, spec, state))
        return make_plan(spec, state, prune=prune)

    def write(self, ownership, claims):
        self.log.append(encode(ownership.record, claims))


class Model:
    """Each owner is in a dict. `left` has the topics that have left their owner's file."""

    def __init__(self):
        self.topics, self.groups, self.left, self.replaced, self.uses = {}, {}, set(), set(), {}

    def forget(self, topic):
        self.topics.pop(topic, None)
        self.left.discard(topic)
        self.replaced.discard(topic)

    def refuses(self, name, topics, groups, takes, existing):
        theirs = [t for t in topics if self.topics.get(t, name) != name and t not in takes]
        others = [g for g, owner in self.groups.items() if owner != name and not is_taken(g, takes)]
        if name is None:
            return any(each not in existing for each in theirs)
        return bool(theirs) or any(matches(g) & matches(o) for g in groups for o in others)

    def claim(self, name, topics, groups, reads, takes, existing):
        for topic in set(topics) & set(takes) if name is None else topics:
            self.forget(topic)
        if name is None:
            return
        for topic in [t for t, owner in self.topics.items() if owner == name]:
            self.left.add(topic)
            if topic in self.replaced or topic not in existing:
                self.forget(topic)
        kept = {
            g: owner
            for g, owner in self.groups.items()
            if owner == name or not any(matches(g) & matches(each) for each in groups)
        }
        self.topics |= dict.fromkeys(topics, name)
        self.groups = kept | dict.fromkeys(groups, name)
        self.uses[name] = {*self.uses.get(name, ()), *reads}

    def pruned(self, name, topics, reads, existing):
        needed = {*topics, *reads}.union(*(t for who, t in self.uses.items() if who != name))
        return {each for each in existing if self.topics.get(each) == name} - needed


def history(rng):
    world, model, unknown = World(), Model(), set()

    def some(names, most):
        return rng.sample(names, rng.randint(0, most))

    for _ in range(40):
        if rng.random() < 0.2:  # An operator deletes a topic, and may make it again.
            if world.ids.pop(topic := rng.choice(TOPICS), None) and topic not in unknown:
                model.replaced.add(topic)
            if topic in model.left:
                model.forget(topic)
            if rng.random() < 0.7:
                world.create(topic)
            continue
        name = rng.choice(["shop", "blog", "wiki", None])
        topics, takes = some(TOPICS, 2), some(TOPICS + GROUPS, 5) * (rng.random() < 0.3)
        groups, reads = (some(GROUPS, 1), some(TOPICS, 1)) if name else ((), ())
        prune, retire = rng.random() < 0.4, rng.random() < 0.4
        plan = world.plan(name, topics, groups, reads, takes, prune, retire)
        assert bool(plan.problems) == model.refuses(name, topics, groups, takes, world.ids)
        if plan.problems:
            continue
        model.claim(name, topics, groups, reads, takes, world.ids)
        doomed = model.pruned(name, topics, reads, world.ids) if prune else set()
        assert plan.deleted_topics.keys() == doomed
        # The claim is written twice, as after a lost response. A rival that saw the same is late.
        for _ in range(2):
            world.write(plan.ownership, plan.ownership.claims)
        world.write(plan.ownership, frozenset({Claim("late", Thing("topic", "a"), "lists")}))
        unknown = (unknown - {*topics} if name else unknown) | {
            t.name for t in plan.new_topics if name
        }
        if rng.random() < 0.2:
            continue  # The run dies.
        for each in plan.new_topics:
            world.create(each.name)
        for each in doomed:
            del world.ids[each]
            model.forget(each)
        if name:
            now = world.ownership(plan.ownership.wishes)
            world.write(now, now.after(plan.ownership.ended))
            unknown -= {*topics}
        if name and (retire or prune):
            model.uses[name] = set(reads)
            model.groups = {g: o for g, o in model.groups.items() if o != name or g in groups}
        claims = fold(world.log).claims
        found = sorted((c.thing.name, c[0]) for c in claims if c[1][0] == "group")
        assert found == sorted(model.groups.items())
        assert not world.plan(name, topics, groups, reads, (), prune, retire).lines


def test_generated_histories_of_several_files_follow_the_model(seed):
    for number in range(40):
        history(random.Random(f"{seed} {number}"))


def test_the_stored_form_has_a_version():
    first = b'{"version":1,"revision":0,"removed":[],"added":[["shop",["topic","a"],"lists","0f"]]}'
    claims = frozenset({Claim("shop", Thing("topic", "a"), "lists", "0f")})
    assert fold([b"", b"\xff", b'{"version":1}', first]) == Record(1, claims)
    assert json.loads(encode(Record(), claims)) == json.loads(first)
    with pytest.raises(Failure, match="later release"):
        fold([first, b'{"version":2}'])


def acls(text):
    """Reads entries such as `shop.api write orders`. `!` denies, and `@` marks a group."""
    found = set()
    for user, operation, name in (each.split() for each in text.split(",") if each):
        kind = Kind.GROUP if name[0] == "@" else Kind.TOPIC
        permission = Permission.DENY if operation[0] == "!" else Permission.ALLOW
        is_prefix = name.endswith("*") and name != "*"
        form = PatternType.PREFIXED if is_prefix else PatternType.LITERAL
        name, operation = (
            name.lstrip("@")[: -1 if is_prefix else None],
            Operation[operation.lstrip("!").upper()],
        )
        found.add(AclBinding(kind, name, f"User:{user}", operation, permission, form))
    return found


@pytest.mark.parametrize(
    ("has", "thing", "is_refused"),
    [
        ("shop.api write t", "topic t", True),
        ("shop.api read t", "topic t", True),
        ("shop.api read jobs", "topic dlq.jobs", True),
        ("shop.api read missing", "topic missing", False),
        ("shop.api read *", "topic t", False),
        ("shop.api write t, shop.api create t", "topic t", False),
        ("shop.api write t, blog.api read t", "topic t", True),
        ("shop.api read t, blog.api read t", "topic t", False),
        ("shop.api write t, blog.api write t", "topic t", False),
        ("shop.api read x, shop.api read @workers", "group workers", True),
        ("shop.api read x, shop.api read @w-1, blog.a read x, blog.a read @w-*", "group w-*", True),
        (
            "shop.api read x, shop.api read @w-*, blog.a read x, blog.a read @w-1",
            "group w-1",
            False,
        ),
        ("shop.api read s-*, shop.api delete s-*", "topic s-new", True),
        ("shop.api read x", "login shop.api", True),
        ("jane.doe write t, jane.doe describe t", "topic t", False),
        ("jane write t", "topic t", False),
    ],
)
def test_acls_stand_in_for_an_application_that_has_recorded_nothing(has, thing, is_refused):
    wishes = Wishes("blog", frozenset({Thing(*thing.split())}), is_whole=True)
    assert (
        bool(Ownership(wishes, Record(), acls(has), {"t": "01", "dlq.jobs": "02"}).problems)
        == is_refused
    )
    recorded = Record(1, frozenset({Claim("shop", Thing("application", "shop"), "lists")}))
    assert not Ownership(wishes, recorded, acls(has), {"t": "01"}).problems


def test_what_an_earlier_release_made_is_pruned_only_by_its_application():
    has, ids = acls("shop.api write old"), {"old": "01"}
    for name in ("shop", "blog", None):
        ownership = Ownership(Wishes(name, is_whole=True), Record(), has, ids)
        assert ownership.may_prune(Thing("topic", "old")) == (name == "shop")


@pytest.mark.parametrize(
    ("has", "wanted", "expected"),
    [
        ("u write a", "u write b", "u write a, u write b"),
        ("u read *, u !all _x", "u read a", "u read *, u !all _x, u read a"),
        ("u read *, u !all _x", "u read *, u read _x", "u read *, u read _x"),
        ("u read *", "u read *, u !all _x", "u read *, u !all _x"),
        ("u write s-*", "u write s-*, u !all s-own", "u write s-*"),
        ("u delete s-*", "u read *, u !all s-changelog", "u delete s-*, u read *"),
    ],
)
def test_the_old_version_keeps_its_rights_and_gains_no_secret(has, wanted, expected):
    assert with_old_rights(acls(wanted), acls(has), {Thing("topic", "s-own")}) == acls(expected)


def test_a_logins_users_are_numbered():
    names = ["a.b~10", "a.b.c", "a.b~9", "a.b", "axb", "a.b~x"]
    assert users_of("a.b", names) == ["a.b", "a.b~9", "a.b~10"]
    assert [next_user("a.b", each) for each in ("a.b", "a.b~9")] == ["a.b~2", "a.b~10"]
