"""Subscriptions in the naive consumer group model: by name and by (Python) regular expression.

Expressions are resolved asynchronously, after any delay. A resolution is requested even if the
write fails.
"""

import copy
import re
from typing import Any, Final, NamedTuple, TypeAlias

INVALID_REGULAR_EXPRESSION: Final = 128
SAME, OTHER, KNOWN = "same", "other", "known"
"""A member's regular expression: the same, another one, another one whose topics are known."""
LOOK_AFTER_MS, LOOK_AGAIN_MS = 10_000, 60_000
"""Topics are looked up no sooner after the last time; and when that is longer ago."""

Row: TypeAlias = dict[str, Any]


class Found(NamedTuple):
    """The topics that match a regular expression, as of a version of the metadata and a time."""

    topics: frozenset[str]
    version: int
    at_ms: int


class Error(Exception):
    """An error code."""


class SubscriptionModel:
    """Members of one group, the topics that there are, and what the group knows of them."""

    def __init__(self, topics: dict[str, int], now_ms: int) -> None:
        self.topics, self.now = topics, now_ms
        self.version = self.newest = 1
        """Of the topics, and when the last new one came."""
        self.group: Row | None = None
        self.refuse: int | None = None
        self.seen_in: int | None = None
        """The epoch that the group was to have when its topics were last looked at; None: since then
        they have changed."""
        self.asked: tuple[frozenset[str], str] | None = None
        """The expressions being resolved, and the member whose permissions apply."""

    def reads(self, member: Row) -> frozenset[str]:
        """By name, and by its regular expression as far as that is looked up."""
        assert self.group is not None
        found = self.group["found"].get(member["regex"])
        names: frozenset[str] = member["names"]
        return names if found is None else names | found.topics

    def metadata(self) -> dict[str, int]:
        """What the group knows of the topics that its members read."""
        assert self.group is not None
        read = {name for each in self.group["members"].values() for name in self.reads(each)}
        return {name: self.topics[name] for name in read if name in self.topics}

    def topics_changed(self) -> bool:
        """Whether the topics changed since the last check, or writing its result failed."""
        assert self.group is not None
        return self.seen_in is None or self.group["epoch"] < self.seen_in

    def bump(self, *, always: bool) -> None:
        """The group goes on if its topics are other ones, or anyway."""
        assert self.group is not None
        metadata = self.metadata()
        if always or metadata != self.group["hash"]:
            self.group["epoch"] += 1
            self.group["hash"] = metadata
        self.seen_in = self.group["epoch"]

    def regexes(self) -> frozenset[str]:
        assert self.group is not None
        return frozenset(each["regex"] for each in self.group["members"].values()) - {""}

    def look_for_topics(self, member: Row, former: str) -> str:
        """How the member's expression changed. Requests a resolution if one is due."""
        assert self.group is not None
        found, mine, change, is_new = dict(self.group["found"]), member["regex"], SAME, False
        others = {each["regex"] for each in self.group["members"].values() if each is not member}
        if mine != former:
            change = KNOWN if not mine or mine in found else OTHER
            if former not in others:
                self.group["found"].pop(former, None)
            is_new = mine != "" and mine not in others
            if is_new and not _is_valid(mine):
                raise Error(INVALID_REGULAR_EXPRESSION)
        # After a refused change some are older than others. Kafka goes by any one, we by the oldest.
        last = min(found.values(), key=lambda each: (each.at_ms, each.version), default=None)
        if last is not None and self.now <= last.at_ms + LOOK_AFTER_MS:
            return change
        if (
            self.asked is None
            and self.regexes()
            and (
                last is None
                or is_new
                or len(self.regexes()) != len(found)
                or last.version < self.newest
                or self.now > last.at_ms + LOOK_AGAIN_MS
            )
        ):
            self.asked = (self.regexes(), member["id"])
        return change

    def look_up(self, hidden: dict[str, str]) -> dict[str, Found]:
        """Resolve the requested expressions now. `hidden` has a topic that a member may not see."""
        assert self.asked is not None
        regexes, member_id = self.asked
        seen = self.topics.keys() - {hidden.get(member_id)}
        return {
            regex: Found(
                frozenset(name for name in seen if re.fullmatch(regex, name)),
                self.version,
                self.now,
            )
            for regex in regexes
        }

    def found(self, answer: dict[str, Found]) -> None:
        """Apply a resolution."""
        self.asked = None
        before = copy.deepcopy(self.group)
        if self.group is None:
            return
        others = False
        for regex in self.regexes() & answer.keys():
            old = self.group["found"].get(regex)
            others = others or answer[regex].topics != (frozenset() if old is None else old.topics)
            self.group["found"][regex] = answer[regex]
        if others or self.metadata() != self.group["hash"]:
            self.bump(always=True)
        if self.refuse is not None:
            self.group = before

    def topic(self, name: str, count: int | None) -> None:
        """Create a topic or set its partition count; None deletes it."""
        self.version += 1
        if name not in self.topics:
            self.newest = self.version
        if count is None:
            del self.topics[name]
        else:
            self.topics[name] = count
        members = {} if self.group is None else self.group["members"]
        if any(name in self.reads(each) for each in members.values()):
            self.seen_in = None


def _is_valid(regex: str) -> bool:
    try:
        re.compile(regex)
    except re.error:
        return False
    return True
