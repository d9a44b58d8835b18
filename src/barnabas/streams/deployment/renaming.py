"""Gives stores and repartition topics with generated names the names they were deployed under.

A generated name contains the number of its step. Adding one filter therefore renames everything
after it, and a new aggregate can get the old name of its neighbour. So these stores and topics
(*parts*) are never matched by their number. They are matched by what they compute, by the steps
before them, and by where their results go. This module is pure.
"""

from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import replace
from itertools import count

from barnabas.streams.deployment.manifest import Part
from barnabas.streams.deployment.parts import parts_of
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.graph import RESEQUENCE, Node, SinkNode, SourceNode
from barnabas.streams.topology.plan import SubTopology, TopologyPlan


def with_deployed_names(
    plan: TopologyPlan, config: TaskConfig, deployed: Sequence[Part]
) -> TopologyPlan:
    """Return the plan with its generated names replaced by those of the matching deployed parts.

    Raises `TopologyError` if it is ambiguous which store owns some deployed state.
    """
    stores = _match(
        [part for part in deployed if part.is_store],
        [part for part in parts_of(plan, config) if part.is_store],
    )
    topics = _match(
        [part for part in deployed if not part.is_store],
        [part for part in parts_of(_renamed(plan, stores, {}), config) if not part.is_store],
    )
    return _renamed(plan, stores, topics) if stores or topics else plan


def _overlap(one: Sequence[str], other: Sequence[str]) -> float:
    return len({*one} & {*other}) / len({*one, *other}) if one or other else 1.0


def _likeness(old: Part, new: Part) -> tuple[float, ...] | None:
    """Score how well `new` matches the deployed part `old`. A greater tuple is a better match.

    Returns None if `new` cannot be the successor of `old`.
    """
    if old.role != new.role or (old.shape == RESEQUENCE) != (new.shape == RESEQUENCE):
        return None
    inputs, outputs = _overlap(old.inputs, new.inputs), _overlap(old.outputs, new.outputs)
    same_form = (old.shape, old.windows) == (new.shape, new.windows)
    before = old.functions if old.functions is not None else new.functions or ()
    after = new.functions or ()
    same_work = same_form and inputs and {*before} <= {*after}
    feeds = _overlap(old.feeds, new.feeds)
    same_route = same_work and outputs and old.outputs and not new.feeds
    if old.feeds and not feeds and not same_route:
        return None
    if old.outputs and new.outputs and not outputs:
        if not (old.feeds or (same_work and before == after)):
            # `new` computes different records, for different output topics.
            return None
    elif not (outputs or (same_form and inputs)):
        return None
    if old.retired_at is not None and not same_work:
        return None
    return (
        feeds,
        same_form,
        old.retired_at is None,
        inputs > 0,
        before == after,
        outputs,
        inputs,
        before[-1:] == after[-1:],
        _overlap(before, after),
    )


def _match(deployed: Sequence[Part], parts: Sequence[Part]) -> dict[str, str]:
    """Match parts to deployed ones, best matches first. Return a map from generated to final name.

    Parts that keep their name are left out. An unmatched part whose name is taken gets a new one.
    """
    given = {part.name for part in parts if not part.generated}
    pairs = [
        (likeness, old.name, new.name)
        for old in deployed
        for new in parts
        if new.generated and old.name not in given and (old.generated or old.name == new.name)
        if (likeness := _likeness(old, new)) is not None
    ]
    names: dict[str, str] = {}
    while pairs:
        best, old_name, new_name = max(pairs, key=lambda pair: pair[0])
        heirs = [new for likeness, old, new in pairs if (likeness, old) == (best, old_name)]
        owners = [old for likeness, old, new in pairs if (likeness, new) == (best, new_name)]
        if len(heirs) != len(owners) and parts[0].is_store:
            raise TopologyError(
                f"Cannot tell which of the stores without a name continues {' or '.join(owners)}. "
                f'Name the new stores, and give the others their old names: store="{old_name}".'
            )
        names[new_name] = old_name
        pairs = [
            (each, old, new) for each, old, new in pairs if old != old_name and new != new_name
        ]
    taken = {part.name for part in deployed}
    for part in parts:
        if part.generated and part.name not in names and part.name in taken:
            free = (name for n in count(2) if (name := f"{n}-{part.name}") not in taken)
            names[part.name] = next(free)
    return {own: name for own, name in names.items() if own != name}


def _copied_nodes(plan: TopologyPlan, topics: Mapping[str, str]) -> dict[Node, Node]:
    """Copy the plan's nodes, renaming repartition topics. Return a map from node to copy.

    Other instances may share the topology, so the original nodes must not change.
    """
    copies = {node: copy(node) for sub in plan.subtopologies.values() for node in sub.nodes}
    for node in copies.values():
        for name, value in vars(node).items():
            if isinstance(value, Node):
                setattr(node, name, copies.get(value, value))
            elif isinstance(value, list):
                setattr(node, name, [copies.get(each, each) for each in value])
        if isinstance(node, SinkNode) and node.internal:
            node.topic = topics.get(str(node.topic), node.topic)
        elif isinstance(node, SourceNode) and node.writer is not None:
            node.topics = tuple(topics.get(str(topic), topic) for topic in node.topics)
    return copies


def _renamed(
    plan: TopologyPlan, stores: Mapping[str, str], topics: Mapping[str, str]
) -> TopologyPlan:
    prefix, copies = plan.application_id, _copied_nodes(plan, topics)
    full = {f"{prefix}-{own}": f"{prefix}-{name}" for own, name in topics.items()}

    def renamed(sub: SubTopology) -> SubTopology:
        return replace(
            sub,
            sources=tuple(replace(s, topic=full.get(str(s.topic), s.topic)) for s in sub.sources),
            sink_topics=tuple(full.get(topic, topic) for topic in sub.sink_topics),
            changelogs={
                store: replace(log, name=f"{prefix}-{stores.get(store, store)}-changelog")
                for store, log in sub.changelogs.items()
            },
            nodes=tuple(copies[node] for node in sub.nodes),
        )

    repartitions = [replace(t, name=full.get(n, n)) for n, t in plan.repartition_topics.items()]
    return replace(
        plan,
        subtopologies={number: renamed(sub) for number, sub in plan.subtopologies.items()},
        repartition_topics={topic.name: topic for topic in repartitions},
        stored_names=stores,
    )
