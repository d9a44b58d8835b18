"""Decides what belongs to which application, and so what a file may change. It does no I/O.

A file with a `name` changes and prunes only what its application owns. A file without one owns
nothing, and may change whatever has no owner. An application's claim on a thing has a role:

| role     | meaning                           | it ends                                          |
|----------|-----------------------------------|--------------------------------------------------|
| `lists`  | it is the owner, and lists it     | when the file leaves it out; it is then `listed` |
| `listed` | it is still the owner             | by pruning. That of a group, id or prefix also   |
|          |                                   | by `--retire`, and that of a topic with its id   |
| `uses`   | it needs it, so nobody prunes it  | by `--retire`, once the file leaves it out       |

Invariant: no two applications own things that overlap. `--take` moves a claim in one step.

An application of 0.7 has recorded nothing, so until it applies again its ACLs stand in for its claims.
They show that it may own a topic which it only reads; that is the role `reads`.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from shlex import quote
from typing import Final, Literal, NamedTuple, TypeAlias

from barnabas.client.admin.acls import AclBinding
from barnabas.operations.ownership import is_of_streams
from barnabas.security.acls import PatternType, Permission
from barnabas.security.operations import Operation

Role: TypeAlias = Literal["lists", "listed", "uses", "reads"]
TOPIC, GROUP, ID, LOGIN, APPLICATION = "topic", "group", "transactional id", "login", "application"
_STRENGTH: Final = {"uses": 0, "reads": 1, "listed": 2, "lists": 2}
_OF_AN_APPLICATION: Final = re.compile(r"User:([A-Za-z0-9_-]{1,40})\.(\w[\w.-]*|connector\..+)")


class Thing(NamedTuple):
    """Something that can have an owner, such as the topic `orders` or the groups `shop-*`."""

    kind: str
    name: str

    @property
    def is_prefix(self) -> bool:
        """Whether it stands for all names that begin like its own."""
        return self.kind in (TOPIC, GROUP, ID) and self.name.endswith("*")

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


class Claim(NamedTuple):
    """An application's tie to a thing. `topic_id` is in hex, and empty until the topic exists."""

    application: str
    thing: Thing
    role: Role
    topic_id: str = ""


class Record(NamedTuple):
    """All claims, after `revision` changes. That is None if the caller may not read them."""

    revision: int | None = 0
    claims: frozenset[Claim] = frozenset()


@dataclass(frozen=True)
class Wishes:
    """What one run asks for."""

    application: str | None = None
    owns: frozenset[Thing] = frozenset()
    shares: frozenset[Thing] = frozenset()
    """It owns these if nobody else does, and otherwise uses them as they are."""
    uses: frozenset[Thing] = frozenset()
    writes: Collection[str] = ()
    """The topics and prefixes that its programs and webhooks write."""
    principals: frozenset[str] = frozenset()
    """Those that the file names. Their ACLs are the file's, whatever they look like."""
    takes: Collection[str] = ()
    retires: bool = False
    is_whole: bool = False
    """False if the file's programs were not read, as at a node's start. No claim ends then."""

    def may_take(self, thing: Thing) -> bool:
        """Whether `--take` names this. A Streams id also names its prefix."""
        return any(covers(each, thing.name) or thing.name == f"{each}-*" for each in self.takes)


def login_thing(user: str) -> Thing:
    """A login's users, such as `shop.api` and `shop.api~2`, have one owner."""
    return Thing(LOGIN, re.sub(r"~\d+$", "", user.removeprefix("User:")))


def resource_of(acl: AclBinding) -> Thing:
    """What an ACL gives rights on."""
    kind = acl.resource_type.name.lower().replace("_", " ")
    return Thing(kind, acl.name + "*" * (acl.pattern_type is PatternType.PREFIXED))


def covers(pattern: str, other: str) -> bool:
    """Whether `pattern` matches every name that `other` does."""
    return other.startswith(pattern[:-1]) if pattern.endswith("*") else other == pattern


def overlap(one: Thing, other: Thing) -> bool:
    """Whether some name matches both."""
    wider = (a.is_prefix and covers(a.name, b.name) for a, b in ((one, other), (other, one)))
    return one == other or (one.kind == other.kind and any(wider))


def refusal(thing: Thing, claim: Claim) -> str:
    """Say that `thing` is another application's, and what the user can do."""
    text = f"The {thing} belongs to {claim.application}"
    text += f", which has {claim.thing.name}" * (claim.thing != thing)
    is_usable = thing.kind == TOPIC and not thing.is_prefix
    text += ". Rename yours" + ", or name it only in `reads` or `writes`" * is_usable
    return f"{text}. `--take {quote(claim.thing.name)}` makes it yours."


class Ownership:
    """One run's view of the owners. `claims` is the record that must precede its first change."""

    def __init__(
        self, wishes: Wishes, record: Record, acls: Collection[AclBinding], ids: Mapping[str, str]
    ) -> None:
        """`ids` has the id of each topic that exists."""
        self.wishes, self.record, self.acls, self._ids = wishes, record, acls, ids
        self.lines: list[str] = []
        self.notes: list[str] = []
        self.risks: list[str] = []
        self.problems: list[str] = []
        self.ended: set[Thing] = set()
        """What the run deletes."""
        name = wishes.application
        self._others: dict[Thing, set[Claim]] = defaultdict(set)
        shown = {c for c in _shown_by(acls, wishes) if c.role != "reads" or c.thing.name in ids}
        recorded = {each.application for each in record.claims if each.thing.kind == APPLICATION}
        owned = {each.thing for each in record.claims if each.role != "uses"}
        self._shown = {c for c in shown if c.application not in recorded and c.thing not in owned}
        """The claims that only ACLs show."""
        self._own_shown = [each for each in shown if each.application == name]
        for each in (*record.claims, *self._shown):
            if each.application != name and not self._has_lapsed(each):
                self._others[each.thing].add(each)
        self._prefixes = [each for each in self._others if each.is_prefix]
        self.claims = frozenset(self._decide())
        self._own = {c.thing for c in self.claims if c.application == name and c.role != "uses"}

    def _decide(self) -> Iterator[Claim]:
        wishes, name = self.wishes, self.wishes.application
        live = {each for each in self.record.claims if not self._has_lapsed(each)}
        before = {c.thing: c for c in live if c.application == name and c.role != "uses"}
        gone, lists, uses = set[Claim](), set[Thing](), set(wishes.uses)
        for thing in sorted(wishes.owns | wishes.shares):
            gone.update(self._take(thing))
            rivals = [] if thing in before else self._rivals(thing)
            if rivals and thing not in wishes.owns:
                uses.add(thing)
                continue
            lists.add(thing)
            if rivals and name:
                self.problems.append(self._refusal(thing, rivals[0]))
        for each in self.record.claims - gone:
            if each.role == "uses" or each.application != name:
                yield each
        if name is None:
            return
        yield from (Claim(name, thing, "lists", self._id_of(thing)) for thing in lists)
        found = sorted(each.name for each in lists - before.keys() if self._id_of(each))
        if found and not self.problems:
            self.notes.append(f"{name} becomes the owner of: {', '.join(found)}.")
        for thing in sorted(uses):
            yield Claim(name, thing, "uses")
            for each in self._owners(thing) if thing.name != "*" else ():
                if each.role != "reads":
                    verb = "may belong" if each in self._shown else "belongs"
                    self.notes.append(f"The {each.thing} {verb} to {each.application}.")
        # What 0.7 made for an earlier version of the file is this application's too.
        earlier = {c.thing: c for c in self._shown if (c.application, c.role) == (name, "lists")}
        earlier = {t: c for t, c in earlier.items() if t.kind != LOGIN and not self._owners(t)}
        for thing, each in (earlier | before).items():
            topic_id = each.topic_id or self._id_of(thing)
            former = each._replace(role="listed", topic_id=topic_id) if wishes.is_whole else each
            if thing not in lists and not self._has_lapsed(former):
                yield former

    def _take(self, thing: Thing) -> Iterator[Claim]:
        for each in self._owners(thing):
            if self.wishes.may_take(each.thing):
                self._others[each.thing].remove(each)
                yield each
                if each not in self._shown:
                    owner = self.wishes.application or "none"
                    self.lines.append(f"~ {each.thing}: owner {each.application} -> {owner}")
                self.risks.append(f"The {each.thing} is taken from {each.application}.")

    def _id_of(self, thing: Thing) -> str:
        return self._ids.get(thing.name, "") if thing.kind == TOPIC else ""

    def _has_lapsed(self, claim: Claim) -> bool:
        """Whether this is a former topic that was deleted. Another of its name is not the same."""
        thing = claim.thing
        is_former = claim.role == "listed" and thing.kind == TOPIC and not thing.is_prefix
        return is_former and self._ids.get(thing.name) != claim.topic_id

    def _claims_on(self, thing: Thing) -> list[Claim]:
        """The other applications' claims, the strongest first."""
        near = self._others if thing.is_prefix else {thing, *self._prefixes}
        found = (c for each in near if overlap(thing, each) for c in self._others.get(each, ()))
        return sorted(found, key=lambda each: (-_STRENGTH[each.role], each))

    def _owners(self, thing: Thing) -> list[Claim]:
        return [each for each in self._claims_on(thing) if each.role != "uses"]

    def _rivals(self, thing: Thing) -> list[Claim]:
        """If the ACLs show as much for both of two applications, the first to apply is the owner."""

        def yields(claim: Claim) -> bool:
            if claim.role == "lists" and thing.is_prefix and claim.thing != thing:
                return False  # The wider name has to change, so it must not shut out the other.
            own = (_STRENGTH[each.role] for each in self._own_shown if overlap(thing, each.thing))
            return max(own, default=0) >= _STRENGTH[claim.role]

        return [each for each in self._owners(thing) if not (each in self._shown and yields(each))]

    def _refusal(self, thing: Thing, claim: Claim) -> str:
        if claim not in self._shown:
            return refusal(thing, claim)
        return (
            f"The {thing} may belong to {claim.application}, whose logins have rights on it. Apply "
            f"that application's file first, or give `--take {quote(claim.thing.name)}`."
        )

    def holder(self, thing: Thing) -> Claim | None:
        """The claim that keeps this file from changing `thing`."""
        for each in () if thing in self._own else self._owners(thing):
            is_beside_streams = each.thing.is_prefix and thing.kind == TOPIC and not thing.is_prefix
            if each.role != "reads" and not (is_beside_streams and not is_of_streams(thing.name)):
                return each
        return None

    def acl_thing(self, acl: AclBinding) -> Thing:
        """The ACLs of a login that `apply` has made go with it. Any other has an owner of its own."""
        login = login_thing(acl.principal)
        owners = [each.application for each in self._owners(login)]
        owners += [str(self.wishes.application)] * (login in self._own)
        return login if login.name.partition(".")[0] in owners else Thing("ACL", acl_text(acl))

    def check_change(self, thing: Thing) -> None:
        """Add a problem if `thing` is another's. ACLs alone never stop a file without a name."""
        if (claim := self.holder(thing)) and claim in self._shown:
            doubts = self.risks if self.wishes.application else self.notes
            doubts.append(f"The {thing} changes, and may belong to {claim.application}.")
        elif claim:
            self.problems.append(
                f"The {thing} belongs to {claim.application}, so only that application's file may "
                "change it or its ACLs."
            )

    def may_change(self, thing: Thing) -> bool:
        """Whether `thing` is this file's."""
        return thing in self._own if self.wishes.application else not self.holder(thing)

    def may_prune(self, thing: Thing) -> bool:
        """Whether `thing` is this file's, and no other needs it. If so, it counts as deleted."""
        if self.wishes.application and thing not in self._own:
            return False
        claims = (c for c in self._claims_on(thing) if c.thing.name != "*" or c.role != "uses")
        if each := next(claims, None):
            verb = "uses" if each.role in ("uses", "reads") else "owns"
            doubt = ", as its ACLs suggest" * (each in self._shown)
            self.notes.append(f"The {thing} is kept, because {each.application} {verb} it{doubt}.")
            return False
        self.ended.add(thing)
        return True

    def after(self, ended: Collection[Thing]) -> frozenset[Claim]:
        """The record once the run has made its changes, and has deleted `ended`."""
        wishes = self.wishes

        def ends(claim: Claim) -> bool:
            thing = claim.thing
            if claim.role == "uses":
                is_shared = thing in wishes.shares and thing not in self._own
                return wishes.retires and not (is_shared or thing in wishes.uses)
            is_retired = wishes.retires and (thing.is_prefix or thing.kind in (GROUP, ID))
            is_deleted = thing in ended or thing.kind in ("connector", "webhook")
            return claim.role == "listed" and (is_retired or is_deleted)

        return frozenset(
            c for c in self.claims if c.application != wishes.application or not ends(c)
        )


def acl_text(acl: AclBinding) -> str:
    """An ACL as a plan shows it."""
    return str(acl) if acl.host == "*" else f"{acl} from {acl.host}"


def _shown_by(acls: Iterable[AclBinding], wishes: Wishes) -> Iterator[Claim]:
    """Yield the claims that follow from the ACLs which 0.7 gives to an application's logins.

    Those give Write without Create only on a topic that the file lists. They never give Describe
    with Read or Write, as the roles of hand-written ACLs do. That tells `jane.doe` from `shop.api`.
    """
    rights: dict[str, dict[Thing, set[Operation]]] = defaultdict(lambda: defaultdict(set))
    for acl in acls:
        if acl.permission is Permission.ALLOW and _OF_AN_APPLICATION.fullmatch(acl.principal):
            rights[acl.principal][resource_of(acl)].add(acl.operation)
    for principal, has in rights.items():
        name = principal.removeprefix("User:").partition(".")[0]
        topics = [each for thing, each in has.items() if thing.kind == TOPIC]
        if not any(
            o & {Operation.READ, Operation.WRITE} and Operation.DESCRIBE not in o for o in topics
        ):
            continue
        is_named = principal in wishes.principals and name != wishes.application
        if wishes.application or not is_named:
            yield Claim(name, login_thing(principal), "lists")
        for thing, operations in () if is_named else has.items():
            if thing.kind in (GROUP, ID) and operations & {Operation.READ, Operation.WRITE}:
                yield Claim(name, thing, "lists")
            elif thing.kind == TOPIC:
                yield Claim(name, thing, role := _role_on_topic(thing, operations))
                if role != "uses":  # If it is a queue, the node writes its dead letters.
                    yield Claim(name, Thing(TOPIC, f"dlq.{thing.name}"), "reads")


def _role_on_topic(topic: Thing, operations: Collection[Operation]) -> Role:
    if topic.is_prefix:  # Only Streams may delete the topics under its prefix.
        return "lists" if Operation.DELETE in operations else "uses"
    if Operation.CREATE in operations or topic.name.startswith("_"):
        return "uses"
    return "lists" if Operation.WRITE in operations else "reads"
