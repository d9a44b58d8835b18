"""Reads `barnabas.yaml`, for every command that takes it. docs/dev.md has the format."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import PurePath
from typing import Final, Literal, NamedTuple

from yaml import MappingNode, Node

from barnabas.operations.apply.document import Document, is_null
from barnabas.operations.apply.spec import (
    ALL_SECTIONS,
    DEV_SECTIONS,
    KeyOf,
    Spec,
    is_reference,
    read_value,
    spec_in,
)
from barnabas.operations.apply.webhooks import MAX_MESSAGE_BYTES, Webhook, read_webhook
from barnabas.operations.exits import Exit, Failure

OWN_LABELS: Final = ("dev", "node", "console", "registry", "gateway", "connect")
"""The labels of our own output, which a program cannot have as its name."""
_MAX_DEPTH: Final = 16
_NAMES: Final = ("reads", "writes", "group", "queue", "streams", "transactional_id")
"""The keys that list what a program uses, in the order of the fields of `Needs`."""
_RIGHTS: Final = (*_NAMES, "registers_schemas")


class Program(NamedTuple):
    """A shell command, with its additional variables and the patterns of more files to watch."""

    command: str
    variables: dict[str, str]
    watch: list[str]


class Connector(NamedTuple):
    """A connector's flat config. `place` names its file and line."""

    place: str
    config: dict[str, str]


class Needs(NamedTuple):
    """What a program or connector uses. A name that ends in `*` is a prefix."""

    place: str
    """Its file, line and name, for messages."""
    reads: tuple[str, ...] = ()
    writes: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    queues: tuple[str, ...] = ()
    streams: tuple[str, ...] = ()
    transactional_ids: tuple[str, ...] = ()
    registers_schemas: bool = False
    connector: Literal["", "sink", "source", "mirror"] = ""


class Application(NamedTuple):
    """All that a file says. `needs` also has the programs without a command, which run elsewhere."""

    spec: Spec
    programs: dict[str, Program]
    connectors: list[Connector]
    webhooks: list[Webhook]
    name: str | None
    needs: dict[str, Needs]
    of_connectors: dict[str, Needs]
    """The topics that the file gives for connectors whose settings don't name them."""
    fallbacks: dict[str, str]
    local_values: dict[object, str]
    secrets: set[str]
    """These three are as in `Document`."""
    mistakes: dict[str, Failure]
    """The entries that `keep_going` has left out."""


def read_application(
    path: str,
    key_of: KeyOf = lambda _: None,
    *,
    sections: Collection[str] = ALL_SECTIONS,
    deploying: bool = False,
    logins: bool = True,
    keep_going: Literal["", "connectors", "webhooks"] = "",
) -> Application:
    """Parse a file, and read the variables and files that it refers to.

    A part that is left out is not checked either, so its variables and files may be missing.

    Args:
        path: The file. It may be a pipe.
        key_of: Looks up a broker's config by name. Only the server's package has those definitions.
        sections: The sections to read.
        deploying: Leave out the programs' commands, and all that runs if the file has no `name`.
        logins: False leaves out `users`, `acls` and the webhooks' passwords.
        keep_going: In this section, leave out an entry that has a mistake, instead of raising.

    Raises:
        Failure: The file has a mistake. The message names its line.
    """
    file, mistakes = Document(path), dict[str, Failure]()

    @contextmanager
    def reading(section: str = "", entry: str = "") -> Iterator[None]:
        try:
            yield
        except RecursionError:
            raise Failure(f"{path} is nested too deeply, or contains itself.", Exit.USAGE) from None
        except Failure as error:
            if not section or section != keep_going:
                raise
            mistakes[entry] = error

    programs, needs, connectors, of_connectors, webhooks = {}, {}, [], {}, []
    with reading():
        found = {k: v for k, v in file.fields(file.root(), ALL_SECTIONS).items() if not is_null(v)}
        without = {*DEV_SECTIONS} if deploying and "name" not in found else set()
        without |= set() if logins else {"users", "acls"}
        given = {k: v for k, v in found.items() if k in sections and k not in without}
        spec = spec_in(file, {k: v for k, v in given.items() if k not in DEV_SECTIONS}, key_of)
        spec.left_out = [each for each in found if each not in spec.sections]
        name = spec.name = file.text(found["name"]) if "name" in found else None
        if name is not None and not re.fullmatch(r"[A-Za-z0-9_-]{1,40}", name):
            raise file.error(found["name"], "the name has 1 to 40 of a-z, A-Z, 0-9, '_' and '-'.")
        # A topic's config may happen to have the same value as a connector's setting.
        file.local_values, file.secrets = {}, set()
        for each, node in file.mapping(given.get("programs")).items():
            keys = _fields(file, each, node, is_named=bool(name))
            needs[each] = _needs(file, f"the program {each}", node, keys)
            if "command" in keys and not deploying:
                programs[each] = _program(file, node, keys)
        for each, node in file.mapping(given.get("connectors")).items():
            with reading("connectors", each):
                connector, of_connectors[each] = _connector(file, each, node, is_named=bool(name))
                connectors.append(connector)
        for each, node in file.mapping(given.get("webhooks")).items():
            with reading("webhooks", each):
                webhooks.append(hook := read_webhook(file, each, node, logins))
                configs = spec.webhook_topics.setdefault(hook.topic, {})
                if hook.scheme == "github":
                    configs["max.message.bytes"] = str(MAX_MESSAGE_BYTES)
    # To hide a value as short as "1" would only garble messages.
    secrets = {each for each in file.secrets if len(each) > 3}
    read = file.fallbacks, file.local_values, secrets, mistakes
    return Application(spec, programs, connectors, webhooks, name, needs, of_connectors, *read)


def has_connectors(documents: Sequence[Mapping[str, object]]) -> bool:
    """Whether a file that is given to Connect is an application's, and not a connector's own."""
    return (
        isinstance(documents[0].get("connectors"), dict) and "connector.class" not in documents[0]
    )


def _fields(file: Document, name: str, node: Node, *, is_named: bool) -> dict[str, Node]:
    """Check a program's name, and return its keys."""
    if name in OWN_LABELS:
        raise file.error(node, f"{name} labels Barnabas's own output. Choose another name.")
    if not re.fullmatch(r"\w[\w.-]{0,39}", name):
        raise file.error(node, "a program's name has 1 to 40 letters, digits, '.', '_' and '-'.")
    is_long = isinstance(node, MappingNode)
    given = (
        file.fields(node, ("command", "env", "watch", *_RIGHTS)) if is_long else {"command": node}
    )
    if "command" not in given and (not given or given.keys() - _RIGHTS):
        raise file.error(node, f"{name} needs a command, such as `command: python {name}.py`.")
    if given.keys() & _RIGHTS and not is_named:
        hint = "Begin the file with one, as in `name: shop`."
        raise file.error(node, f"the login of {name} needs the application's name. {hint}")
    if is_named and name.startswith(("connector.", "webhook.")):
        raise file.error(
            node, f"{name} is the login of a {name.split('.')[0]}. Choose another name."
        )
    return given


def _needs(file: Document, owner: str, node: Node, given: Mapping[str, Node]) -> Needs:
    reads, writes, groups, queues, streams, ids = (_names(file, k, given.get(k)) for k in _NAMES)
    registers = file.flag(given.get("registers_schemas"))
    return Needs(_place(file, node, owner), reads, writes, groups, queues, streams, ids, registers)


def _names(file: Document, key: str, node: Node | None) -> tuple[str, ...]:
    topic = "[A-Za-z0-9._-]{1,249}"
    if key in ("queue", "streams"):
        form, rule = topic, "a name has a-z, A-Z, 0-9, '.', '_' and '-'"
    elif key in ("reads", "writes"):
        form, rule = (
            rf"{topic}\*?|\*",
            "a topic has a-z, A-Z, 0-9, '.', '_' and '-', and may end in *",
        )
    else:
        form, rule = r"[^*,\0]+\*?|\*", "a name has no comma, and * only at its end"
    for each in file.items(node):
        if is_null(each) or not re.fullmatch(form, file.text(each)):
            raise file.error(each, f"in `{key}`, {rule}. Write several as [a, b].")
    return tuple(file.texts(node))


def _place(file: Document, node: Node, owner: str) -> str:
    return f"{file.path}, line {node.start_mark.line + 1}: {owner}"


def _program(file: Document, node: Node, given: Mapping[str, Node]) -> Program:
    command = file.text(given["command"])
    if "\xa0" in command.partition(" ")[0]:
        raise file.error(node, "the command has no-break spaces. Replace them with spaces.")
    variables = {key: _value(file, each) for key, each in file.mapping(given.get("env")).items()}
    if "\0" in "".join((command, *variables, *variables.values())) or "=" in "".join(variables):
        raise file.error(node, "a command or variable has a character that no process accepts.")
    watch = file.texts(given.get("watch"))
    for parts in (PurePath(each).parts for each in watch):
        if PurePath(*parts).anchor or any("**" in each != "**" for each in parts):
            raise file.error(given["watch"], 'expected relative paths, such as "src/**/*.py".')
    return Program(command, variables, watch)


def _connector(file: Document, name: str, node: Node, *, is_named: bool) -> tuple[Connector, Needs]:
    # In a file without a name, these two may be settings of the user's own connector.
    keys = ("reads", "writes") if is_named else ()
    given = {key: each for key, each in file.mapping(node).items() if key in keys}
    needs = _needs(file, f"the connector {name}", node, given)
    return Connector(needs.place, _config(file, name, node, keys)), needs


def _config(file: Document, name: str, node: Node, without: Sequence[str]) -> dict[str, str]:
    config = {k: v for k, v in _settings(file, node, "", _MAX_DEPTH) if k not in without}
    if "connector.class" not in config:
        raise file.error(node, f"{name} needs a class, such as `connector.class: SqlSink`.")
    if config.setdefault("name", name) != name:
        raise file.error(node, f"the connector {name} has another name in its settings.")
    return config


def _settings(file: Document, node: Node, prefix: str, depth: int) -> Iterator[tuple[str, str]]:
    """Yield flat settings. Nested keys are joined with dots, as in a connector's own file."""
    if not depth:
        raise file.error(node, "the settings are nested too deeply, or contain themselves.")
    for key, value in file.mapping(node).items():
        if isinstance(value, MappingNode) and not is_reference(file, value):
            yield from _settings(file, value, f"{prefix}{key}.", depth - 1)
        elif not is_null(value, ("null", "~")):
            yield f"{prefix}{key}", _value(file, value)


def _value(file: Document, node: Node) -> str:
    if isinstance(node, MappingNode):
        return read_value(file, node)
    return "" if is_null(node, [""]) else ",".join(file.texts(node))
