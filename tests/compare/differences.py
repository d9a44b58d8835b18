"""Which differences between two runs need a decision. Pure.

An error may become an answer, unless the scenario knows that answer to be wrong. A count may change
as long as it does not double. Every other difference needs one: another result, a new or reworded
error, a warning that comes or goes.
"""

import json
from typing import NamedTuple

NOTHING = "(nothing)"
LOAD_DEPENDENT = ("warnings", "count")
"""The kinds of observation that a stalled machine can change."""


class Difference(NamedTuple):
    name: str
    kind: str
    old: str
    new: str
    is_right: bool = False
    """Whether the scenario has checked the new result, and found it right."""

    def __str__(self):
        return f"{self.name}: {self.kind}\n  old: {self.old}\n  new: {self.new}"


def as_text(value):
    """A result as a `Difference` holds it."""
    return json.dumps(value, ensure_ascii=False, sort_keys=True)


def _is_under(name, others):
    parts = name.split("/")
    return any("/".join(parts[:end]) in others for end in range(1, len(parts) + 1))


def _answer(run, name):
    """The results under a name, to be shown beside the other side's error."""
    found = {key: value for key, value in run["result"].items() if _is_under(key, {name})}
    return as_text(found.get(name, found)) if found else NOTHING


def mended(old, new):
    """The errors that have become answers. Few are `checked`, so read them."""
    found = (
        Difference(name, "an error became an answer", text, _answer(new, name))
        for name, text in old["error"].items()
        if not _is_under(name, new["error"])
    )
    return [each for each in found if each.new != NOTHING]


def _errors(old, new, answered):
    for name in sorted({*old["error"], *new["error"]}):
        before, after = (run["error"].get(name) for run in (old, new))
        if before != after and not _is_under(name, answered):
            yield Difference(
                name, "error", before or _answer(old, name), after or _answer(new, name)
            )


def _changes(name, kind, old, new):
    before, after = old[kind], new[kind]
    if kind == "warnings":
        before, after = set(before.get(name, ())), set(after.get(name, ()))
        yield from (Difference(name, kind, each, NOTHING) for each in sorted(before - after))
        yield from (Difference(name, kind, NOTHING, each) for each in sorted(after - before))
    elif kind == "count":
        now, noise = after.get(name, (0, 0))
        was, noise = before.get(name, (0, noise))
        if now >= 2 * was and now > was + noise:
            yield Difference(name, kind, str(was), str(now))
    else:
        was, now = (as_text(each[name]) if name in each else NOTHING for each in (before, after))
        if was != now:
            yield Difference(name, kind, was, now, name in new["right"])


def differences(old, new):
    """Those that need a decision. `old` and `new` are what `Seen` has found."""
    answered = {each.name for each in mended(old, new)}
    found = list(_errors(old, new, answered))
    found += (
        Difference(name, "wrong answer", "an error", f"{as_text(new['result'][name])}, not {right}")
        for name, right in new["wrong"].items()
        if _is_under(name, answered)
    )
    # Under an error of only one side, the two sides have not done the same work.
    apart = old["error"].keys() ^ new["error"].keys()
    for kind in ("result", "warnings", "count"):
        for name in {**old[kind], **new[kind]}:
            if not _is_under(name, apart):
                found += _changes(name, kind, old, new)
    return found


def confirmed(first, second):
    """The differences of a first comparison, without the load-dependent ones that a second lacks."""

    def subject(each):
        return each[:2] if each.kind == "count" else each

    again = set(map(subject, second))
    return [e for e in first if e.kind not in LOAD_DEPENDENT or subject(e) in again]
