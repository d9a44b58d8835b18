"""All that the last release's manual shows still exists."""

import inspect
import json
from contextlib import suppress

from tests.project import public_manual
from tests.project.public_api import MODULES, SNAPSHOT, members, offered
from tests.support.paths import REPOSITORY
from tools.manual.api import exports

RELEASED = json.loads(SNAPSHOT.read_text())


def test_nothing_that_the_last_release_shows_is_gone(tmp_path):
    now, broken = offered(RELEASED, REPOSITORY, tmp_path), []
    for section, before in RELEASED.items():
        if section not in now:
            broken.append(f"{section} is gone")
            continue
        # What had to be given may become optional.
        usable = {*now[section], *(f"{each}!" for each in now[section])}
        broken += [f"{section}: {each} is gone" for each in before if each not in usable]
        required = [each for each in now[section] if each.endswith("!")]
        broken += [f"{section}: {each} is new" for each in required if each not in before]
    assert not broken, "\n".join(broken)


def test_the_next_snapshot_can_be_made_from_this_manual():
    """A page or heading that has moved would otherwise show only at the release."""
    shown = public_manual.shown(REPOSITORY)
    assert [name for name, found in shown.items() if not found and ":" not in name] == []


def public_values():
    for module in MODULES:
        for home, name, value in exports(module):
            yield f"{home}:{name}", value
            if inspect.isclass(value):
                special = [each for each in dir(value) if each.startswith("__")]
                for member in members(value) + special:
                    found = getattr(value, member, None)
                    yield f"{home}:{name}.{member}", getattr(found, "fget", found)


def test_every_public_signature_can_be_inspected():
    """Annotations are evaluated on demand, so one that only a type checker can resolve fails late."""
    failures = []
    for path, value in filter(lambda each: callable(each[1]), public_values()):
        try:
            with suppress(ValueError):  # Some built-in functions have no signature.
                inspect.signature(value)
        except Exception as error:
            failures.append(f"{path}: {error!r}")
    assert failures == []
