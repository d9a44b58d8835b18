"""What the code offers outside Python and its commands: configs, routes, metrics and packaging."""

import re
import tomllib
from contextlib import closing, redirect_stderr, redirect_stdout, suppress
from functools import partial
from http.client import HTTPConnection
from importlib import import_module
from io import StringIO
from unittest.mock import Mock

import barnabas
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S


def script_flags(main, *command):
    """The flags in the help of one of Kafka's scripts, and in that of each of its subcommands."""
    from barnabas.cli.scripts.flags import Finished

    with redirect_stdout(StringIO()) as shown, redirect_stderr(shown), suppress(Finished):
        main([*command, "--help"])
    for flag in sorted(re.findall(r"(?<=\s)--?[a-zA-Z][\w.-]*", shown.getvalue())):
        yield " ".join([*command, flag])
    if not command and (listed := re.search(r"\{([\w,-]+)\}", shown.getvalue())):
        for name in listed[1].split(","):
            yield from script_flags(main, name)


def packaging(root):
    from barnabas.cli.scripts import SCRIPTS
    from barnabas.cli.scripts.others import CLASSES
    from barnabas.container.environment import IMAGES

    for name, module in SCRIPTS.items():
        yield f"$ {name}", script_flags(import_module(module).main)
    yield "$ kafka-run-class", [name for name, script in CLASSES.items() if script in SCRIPTS]
    yield "image: variables", sorted(n for each in IMAGES for n in each.variables | each.unused)
    yield "image: paths", [p for e in IMAGES for p in (*e.data, *e.config_files, *e.scripts)]
    project = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))["project"]
    yield "extras", project["optional-dependencies"]
    text = re.sub(r"#.*", "", (root / "Makefile").read_text("utf-8"))
    yield "Make: targets", re.findall(r"(?m)^([a-z-]+):(?! export)", text)
    yield "Make: variables", re.findall(r"\$\(([A-Z_]+)\)", text)


def server_configs():
    from barnabas.server.config import definitions, own
    from barnabas.server.config.support import support_of, topic_support_of

    for kind, names, support in [
        ("node", [*own.BROKER, *definitions.BROKER], support_of),
        ("topic", [*own.TOPIC, *definitions.TOPIC], topic_support_of),
    ]:
        working = [f"{name} works" for name in names if support(name).status == "works"]
        yield f"{kind} configs", names + working
    yield "group configs", [*own.GROUP, *definitions.GROUP]
    yield "client metrics configs", definitions.CLIENT_METRICS


def connect():
    from barnabas.connect.plugins import Plugins
    from barnabas.connect.rest.app import Api
    from barnabas.connect.runtime import connector_config, worker_config

    yield "configs of Connect workers", [each.name for each in worker_config.SETTINGS]
    for kind, settings in connector_config.BY_KIND.items():
        yield (
            f"configs of every connector: {kind}",
            [s.name for s in (*connector_config.COMMON, *settings)],
        )
    plugins = {}
    for plugin in Plugins().all:
        # As in the manual, `X$Key` and `X$Value` share a section.
        found = plugins.setdefault(f"plugin {plugin.name.rpartition('.')[2].partition('$')[0]}", [])
        found += sorted(plugin.names)
        for each in plugin.load().settings:
            found += [each.name, *each.aliases, *(f"{each.name}={c}" for c in each.choices or ())]
    yield from plugins.items()
    routes = Api.routes(Mock(spec=Api))
    yield "routes of Connect", [f"{m} {r.path}" for r in routes for m in r.methods if m != "HEAD"]


def topology():
    from barnabas.serialization import String
    from barnabas.streams import StreamsBuilder

    builder = StreamsBuilder()
    builder.stream("t", key=String(), value=String()).group_by_key().count(store="STORE")
    return builder.build()


def client_configs(wanted, address):
    """A name is known unless a constructor refuses it in the words that it has for a made-up one."""
    from barnabas.streams import KafkaStreams

    def refusal(make, config, name):
        name += "client.id" * name.endswith(".")  # Streams has prefixes for its clients' settings.
        try:
            make({name: "1", **config, "bootstrap.servers": address})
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
        section, unknown = f"configs of {kind}", refusal(make, config, "made.up")
        assert unknown
        yield section, [n for n in sorted(wanted[section]) if refusal(make, config, n) != unknown]


def request(port, route):
    """The status and the text of the response to `METHOD PATH`. A path alone is a GET."""
    method, _, path = route.replace("*", "1").rpartition(" ")
    with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as link:
        link.request(method or "GET", path, headers={"Content-Type": "application/json"})
        response = link.getresponse()
        return response.status, response.read().decode()


def served(section, port, wanted):
    """The routes whose response is not that of a made-up path or a wrong method."""
    unknown = request(port, "/made-up")
    assert unknown == request(port, "/made/up")
    responses = {each: request(port, each) for each in sorted(wanted[section])}
    return section, [each for each, got in responses.items() if got != unknown and got[0] != 405]


def running(wanted, folder):
    from barnabas.registry.server import RegistryThread
    from barnabas.streams import KafkaStreams
    from barnabas.sync import EventStore
    from barnabas.testing import Broker

    with RegistryThread() as registry:
        yield served("routes of the registry", registry.port, wanted)
    configs = {"barnabas.metrics.listener": f"127.0.0.1:{(port := free_port())}"}
    with Broker(configs | {"offsets.topic.num.partitions": 1}) as broker:
        broker.create_topic("t")
        EventStore("store", bootstrap_servers=broker.bootstrap_servers).close()
        yield "metrics of a node", re.findall(r"# TYPE (\S+)", request(port, "/metrics")[1])
        yield served("routes of a node", port, wanted)
        yield from client_configs(wanted, broker.bootstrap_servers)
        own = {"application_id": "a", "state_dir": str(folder), "http_listener": free_port()}
        with KafkaStreams(topology(), bootstrap_servers=broker.bootstrap_servers, **own):
            yield served("routes of Streams", own["http_listener"], wanted)


def offered(wanted, root, folder):
    from barnabas.metrics.names import DESCRIPTIONS

    yield "metrics of the libraries", DESCRIPTIONS
    yield from (*packaging(root), *server_configs(), *connect(), *running(wanted, folder))


def candidates():
    """The registry's routes, of which the manual names only the prefixes."""
    from barnabas.registry.api import Api

    routes = [f"{m} /{path}" for path, methods in Api(Mock())._routes.items() for m in methods]
    return {"routes of the registry": [*routes, "GET /contexts/.*/subjects"]}
