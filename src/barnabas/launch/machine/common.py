"""Keeps `common.properties` and the machines' `server.properties` in step.

A machine that lacks the others' retention would delete their records, so a new one starts with all
the common settings. Operators may edit both kinds of file. Each setting is therefore merged three
ways, against the common file as it was at the last run:

- A change in the common file goes to each machine that still has the former value.
- A change that all machines share goes to the common file.
- If both have happened and disagree, the run fails.
- Any other value is the machine's own. It stays, and every run names it.

Deleting a setting is a change like any other. Notes name no values, which may be secrets.
"""

import re
from collections.abc import Collection
from typing import Final

from barnabas.operations.exits import Exit, Failure
from barnabas.properties import ConfigError, dump, load_handwritten
from barnabas.server.config import support
from barnabas.server.config.own import SERVICE_USERS

COMMON: Final = "common.properties"
_SUPER_USERS: Final = "super.users"
NODE_PRINCIPALS: Final = ("User:node-a", "User:node-b", "User:CN=node")
#: Matches a comment, or a setting with its continuation lines and any pasted PEM text.
_ENTRY: Final = re.compile(
    r"[ \t\f]*[#!].*\n|(?:\s{0,80}-----BEGIN [^-]+-----[\w+/=\s]+-----END|\\[\s\S]|[^\\\n])*\n"
)


class Settings:
    """A .properties file whose other lines stay as they are when a setting changes."""

    def __init__(self, path: str, text: str) -> None:
        """Parse `text`. Raises `Failure`, which names `path`."""
        self.path, self.text = path, text
        try:
            values, self.strays = load_handwritten(text)
        except ConfigError as error:
            raise Failure(f"{path}: {error}", Exit.USAGE) from None
        self.values = {name: value.strip() for name, value in values.items()}

    def differences(self, other: Settings) -> list[str]:
        """The names of the settings that differ, or that only one of the files has."""
        ours, theirs = self.values, other.values
        return [name for name in ours | theirs if ours.get(name) != theirs.get(name)]

    def count(self, name: str) -> int:
        """How many lines set `name`."""
        return sum(each == name for each, _ in self._entries())

    def taking(self, names: Collection[str], source: Settings) -> Settings:
        """A copy in which the settings `names` are as in `source`, or absent if it lacks them."""
        new = {name: text for name, text in source._entries() if name in names}
        kept = [new.pop(name, "") if name in names else text for name, text in self._entries()]
        return Settings(self.path, "".join([*kept, *new.values()])) if names else self

    def _entries(self) -> list[tuple[str | None, str]]:
        text = self.text.removesuffix("\n")
        # A backslash at the end of the file must not continue into a line that is added later.
        entries = _ENTRY.findall(text + ("\n\n" if text.endswith("\\") else "\n"))
        return [(next(iter(load_handwritten(each)[0]), None), each) for each in entries]


def keep_super_users(settings: Settings, last: Settings, notes: list[str]) -> Settings:
    """Return `settings`, with `last`'s super users if a new one has displaced the nodes' own.

    That happens when an operator appends a line, because only a setting's last line counts.
    """
    given, former = (
        [user for each in one.values.get(_SUPER_USERS, "").split(";") if (user := each.strip())]
        for one in (settings, last)
    )
    lost = set(former).difference(given)
    is_appended = settings.count(_SUPER_USERS) > 1
    if (set(given).issubset(former) and not is_appended) or lost.isdisjoint(NODE_PRINCIPALS):
        return settings
    notes.append(f"{settings.path} keeps its former super users too, as the nodes need their own.")
    users = ";".join(dict.fromkeys([*former, *given]))
    # In a value, these two characters need no escape.
    line = dump({_SUPER_USERS: users}).replace("\\:", ":").replace("\\=", "=")
    return settings.taking([_SUPER_USERS], Settings(settings.path, line))


def with_service_user(settings: Settings, user: str) -> Settings:
    """Return `settings` with `user` among those that a team's `apply --prune` must keep."""
    users = re.findall(r"[^,\s]+", settings.values.get(SERVICE_USERS, ""))
    line = dump({SERVICE_USERS: ",".join(dict.fromkeys([*users, user]))})
    return settings.taking([SERVICE_USERS], Settings(settings.path, line))


def take_over(
    common: Settings, last: Settings, machines: list[Settings], per_machine: Collection[str]
) -> Settings:
    """Return `common` with the changes since `last` that all `machines` share. Raises `Failure`."""
    if common.strays:
        raise Failure(f"{COMMON}: line {common.strays[0]} is not NAME=VALUE.", Exit.USAGE)
    if misplaced := [name for name in common.values if name in per_machine]:
        text = f"{COMMON} cannot have {', '.join(misplaced)}, which is set for each machine."
        raise Failure(text, Exit.USAGE)
    if not machines:
        return common
    first = machines[0]
    shared = set(first.differences(last)).intersection(first.differences(common))
    shared = shared.difference(per_machine, *map(first.differences, machines))
    if disputed := sorted(shared.intersection(common.differences(last))):
        text = f"{', '.join(disputed)} changed in {COMMON}, and in another way on all machines."
        raise Failure(text, Exit.USAGE, f"Give {COMMON} the machines' value for one run.")
    return common.taking(shared, first)


def follow(machine: Settings, last: Settings, common: Settings, notes: list[str]) -> Settings:
    """Return `machine` with the changes from `last` to `common`, except where it has its own value.

    Raises `Failure` if they would keep the node from starting. New warnings are added to `notes`.
    """
    names = set(common.differences(last)).difference(machine.differences(last))
    if not names:
        return machine
    changed = machine.taking(names, common)
    before, after = support.check(machine.values), support.check(changed.values)
    if errors := [each for each in after.errors if each not in before.errors]:
        raise Failure(f"{COMMON} would make {machine.path} invalid: {' '.join(errors)}", Exit.USAGE)
    notes.append(f"The machines follow {COMMON} in: {', '.join(sorted(names))}.")
    notes += [f"warning: {each}" for each in after.warnings if each not in before.warnings]
    return changed
