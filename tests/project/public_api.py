"""What the public API consists of: names, parameters, commands, options, configs,
plugins and their settings, routes, metrics, loggers, fixtures, extras, environment variables, Make's
targets, Kafka's scripts, the image's variables and paths, the keys of barnabas.yaml, and every import that its documents
show.

`python -m tests.project.public_api` adds the checkout to `public_api.json`, and takes nothing away.
An entry that ends in `!` must be given, so a new one of those breaks callers too.

Client configs, keys and most routes are probed: the test tries the released ones on the real thing, so it
does not matter how the code holds them. Only `candidates`, which finds new ones, reads their tables.
"""

import enum
import importlib
import inspect
import json
import re
import socket
import tempfile
import tomllib
from contextlib import closing, redirect_stderr, redirect_stdout, suppress
from dataclasses import fields
from functools import partial
from http.client import HTTPConnection
from io import StringIO
from pathlib import Path
from unittest.mock import Mock

import click

import barnabas
from tests.project import public_file, public_gateway
from tests.support.paths import REPOSITORY

MODULES = [
    "barnabas",
    "barnabas.sync",
    "barnabas.admin",
    "barnabas.events",
    "barnabas.serialization",
    "barnabas.testing",
    "barnabas.testing.checkers",
    "barnabas.streams",
    "barnabas.streams.testing",
    "barnabas.connect",
    "barnabas.connect.testing",
    "barnabas.sql",
    "barnabas.gateway",
    "barnabas.metrics",
    "barnabas.testing.pytest_plugin",
    "barnabas.client.errors",
    "barnabas.wire.errors",
]
UNEXPORTED = ["barnabas.testing.faults:Faults"]
"""Classes that users reach through an attribute."""
PROTOCOLS = "enter exit aenter aexit iter aiter next anext await len getitem contains call"
SNAPSHOT = Path(__file__).with_name("public_api.json")

PACKAGE = Path(barnabas.__file__).parent


def parameters(function):
    """Positional parameters with their places, and keywords; `!` marks what must be given."""
    try:
        found = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
        return []
    return [
        (each.name if each.kind is each.KEYWORD_ONLY else f"{at}:{each.name}")
        + ("!" if each.default is each.empty else "")
        for at, each in enumerate(found)
        if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
    ]


def names(module):
    own = (n for n, v in vars(module).items() if getattr(v, "__module__", "") == module.__name__)
    lazy = [*getattr(module, "_PLACES", ()), *(set(dir(module)) - {*vars(module), "testing"})]
    exported = getattr(module, "__all__", None) or [*lazy, *own]
    return sorted({name for name in exported if not name.startswith("_")})


def documented_imports():
    """`module:name` of each import in the README, the manual and the examples."""
    pages = [
        REPOSITORY / "README.md",
        *REPOSITORY.glob("docs/**/*.md"),
        *REPOSITORY.glob("examples/**/*.py"),
    ]
    text = "".join(page.read_text() for page in pages)
    found = re.findall(r"from (barnabas[\w.]*) import (\([^)]*\)|[\w, ]+)", text)
    listed = ((module, re.sub(r" as \w+", "", given)) for module, given in found)
    return sorted({f"{m}:{name}" for m, given in listed for name in re.findall(r"\w+", given)})


def plugins():
    from barnabas.connect.plugins import Plugins

    for plugin in Plugins().all:
        settings = [each.name for each in getattr(plugin.load(), "settings", ())]
        yield f"{plugin.kind} {plugin.name}", sorted(plugin.names) + settings
        choices = [
            f"{each.name}={choice}"
            for each in getattr(plugin.load(), "settings", ())
            for choice in each.choices or ()
        ]
        if choices:
            yield f"choices of {plugin.kind} {plugin.name}", choices


def connect_routes():
    from barnabas.connect.rest.app import Api

    routes = Api.routes(Mock(spec=Api))
    return [f"{method} {route.path}" for route in routes for method in sorted(route.methods)]


def named_in_the_source():
    text = "".join(each.read_text() for each in PACKAGE.rglob("*.py"))
    loggers = set(re.findall(r'get_?[lL]ogger\(f?"(barnabas[\w.]*)["{]', text))
    yield "loggers", sorted(loggers)
    yield "environment variables", sorted(set(re.findall(r'"(_?BARNABAS_[A-Z_]+)"', text)))


def members(kind):
    ours = [each for each in kind.__mro__ if each.__module__.startswith("barnabas")]
    return sorted({name for each in ours for name in vars(each) if not name.startswith("_")})


def signatures(path, value):
    if isinstance(value, enum.EnumType):
        yield path, list(value.__members__)
    elif inspect.isclass(value):
        yield path, members(value) + parameters(value)
        for name in members(value):
            if inspect.isfunction(member := getattr(value, name)) or inspect.ismethod(member):
                yield f"{path}.{name}", parameters(member)
    elif inspect.isfunction(value):
        yield path, parameters(value)


def python_api():
    from barnabas.wire.errors import ErrorCode

    yield "ErrorCode", [f"{code.name}={code.value}" for code in ErrorCode]
    for module in map(importlib.import_module, MODULES):
        yield module.__name__, names(module)
        for name in names(module):
            yield from signatures(f"{module.__name__}.{name}", getattr(module, name))


def imported(imports):
    """The signatures of `module:name`, for each of `imports`."""
    for module, name in (each.split(":") for each in imports):
        value = getattr(__import__(module, fromlist=[name]), name)
        yield from signatures(f"{module}.{name}", value)


def uses_of_classes():
    """What signatures do not show: `with`, `for` and the like, and which `except` catches an error."""
    modules = map(importlib.import_module, MODULES)
    values = {f"{m.__name__}.{name}": getattr(m, name) for m in modules for name in names(m)}
    classes = {path: value for path, value in values.items() if inspect.isclass(value)}
    for path, kind in classes.items():
        uses = [f"__{each}__" for each in PROTOCOLS.split() if f"__{each}__" in dir(kind)]
        if issubclass(kind, BaseException):
            uses += [
                f"except {base.__name__}"
                for base in kind.__mro__[1:-2]
                if base in classes.values() or base.__module__ == "builtins"
            ]
        if uses and not isinstance(kind, enum.EnumType):
            yield f"uses of {path}", uses


def fixtures():
    import pytest

    from barnabas.testing import pytest_plugin

    kind = type(pytest.fixture(lambda: None))
    return [n for n, v in vars(pytest_plugin).items() if isinstance(v, kind) and n[0] != "_"]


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
    """Arguments by their places, what is required or repeatable, choices, and variables."""
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for each in command.params:
        name = f"argument {arguments.index(each)}" if each in arguments else max(each.opts, key=len)
        if each.required or each in arguments:
            yield name + "!" * each.required
        if each.multiple or each.nargs == -1:
            yield f"{name} repeats"
        if getattr(each, "is_flag", False):
            yield f"{name} is a flag"
        if each.envvar:
            yield f"{name} from {each.envvar}"
        yield from each.secondary_opts
        yield from (f"{name}={choice}" for choice in getattr(each.type, "choices", ()))


def command_line():
    from barnabas.cli.main import cli

    yield from commands(cli, "$ barnabas")
    for path, command in subcommands(cli, "usage of barnabas"):
        yield path, list(usage(command))


def script_flags(path, main, *command):
    """The flags in the help of one of Kafka's scripts, and in that of each of its subcommands."""
    from barnabas.cli.scripts.flags import Finished

    with redirect_stdout(StringIO()) as shown, redirect_stderr(shown), suppress(Finished):
        main([*command, "--help"])
    yield path, sorted(set(re.findall(r"(?<=\s)--?[a-zA-Z][\w.-]*", shown.getvalue())))
    if not command and (listed := re.search(r"\{([\w,-]+)\}", shown.getvalue())):
        for name in listed[1].split(","):
            yield from script_flags(f"{path} {name}", main, name)


def scripts_and_image():
    from barnabas.cli.scripts import SCRIPTS
    from barnabas.container.environment import IMAGES

    for name, module in SCRIPTS.items():
        yield from script_flags(f"$ {name}", importlib.import_module(module).main)
    variables = {name for each in IMAGES for name in each.variables | each.unused}
    paths = {path for each in IMAGES for path in (*each.data, *each.config_files, *each.scripts)}
    yield "variables of the image", sorted(variables)
    yield "paths of the image", sorted(paths)


def packaging():
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    yield "extras", list(project["optional-dependencies"])
    yield "entry points", [*project["scripts"], *project["entry-points"]]
    text = re.sub(r"#.*", "", (REPOSITORY / "Makefile").read_text())
    yield "targets of Make", re.findall(r"(?m)^([a-z-]+):(?! export)", text)
    flags = re.findall(r"(?m)^(export )?([A-Z_]+) *\?=", text)
    yield "flags of Make", [name for exported, name in flags if exported or f"$({name})" in text]


def server_configs():
    from barnabas.connect.runtime import connector_config, worker_config
    from barnabas.server.config import definitions, own
    from barnabas.server.config.support import support_of, topic_support_of

    broker, topic = [*own.BROKER, *definitions.BROKER], [*own.TOPIC, *definitions.TOPIC]
    yield "configs", [name for name in broker if support_of(name).status == "works"]
    yield "configs of topics", [name for name in topic if topic_support_of(name).status == "works"]
    yield "configs of groups", [*own.GROUP, *definitions.GROUP]
    yield "configs of client metrics", list(definitions.CLIENT_METRICS)
    yield "configs of Connect workers", [each.name for each in worker_config.SETTINGS]
    for kind, settings in connector_config.BY_KIND.items():
        yield f"configs of every {kind}", [s.name for s in (*connector_config.COMMON, *settings)]


def topology():
    from barnabas.serialization import String
    from barnabas.streams import StreamsBuilder

    builder = StreamsBuilder()
    builder.stream("t", key=String(), value=String()).group_by_key().count(store="STORE")
    return builder.build()


def client_configs(wanted, client):
    """A name is known unless a constructor refuses it in the words that it has for a made-up one."""
    from barnabas.streams import KafkaStreams

    def refusal(make, config, name):
        try:
            make({name: "1", **config, "bootstrap.servers": client["bootstrap_servers"]})
        except (ValueError, TypeError) as error:
            return str(error).partition(name)[0]
        return None

    for kind, make, config in [
        ("Producer", barnabas.Producer, {}),
        ("Consumer", barnabas.Consumer, {}),
        ("ShareConsumer", partial(barnabas.ShareConsumer, "t"), {"group.id": "g"}),
        ("Admin", barnabas.Admin, {}),
        ("KafkaStreams", partial(KafkaStreams, topology()), {"application.id": "a"}),
    ]:
        path, unknown = f"configs of {kind}", refusal(make, config, "made.up")
        assert unknown
        yield path, [name for name in wanted[path] if refusal(make, config, name) != unknown]


def request(port, route):
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as link:
        link.request(*route.replace("*", "1").split(), headers={"Content-Type": "application/json"})
        response = link.getresponse()
        return response.status, response.read().decode()


def served(port, routes):
    """Those of `routes` whose response is not that of a made-up path or a wrong method."""
    unknown = request(port, "GET /made-up")
    assert unknown == request(port, "GET /made/up")
    return [each for each in routes if (got := request(port, each)) != unknown and got[0] != 405]


def registry(wanted):
    from barnabas.registry.server import RegistryThread

    with RegistryThread() as running:
        yield "routes of the registry", served(running.port, wanted["routes of the registry"])


def console():
    from barnabas.console.api import Api
    from barnabas.console.config import ConsoleConfig

    operations = Api(ConsoleConfig({}, {}, {}), [], Mock()).operations
    yield "routes of the console", [f"POST /api/{name}" for name in operations]
    text = "".join(each.read_text() for each in sorted(PACKAGE.glob("console/**/*.js")))
    tables = "".join(re.findall(r"(?s)const (?:SECTIONS|TABS) = (.*?\]);\n", text))
    entries = re.findall(r'\["([\w/-]*)", "[^"]*"(, \w+Page)?', tables)
    pages = [f"#/{key}" if is_page else f"tab {key}" for key, is_page in entries]
    pages += [f"#/{key}" for key in re.findall(r'first === "(\w+)"', text)]
    queries = re.findall(r'(?:query\.(?:get|getAll|has)|\binput|search\)\.get)\("(\w+)"', text)
    if "${part.toLowerCase()}_format" in text:
        queries += ["key_format", "value_format"]
    yield "addresses of the console", pages + sorted({f"?{name}" for name in queries})


def use_every_service(client):
    """Some metrics of a node appear only with their first use."""
    from barnabas.sync import Admin, Producer, ShareConsumer

    with Producer(**client, transactional_id="t") as producer, Admin(**client) as admin:
        producer.init_transactions()
        with producer.transaction():
            producer.send("t", b"x", key=b"KEY", partition=0)
            producer.send_offsets_to_transaction({("t", 0): 0}, "readers")
        admin.alter_share_group_offsets("workers", {("t", 0): 0})
    with ShareConsumer("t", **client, group_id="workers") as queue:
        queue.accept(*queue.get_many(1, timeout_ms=60_000))


def running_cluster(wanted, folder):
    from barnabas.streams import KafkaStreams
    from barnabas.testing import Cluster

    internal = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
    config = {
        "barnabas.metrics.listener": "127.0.0.1:0",
        "remote.log.storage.system.enable": True,
        "barnabas.remote.url": f"file://{folder}/tiers",
        **{f"{topic}.num.partitions": 1 for topic in internal},
    }
    with Cluster(3, config) as cluster:
        client = {"bootstrap_servers": cluster.bootstrap_servers}
        cluster.create_topic("t", configs={"remote.storage.enable": True})
        use_every_service(client)
        ports = [cluster.node(each)._node.monitor_address[1] for each in cluster.running]
        pages = "".join(request(port, "GET /metrics")[1] for port in ports)
        yield "metrics", sorted(set(re.findall(r"(?m)^# TYPE (\S+)", pages)))
        yield "routes of a node", served(ports[0], wanted["routes of a node"])
        yield from client_configs(wanted, client)
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        own = {
            "application_id": "a",
            "state_dir": str(folder),
            "http_listener": f"127.0.0.1:{port}",
        }
        with KafkaStreams(topology(), **client, **own):
            yield "routes of Streams", served(port, wanted["routes of Streams"])


def public_api(wanted, folder):
    """What the code offers. `wanted` has the imports, client configs and routes to try."""
    from barnabas.metrics.names import DESCRIPTIONS

    return {
        **dict(python_api()),
        **dict(imported(wanted["documented imports"] + UNEXPORTED)),
        "documented imports": wanted["documented imports"],
        **dict(uses_of_classes()),
        "pytest fixtures": fixtures(),
        **dict(command_line()),
        **dict(scripts_and_image()),
        **dict(packaging()),
        **dict(server_configs()),
        **dict(plugins()),
        "routes of Connect": connect_routes(),
        "routes of the gateway": public_gateway.routes(),
        **dict(registry(wanted)),
        **dict(console()),
        **dict(public_gateway.answers()),
        **dict(public_file.known_keys(wanted, folder)),
        **dict(running_cluster(wanted, folder)),
        "metrics of the libraries": list(DESCRIPTIONS),
        **dict(named_in_the_source()),
    }


def candidates():
    """What may be new in this release, for `public_api` to try."""
    from barnabas.client import librdkafka_names, unsupported_configs
    from barnabas.client.consumer.settings import DESERIALIZERS, ConsumerConfig
    from barnabas.client.producer.settings import CLIENT, CLIENT_NAMES, PRODUCER
    from barnabas.client.share.settings import ShareConfig
    from barnabas.registry.api import Api
    from barnabas.streams import http
    from barnabas.streams.config import StreamsConfig, TaskConfig

    classes = (ConsumerConfig, ShareConfig, StreamsConfig, TaskConfig)
    configs = {each.name.replace("_", ".") for kind in classes for each in fields(kind)}
    configs |= {*CLIENT, *CLIENT_NAMES, *PRODUCER, *DESERIALIZERS, "bootstrap.servers"}
    configs |= {*librdkafka_names.names_for(configs)}
    configs |= {*unsupported_configs.PRODUCER, *unsupported_configs.CONSUMER}
    prefixes = ("consumer", "main.consumer", "restore.consumer", "producer", "admin")
    configs |= {*(f"{prefix}.client.id" for prefix in prefixes), "topic.retention.ms"}
    clients = ("Producer", "Consumer", "ShareConsumer", "Admin", "KafkaStreams")
    routes = [f"{m} /{path}" for path, methods in Api(Mock())._routes.items() for m in methods]
    monitor = (PACKAGE / "server/monitoring/monitor.py").read_text()
    return {
        "documented imports": documented_imports(),
        **{f"configs of {kind}": sorted(configs) for kind in clients},
        "routes of the registry": [*routes, "GET /contexts/.*/subjects", "GET /metrics"],
        "routes of a node": [f"GET {path}" for path in re.findall(r'"(/[\w-]+)":', monitor)],
        "routes of Streams": [f"GET {path}" for path in http._PATHS],
        **public_file.candidates(),
    }


def add_this_release():
    snapshot, wanted = json.loads(SNAPSHOT.read_text()), candidates()
    wanted["documented imports"] += snapshot["documented imports"]
    with tempfile.TemporaryDirectory() as folder:
        for path, found in public_api(wanted, folder).items():
            before = snapshot.setdefault(path, [])
            before += [each for each in dict.fromkeys(found) if each not in before]
    lines = (f"{json.dumps(path)}: {json.dumps(found)}" for path, found in snapshot.items())
    SNAPSHOT.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    add_this_release()
