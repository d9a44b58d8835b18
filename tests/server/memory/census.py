"""Counts what a node's work leaves behind: reference cycles, and live objects."""

import gc
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from types import FrameType, FunctionType, MethodType

CONTAINERS = (dict, list, set, frozenset, tuple, deque, partial, MethodType)


def _is_ours(module: object) -> bool:
    return str(module).startswith("barnabas.") and not str(module).startswith("barnabas.testing")


def _is_scaffolding(thing: object) -> bool:
    """The simulator's connections and the tests' own objects may form cycles."""
    return str(type(thing).__module__).startswith(("barnabas.testing", "tests."))


def _name(thing: object) -> str | None:
    """What to call an object, a function or a frame of the product. None for anything else."""
    if isinstance(thing, FrameType):
        return thing.f_code.co_qualname if _is_ours(thing.f_globals.get("__name__")) else None
    if isinstance(thing, FunctionType):
        return thing.__qualname__ if _is_ours(thing.__module__) else None
    return type(thing).__qualname__ if _is_ours(type(thing).__module__) else None


@contextmanager
def collector_off() -> Iterator[None]:
    """Within the block, only reference counts free objects. A collection merely lists garbage."""
    enabled = gc.isenabled()
    gc.collect()
    gc.disable()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        if enabled:
            gc.enable()


def take_cycles() -> Counter[str]:
    """Free the garbage since the last call. Returns the product's objects in its cycles."""
    gc.collect()
    found = _in_cycles({id(each): each for each in gc.garbage if not _is_scaffolding(each)})
    gc.garbage.clear()
    gc.set_debug(0)
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    return found


def _in_cycles(garbage: dict[int, object]) -> Counter[str]:
    """Peel off each object that lacks a referrer or a referent, until only cycles are left."""
    targets = {
        at: {*map(id, gc.get_referents(each))} & garbage.keys() for at, each in garbage.items()
    }
    sources: defaultdict[int, set[int]] = defaultdict(set)
    for at, ends in targets.items():
        for end in ends:
            sources[end].add(at)
    doubtful = list(garbage)
    while doubtful:
        at = doubtful.pop()
        if at in garbage and not (targets[at] and sources[at]):
            del garbage[at]
            for links, neighbours in ((sources, targets[at]), (targets, sources[at])):
                for neighbour in neighbours:
                    links[neighbour].discard(at)
                    doubtful.append(neighbour)
    return Counter(filter(None, map(_name, garbage.values())))


def live() -> Counter[str]:
    """The product's objects by class, and the entries of the containers that each class holds."""
    found: Counter[str] = Counter()
    owners = [(name, each) for each in gc.get_objects() if (name := _name(each))]
    found.update(name for name, _ in owners)
    owners += [(name, module) for name, module in list(sys.modules.items()) if _is_ours(name)]
    seen = {id(each) for _, each in owners}
    for name, owner in owners:
        held = [] if isinstance(owner, FunctionType | FrameType) else gc.get_referents(owner)
        while held:
            each = held.pop()
            if isinstance(each, CONTAINERS) and id(each) not in seen:
                seen.add(id(each))
                if getattr(each, "maxlen", None):
                    continue  # a bounded queue
                found[f"entries in {name}"] += len(each) if hasattr(each, "__len__") else 1
                held += gc.get_referents(each)
    return found


def grown(before: Counter[str], after: Counter[str], churned: int) -> dict[str, int]:
    """What has become more numerous, by at least one for each thing that was churned."""
    imported = {name for name in after.keys() - before.keys() if "in barnabas." in name}
    return {
        name: n for name, n in (after - before).items() if n >= churned and name not in imported
    }
