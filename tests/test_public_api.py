"""The public API of the last release still exists: names, parameters, commands, options, configs.

`public_api.json` is what this file prints when it is run against that release. A release may add to
it, and may take nothing away.
"""

import enum
import importlib
import inspect
import json
import re
from pathlib import Path

import click

MODULES = [
    "barnabas",
    "barnabas.sync",
    "barnabas.admin",
    "barnabas.serialization",
    "barnabas.testing",
    "barnabas.testing.checkers",
    "barnabas.testing.sim",
    "barnabas.testing.pytest_plugin",
    "barnabas.client.errors",
]
SNAPSHOT = Path(__file__).with_name("public_api.json")


def parameters(function):
    """Positional parameters with their places, and keywords; `!` marks what must be given."""
    try:
        found = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return []
    return [
        (each.name if each.kind is each.KEYWORD_ONLY else f"{at}:{each.name}")
        + ("!" if each.default is each.empty else "")
        for at, each in enumerate(found)
        if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
    ]


def names(module):
    own = (n for n, v in vars(module).items() if getattr(v, "__module__", "") == module.__name__)
    return [name for name in getattr(module, "__all__", None) or own if not name.startswith("_")]


def python_api():
    from barnabas.wire.errors import ErrorCode

    yield "ErrorCode", [f"{code.name}={code.value}" for code in ErrorCode]
    for module in map(importlib.import_module, MODULES):
        yield module.__name__, names(module)
        for name in names(module):
            value, path = getattr(module, name), f"{module.__name__}.{name}"
            if isinstance(value, enum.EnumType):
                yield path, list(value.__members__)
            elif inspect.isclass(value):
                ours = [each for each in value.__mro__ if each.__module__.startswith("barnabas")]
                members = sorted({n for each in ours for n in vars(each) if not n.startswith("_")})
                yield path, members + parameters(value)
                yield from (
                    (f"{path}.{n}", parameters(getattr(value, n)))
                    for n in members
                    if inspect.isfunction(getattr(value, n))
                )
            elif inspect.isfunction(value):
                yield path, parameters(value)


def commands(command, path):
    yield (
        path,
        [option for each in command.params for option in each.opts if option.startswith("-")],
    )
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from commands(command.get_command(context, name), f"{path} {name}")


def metrics():
    from urllib.request import urlopen

    from barnabas.sync import Producer
    from barnabas.testing import Broker

    with Broker({"barnabas.metrics.listener": "127.0.0.1:0"}) as broker:
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("t", b"x").result()
        with urlopen(f"http://127.0.0.1:{broker._node.monitor_address[1]}/metrics") as page:
            return re.findall(r"(?m)^# TYPE (\S+)", page.read().decode())


def public_api():
    from barnabas.cli.main import cli
    from barnabas.config import definitions, own
    from barnabas.config.support import support_of

    works = [
        name for name in (*own.BROKER, *definitions.BROKER) if support_of(name).status == "works"
    ]
    return {
        **dict(python_api()),
        **dict(commands(cli, "$ barnabas")),
        "configs": works,
        "metrics": metrics(),
    }


def test_nothing_of_the_last_release_is_gone():
    now, broken = public_api(), []
    for path, before in json.loads(SNAPSHOT.read_text()).items():
        if path not in now:
            broken.append(f"{path} is gone")
            continue
        optional = [f"{each}!" for each in now[path]]  # what had to be given need not any more
        broken += [f"{path}: {each} is gone" for each in before if each not in now[path] + optional]
        broken += [
            f"{path}: {each} is new" for each in now[path] if "!" in each and each not in before
        ]
    assert broken == []


if __name__ == "__main__":
    lines = (f"{json.dumps(path)}: {json.dumps(found)}" for path, found in public_api().items())
    print("{\n" + ",\n".join(lines) + "\n}")
