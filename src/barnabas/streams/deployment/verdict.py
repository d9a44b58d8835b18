"""Compares a topology with the deployed one, and decides whether it may start. Pure.

A change is refused only for a definite conflict: a store, window, serde, input or partition count
that does not fit the existing state. Only its author can judge what a changed function means for a
store, so that gives a warning, unless `deployment.check.strict` is set. The exception is a
function with which a regrouped aggregate subtracts: it would take out other values than were put in.

A *part* is a store or a repartition topic (`manifest.Part`).
"""

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from barnabas.streams.config import StreamsConfig
from barnabas.streams.deployment.manifest import Manifest, Part
from barnabas.streams.deployment.parts import digest, is_fold, reads
from barnabas.streams.topology.graph import RESEQUENCE

_DRAIN: Final = (
    "Run the deployed version with stop.when.drained=true first, and if records are still waiting "
    "for the watermark then, once more with max.task.idle.ms=-1."
)
_FILTER_FIRST: Final = (
    "To keep the state and filter each row from its next update on, leave those steps as they "
    "were, and filter before the table: "
    "builder.stream(...).map_values(lambda row: row if row and keep(row) else None).to_table()."
)


@dataclass(slots=True)
class Verdict:
    """The result of a deployment check, as two lists of messages.

    The application starts only if there are no refusals. Each refusal says how to resolve it.
    """

    refusals: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Facts:
    """What a `Snapshot` shows about the application's topics in the cluster."""

    existing: Mapping[str, int]
    needed: Mapping[str, int]
    """The partition count that the topology needs for each topic. `existing` has the actual counts.
    """
    filled: Set[str]
    """The changelogs that have records, and the changed repartition topics with unread records."""
    lost: Set[str]
    """Internal topics that were deleted or replaced."""
    misplaced: Set[str]
    """Changelogs that have keys whose records a new repartition would send to another task."""
    resumed: Set[str]
    """The inputs and repartition topics whose offsets a task, and not a tool, has committed.

    The metadata of those offsets has the task's event times.
    """
    consumed: Mapping[str, int]
    """The sum of the committed offsets of each input from which records have been processed."""
    row_sources: Mapping[str, Sequence[str]]
    """For each regrouped aggregate, the stores that hold the rows that it subtracts."""

    def position(self, part: Part) -> int:
        """Return the sum of the offsets of the part's inputs.

        It changes whenever a record that could reach the part is processed.
        """
        return sum(offset for topic, offset in self.consumed.items() if reads(part, topic))


def reset_advice(application_id: str) -> str:
    """Return the advice to reset the application, which is the remedy that always works."""
    return f"To process the input again, run `barnabas streams reset {application_id} --execute`."


def _pinning_advice(partitions: int) -> str:
    call = f".repartition(partitions={partitions})"
    return (
        f"To keep what it holds, call {call} on each stream that feeds it or is joined with it. "
        f"Read a table as builder.stream(...){call}.to_table()."
    )


def deployment_digest(parts: Sequence[Part]) -> str:
    """Return a hash that is equal for deployments with the same stores."""
    return digest(part.topic or part.name for part in parts if part.is_store)


def difference(old: Part, new: Part, topics: Sequence[str]) -> str | None:
    """Return the reason why `new` would misinterpret the data that `old` wrote, or None."""
    roles = {old.role, new.role}
    # Allow a change between a user's own aggregation and a built-in one, since they may compute the
    # same.
    rewritten = all(map(is_fold, roles)) and old.holds_rows == new.holds_rows
    rewritten &= any(role.endswith("aggregate") for role in roles)
    if len(roles) > 1 and roles != {"table", "view"} and not rewritten:
        return f"it was filled by {old.role!r}, and now by {new.role!r}"
    if old.key_serde and new.key_serde and old.key_serde != new.key_serde:
        return f"its keys were written as {old.key_serde}, and now as {new.key_serde}"
    if old.value_serde and new.value_serde and old.value_serde != new.value_serde:
        return f"its values were written as {old.value_serde}, and now as {new.value_serde}"
    if not new.is_store:
        return None
    named = [name for name in (*old.inputs, *new.inputs) if not name.startswith("/")]
    before, after = ({t for t in (*topics, *named) if reads(part, t)} for part in (old, new))
    if before - after and after - before:
        return f"it was fed by {', '.join(old.inputs)}, and now by {', '.join(new.inputs)}"
    return None


def changed_steps(old: Part, new: Part) -> str | None:
    """Describe how the steps that fill a store have changed, or return None if they have not."""
    if old.functions is None or (old.role, old.functions) == (new.role, new.functions):
        return None
    before, after = Counter(old.functions), Counter(new.functions)
    gone, come = ({code.partition(":")[0] for code in c} for c in (before - after, after - before))
    kinds = {"changed": gone & come, "added": come - gone, "removed": gone - come}
    found = [f"{kind}: {', '.join(sorted(roles))}" for kind, roles in kinds.items() if roles]
    return "; ".join(found).replace("view ", "table ") or "in another order"


def _after_stores(part: Part, stores: Sequence[str], parts: Sequence[Part]) -> Part:
    """Return the part with only those of its functions that come after the named stores."""
    if part.functions is None:
        return part
    functions = list(part.functions)
    for each in parts:
        for code in (each.is_store and each.name in stores and each.functions) or ():
            if code in functions:
                functions.remove(code)
    return replace(part, functions=tuple(functions))


def changed_fields(old: Part, new: Part) -> str:
    """List the fields of classes that were added, removed or given another default."""
    changed = set() if old.fields is None else {*old.fields} ^ {*(new.fields or ())}
    return ", ".join(sorted({each.partition(":")[0] for each in changed}))


def _joins_other_task(old: Part, new: Part, resumed: Set[str]) -> bool:
    moved = bool(old.task_inputs) and set(old.task_inputs).isdisjoint(new.task_inputs)
    return moved and not resumed.isdisjoint(new.task_inputs)


class Comparison:
    """Compares new parts with the deployed ones, and adds refusals and warnings to a `Verdict`.

    Afterwards `retired` has the removed parts whose topics still exist. The manifest has to keep
    those.
    """

    def __init__(self, config: StreamsConfig, facts: Facts, verdict: Verdict) -> None:
        self._config = config
        self._facts = facts
        self._refuse, self._warn = verdict.refusals.append, verdict.warnings.append
        self._reset = reset_advice(config.application_id)
        self.retired: list[Part] = []
        self._deployed: Sequence[Part] = ()
        self._parts: Sequence[Part] = ()

    def compare(self, deployed: Manifest, parts: Sequence[Part]) -> None:
        """Check each of `parts`, and then each deployed part that is no longer used.

        `parts` must already have their deployed names.
        """
        self._deployed, self._parts = deployed.parts, parts
        left = {(part.is_store, part.name): part for part in deployed.parts}
        for part in parts:
            old = left.pop((part.is_store, part.name), None)
            if not part.is_store:
                self._repartition(old or part, part)
            elif old is None or (old.retired_at is not None and old.topic in self._facts.lost):
                self._new_store(part)
            elif old.topic != part.topic and self._facts.position(part):
                self._unless_allowed(
                    part, f"Store {part.name!r} changes logging=, so it may lose state."
                )
            elif part.topic in self._facts.lost:
                self._lost_store(old)
            elif part.topic in self._facts.filled:
                self._kept_store(old, part)
                record = deployed.topics.get(part.topic)
                self._placement(
                    part, record.partitions if record else self._facts.existing[part.topic]
                )
            elif not part.topic and self._is_on_disk(part) and self._facts.position(part):
                self._kept_store(old, part)
        rollback = deployment_digest(parts) in deployed.earlier
        for old in left.values():
            dropped = old.is_store or (old.feeds and all((True, s) in left for s in old.feeds))
            self._unused(old, allowed=rollback and bool(dropped))

    def _is_on_disk(self, store: Part) -> bool:
        by_default = self._config.default_dsl_store != "in_memory"
        return by_default if store.persistent is None else store.persistent

    def _unless_allowed(self, store: Part, problem: str, advice: str = "") -> None:
        if self._config.allows_change(store.name):
            self._warn(f"{problem} It goes on because of allow.changed.stores.")
        else:
            self._refuse(
                f"{problem} {advice or self._reset} To go on with the store as it is, set "
                f"allow.changed.stores={store.name} for one deployment."
            )

    def _new_store(self, new: Part) -> None:
        if (
            not self._facts.position(new)
            or new.topic in self._facts.filled
            or new.role == RESEQUENCE
        ):
            return
        problem = f"Store {new.name!r} starts empty in the middle of its input"
        if new.holds_rows:
            self._unless_allowed(new, f"{problem}, so its table would lack the earlier rows.")
        else:
            self._warn(f"{problem}, so its results leave out earlier records. {self._reset}")

    def _lost_store(self, old: Part) -> None:
        if self._facts.position(old):
            self._unless_allowed(
                old,
                f"The changelog {old.topic!r} was deleted or replaced, so store {old.name!r} lacks "
                "input that is already processed.",
            )

    def _kept_store(self, old: Part, new: Part) -> None:
        advice = (
            "To begin an empty store, give it a new name with store= and set "
            f"allow.orphaned.state=true. {self._reset}"
        )
        # If the store holds a table's rows, do not suggest a new, empty store. The table would then
        # lack the rows that have already been read.
        if new.holds_rows:
            advice = self._reset
        if (old.shape, old.windows) != (new.shape, new.windows):
            before, after = (p.shape if old.shape != new.shape else p.windows for p in (old, new))
            self._refuse(
                f"Store {new.name!r} holds state of the shape {before!r}, but the topology now "
                f"makes it {after!r}. {advice}"
            )
        elif reason := difference(old, new, list(self._facts.existing)):
            self._unless_allowed(
                new, f"Store {new.name!r} would mix two meanings: {reason}.", advice
            )
        elif old.retired_at not in (None, self._facts.position(old)):
            problem = f"Store {new.name!r} has missed input while it was not deployed."
            self._unless_allowed(new, problem, advice)
        elif new.shape != "key_value" and _joins_other_task(old, new, self._facts.resumed):
            problem = (
                f"Store {new.name!r} moves to a task that does not know which results are final."
            )
            self._unless_allowed(
                new, problem, f"Keep the repartition before it as it was. {self._reset}"
            )
        elif new.role != RESEQUENCE and (changed_steps(old, new) or changed_fields(old, new)):
            self._changed_steps(old, new, advice)

    def _changed_steps(self, old: Part, store: Part, advice: str) -> None:
        steps = changed_steps(old, store) or "their classes"
        problem = (
            f"The steps that fill store {store.name!r} have changed ({steps}). If they give other "
            "keys or values than before, its state mixes old and new results."
        )
        if fields := changed_fields(old, store):
            problem += (
                f" These fields differ: {fields}. In a stored value, a new or renamed field starts "
                "from its default. In a key, it can move the key away from its state."
            )
        stores = self._facts.row_sources.get(store.name)
        subtracts = stores is not None and changed_steps(
            _after_stores(old, stores, self._deployed), _after_stores(store, stores, self._parts)
        )
        if subtracts:
            problem += (
                " It would also subtract other rows than it has added. A step has also changed if "
                "a variable that it uses, or any field of an object that it uses, has a new value."
            )
            if "table filter" in steps:
                advice = f"{_FILTER_FIRST} {advice}"
        if subtracts or self._config.deployment_check_strict:
            self._unless_allowed(store, problem, advice)
        else:
            self._warn(f"{problem} {advice}")

    def _placement(self, new: Part, before: int) -> None:
        needed = self._facts.needed[new.topic]
        if new.topic in self._facts.misplaced:
            self._refuse(
                f"The keys of store {new.name!r} were not placed by murmur2, so the new "
                f"repartition would send them to other tasks. {self._reset}"
            )
        elif needed not in (0, before):
            problem = (
                f"Store {new.name!r} has {before} partitions, but the input now needs {needed}, so "
                "keys would be looked up in the wrong task."
            )
            advice = _pinning_advice(before)
            # A processor's state need not be organised by key, so the user may allow this.
            if new.role == "processor":
                self._unless_allowed(new, problem, advice)
            else:
                self._refuse(f"{problem} {advice}")

    def _repartition(self, old: Part, new: Part) -> None:
        facts, topic = self._facts, new.topic
        if topic in facts.filled and (reason := difference(old, new, [])):
            self._refuse(f"Topic {topic!r} has unread records, but {reason}. {_DRAIN}")
        if topic in facts.lost and old.retired_at is None and facts.position(old):
            self._refuse(
                f"Topic {topic!r} was deleted, with any records that were unread. {self._reset} To "
                "go on without them, give its step a new name=."
            )
        has, needed = facts.existing.get(topic, 0), facts.needed[topic]
        if 0 < needed < has or (has < needed and topic in facts.filled):
            self._refuse(
                f"Internal topic {topic!r} has {has} partitions, but the topology needs {needed}. "
                f"{_pinning_advice(has)} {self._reset}"
            )

    def _unused(self, old: Part, *, allowed: bool) -> None:
        if old.topic not in self._facts.existing or old.topic in self._facts.lost:
            return
        if old.retired_at is not None:
            self.retired.append(old)
            return
        self.retired.append(replace(old, retired_at=self._facts.position(old)))
        if old.topic not in self._facts.filled:
            return
        if old.is_store:
            problem = f"The topology no longer uses the state in {old.topic}."
            advice = f"To keep it, give the store its old name, {old.name!r}. {self._reset}"
        else:
            problem = f"The topology no longer reads {old.topic}, which has unread records."
            advice = _DRAIN
        if allowed or self._config.allow_orphaned_state:
            self._warn(problem)
        else:
            self._refuse(f"{problem} {advice} To go on without, set allow.orphaned.state=true.")
