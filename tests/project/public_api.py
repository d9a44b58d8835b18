"""The public API: what the last release's manual shows, and what the code offers of that.

    python -m tests.project.public_api [ROOT]

This replaces `public_api.json` with the public API of the checkout at ROOT, by default this one.
Another checkout needs `PYTHONPATH=ROOT/src`. An entry is kept if that code offers it and that
manual shows it (`public_manual.py`).

An entry starts with its subject, such as a parameter or an option, which the manual must name. A
parameter has its position before it, an attribute a dot, and a base class `<`. An entry that ends
in `!` must be given, so a new one of those breaks callers too. In a section `FAMILY: PART`, the
manual's names for the family apply.
"""

import enum
import inspect
import json
import logging
import re
import sys
import tempfile
from annotationlib import Format, get_annotations
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import click
import pytest

import barnabas
from tests.project import public_file, public_gateway, public_manual, public_services
from tests.support.paths import REPOSITORY
from tools.manual import api

MODULES = list(api.MODULES)
SNAPSHOT = Path(__file__).with_name("public_api.json")
PACKAGE = Path(barnabas.__file__).parent


def names(module):
    """What a module exports, read apart from the generator of the reference."""
    own = (n for n, v in vars(module).items() if getattr(v, "__module__", "") == module.__name__)
    lazy = [*getattr(module, "_PLACES", ()), *(set(dir(module)) - {*vars(module), "testing"})]
    exported = getattr(module, "__all__", None) or [*lazy, *own]
    return sorted({name for name in exported if not name.startswith("_")})


def members(kind):
    ours = [each for each in kind.__mro__ if each.__module__.startswith("barnabas")]
    fields = [name for each in ours for name in get_annotations(each, format=Format.STRING)]
    found = {*fields, *(name for each in ours for name in vars(each))}
    return sorted(name for name in found if not name.startswith("_"))


def python_api():
    """The path of each module, class and function that this code exports, with what it contains."""
    for module in map(import_module, MODULES):
        yield module.__name__, names(module)
        for name in names(module):
            if inspect.isclass(value := getattr(module, name)):
                methods = [n for n in members(value) if inspect.isroutine(getattr(value, n, None))]
                yield from ((f"{module.__name__}.{name}.{each}", []) for each in methods)


def documented_imports():
    """`module:name` of each import in this checkout's manual and examples."""
    examples = "".join(each.read_text("utf-8") for each in REPOSITORY.glob("examples/**/*.py"))
    return sorted(public_manual.imports(public_manual.Manual(REPOSITORY).everything + examples))


def parameters(function):
    with suppress(ValueError):  # A class with a built-in constructor has no signature.
        given = inspect.signature(function).parameters.values()
        for at, each in enumerate(each for each in given if each.name != "self"):
            if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                yield "*" if each.kind is each.VAR_POSITIONAL else "**"
            else:
                position = "" if each.kind is each.KEYWORD_ONLY else f"{at}:"
                yield position + each.name + "!" * (each.default is each.empty)


def uses_of(value):
    """How a program can use a class or a function."""
    if isinstance(value, enum.EnumType):
        yield from (f".{name}={each.value!r}" for name, each in value.__members__.items())
    elif inspect.isclass(value) or (inspect.isroutine(value) and callable(value)):
        yield from parameters(value)
    if inspect.iscoroutinefunction(value):
        yield "async!"
    if inspect.isclass(value):
        constants = getattr(value, "__members__", ())
        yield from (f".{each}" for each in members(value) if each not in constants)
        yield from (each for each in dir(value) if each.startswith("__"))
        yield from (f"<{each.__name__}" for each in value.__mro__[1:])


def find(path):
    """The value of `module:name` or `module:Class.member` in a list, which is empty if it is gone."""
    with suppress(ImportError, AttributeError):
        return [resolve_name(path)]
    return []


def python_names(wanted):
    for path in (each for each in wanted if each.startswith("barnabas")):
        if ":" in path:
            yield from ((path, list(uses_of(value))) for value in find(path))
        else:
            yield path, [name for name in sorted(wanted[path]) if find(f"{path}:{name}")]
    yield "documented imports", list(filter(find, sorted(wanted["documented imports"])))
    kind = type(pytest.fixture(lambda: None))
    plugin = import_module("barnabas.testing.pytest_plugin")
    yield "pytest fixtures", [name for name, each in vars(plugin).items() if isinstance(each, kind)]


def subcommands(command, path):
    yield path, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from subcommands(command.get_command(context, name), f"{path} {name}")


def commands(root, name):
    for path, command in subcommands(root, name):
        yield path, [option for each in command.params for option in each.opts if option[0] == "-"]


def usage(command):
    """Options, arguments by their places, what is required or repeatable, choices and variables."""
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for each in command.params:
        spellings = [*sorted(each.opts, key=len, reverse=True), *each.secondary_opts]
        name, *others = [f"argument {arguments.index(each)}"] if each in arguments else spellings
        yield from (name + "!" * each.required, *others)
        if each.multiple or each.nargs == -1:
            yield f"{name} repeats"
        if getattr(each, "is_flag", False):
            yield f"{name} is a flag"
        if each.envvar:
            yield f"{name} from {each.envvar}"
        yield from (f"{name}={choice}" for choice in getattr(each.type, "choices", ()))


def command_line():
    from barnabas.cli.main import cli

    for path, command in subcommands(cli, "$ barnabas"):
        yield path, list(usage(command))


def named_in_the_source():
    """What only a particular state brings out is looked for as a string."""
    text = "".join(each.read_text("utf-8") for each in sorted(PACKAGE.rglob("*.py")))
    yield "loggers", re.findall(r'get_?[lL]ogger\("(barnabas[\w.]*)"', text)
    yield "environment variables", re.findall(r'"(BARNABAS_[A-Z_]+)"', text)
    yield "metrics of a node: of its brokers", re.findall(r'"(barnabas_broker_\w+)"', text)
    text = "".join(each.read_text("utf-8") for each in sorted(PACKAGE.glob("console/**/*.js")))
    fields = re.findall(r'(?:query\.(?:get|getAll|has)|\binput|search\)\.get)\("(\w+)"', text)
    formats = ["key_format", "value_format"] if "${part.toLowerCase()}_format" in text else []
    pages = re.findall(r'\["(\w+)", "[^"]*", \w+Page', text)
    yield "address of a dashboard", pages + fields + formats


def offered(wanted, root, folder):
    """What the code offers. What can't be listed is tried, if `wanted` has it."""
    found = [
        *python_names(wanted),
        *command_line(),
        *named_in_the_source(),
        *public_services.offered(wanted, root, folder),
        *public_file.known_keys(wanted, folder),
        *public_gateway.offered(),
    ]
    return {section: list(dict.fromkeys(entries)) for section, entries in found}


def is_shown(entry, names):
    if isinstance(names, re.Pattern):
        return bool(names.match(entry))
    return re.match(r"(?:\d+:)?([^ =!]*)", entry)[1] in names


def replace_snapshot(root):
    assert PACKAGE.is_relative_to(root), f"set PYTHONPATH={root}/src"
    shown = public_manual.shown(root)
    with tempfile.TemporaryDirectory() as folder:
        found = offered(shown | public_services.candidates(), root, folder)
    families = {section: section.partition(": ")[0] for section in found}
    assert not (lacking := shown.keys() - families.values()), f"the code lacks {sorted(lacking)}"
    kept = {
        section: [each for each in found[section] if is_shown(each, shown[family])]
        for section, family in sorted(families.items())
        if family in shown
    }
    lines = (f"{json.dumps(section)}: {json.dumps(entries)}" for section, entries in kept.items())
    SNAPSHOT.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    logging.disable(logging.WARNING)  # The probes give settings that have no effect.
    replace_snapshot(Path(*sys.argv[1:]).resolve() if sys.argv[1:] else REPOSITORY)
