"""The rights that a file gives are enough, are all needed, and reach nothing of another program."""

import re
from contextlib import contextmanager, suppress
from dataclasses import asdict
from functools import partial
from itertools import count, product
from random import Random

import pytest
import yaml

from barnabas.admin import AclBindingFilter, NewTopic
from barnabas.client.errors import is_denial
from barnabas.operations.apply.application import read_application
from barnabas.operations.apply.rights import least_rights, line_to_add
from barnabas.operations.exits import Failure
from barnabas.security.acls import Acl, PatternType, Permission
from barnabas.security.operations import Operation, ResourceType
from barnabas.serialization import String
from barnabas.server.authorization.principal import Principal
from barnabas.server.authorization.standard_authorizer import StandardAuthorizer
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Admin, Consumer, Producer, ShareConsumer
from tests.operations.apply.deployed import Checkout, secured, with_scram, worker_on
from tests.support.waiting import eventually

FILE = """
name: app
topics: {orders: , totals: , watch-out: , watch-secret: }
queues: {jobs: {group: workers}}
programs:
  api: {writes: [orders, jobs]}
  bill: {reads: orders, writes: totals, group: bill, transactional_id: "bill-*"}
  worker: {queue: jobs}
  watch: {reads: orders, writes: watch-out, streams: watch}
  second: {reads: orders, writes: totals, streams: watch-2}
  logger: {writes: "logs.*"}
"""
NUMBERS = count()


def api(settings):
    with Producer(settings) as producer:
        for topic in ("orders", "jobs"):
            producer.send(topic, b"v", key=b"k")


def logger(settings):
    with Producer(settings) as producer:
        producer.send(f"logs.{next(NUMBERS)}", b"v")


def bill(settings):
    with (
        Consumer("orders", settings, group_id="bill", auto_offset_reset="earliest") as consumer,
        Producer(settings, transactional_id="bill-1") as producer,
    ):
        assert list(consumer.events(until_end=True))
        producer.init_transactions()
        with producer.transaction():
            producer.send("totals", b"v")


def worker(settings):
    done = []
    with ShareConsumer("jobs", settings, group_id="workers") as queue:
        queue.process(done.append, until_empty=True)
    assert done


def streams(settings, name, output):
    builder = StreamsBuilder()
    orders = builder.stream("orders", key=String(), value=String())
    counts = orders.group_by(lambda _, value: value, key=String()).count(store="n")
    counts.to_stream().map_values(str).to(output, key=String(), value=String())
    return KafkaStreams(builder.build(), settings, application_id=name)


def watch(settings):
    streams(settings, "watch", "watch-out").run(until_drained=True)


def second(settings):
    streams(settings, "watch-2", "totals").run(until_drained=True)


PROGRAMS = {each.__name__: each for each in (api, logger, bill, worker, watch, second)}


@pytest.fixture
def admin(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("BARNABAS_CONNECT_URL", raising=False)
    with secured() as settings:
        yield settings


@pytest.fixture
def app(tmp_path, barnabas, admin):
    return Checkout(tmp_path / "app", barnabas, admin)


def readable(settings, topics):
    """The topics from which the node lets this login fetch."""
    found = set()
    for topic in topics:
        try:
            with Consumer(settings) as consumer:
                consumer.assign({(topic, 0): 0})
                eventually(lambda: consumer.get_many(1, timeout_ms=100))
            found.add(topic)
        except Exception as error:
            if not is_denial(error):
                raise
    return found


@pytest.mark.slow
def test_each_program_works_and_reads_only_its_own(app, admin, caplog):
    caplog.set_level("INFO", "barnabas.audit")
    assert not app.deploy(FILE).err
    for name, program in PROGRAMS.items():
        program(app.settings(name))
    assert denials(caplog) == []
    with Admin(admin) as each, Producer(admin) as producer:
        topics = [*each.list_topics()]
        for topic in topics:
            producer.send(topic, b"v", key=b"k")
    own = {t for t in topics if t.startswith("watch-") and t not in ("watch-out", "watch-secret")}
    of_second = {each for each in own if each.startswith("watch-2-")}
    assert len(of_second) == len(own - of_second) == 3
    assert {name: readable(app.settings(name), topics) for name in PROGRAMS} == {
        "api": set(),
        "logger": set(),
        "bill": {"orders"},
        "worker": {"jobs"},
        "watch": {"orders", *own - of_second},
        "second": {"orders", *of_second},
    }
    assert app.apply(FILE)[:3] == (0, "Nothing to change.\n", "")


@pytest.mark.interop
@pytest.mark.release
def test_each_program_works_on_apache_kafka(tmp_path, barnabas, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    file = FILE.replace("group: workers", "group: workers, attempts: 2")
    with with_scram("kafka", tmp_path) as admin:
        app, last = Checkout(tmp_path / "app", barnabas, admin), []
        app.deploy(file + '  all: {reads: "*", group: all}\n')
        caplog.clear()
        for name, program in PROGRAMS.items():
            program(app.settings(name))
        assert [each.getMessage() for each in caplog.records if each.levelname != "INFO"] == []
        with Admin(app.settings("all")) as own:
            assert not [t for t in own.list_topics(list_internal=True) if t.startswith("_")]

        def fail(job):
            last.append(job.is_last_attempt)
            raise ConnectionError

        api(app.settings("api"))
        with ShareConsumer("jobs", app.settings("worker"), group_id="workers") as queue:
            eventually(lambda: (queue.process(fail, until_empty=True), len(last))[1] == 2)
        assert last == [False, True]
        assert [each.levelname for each in caplog.records].count("ERROR") == 1


def test_a_worker_may_look_up_its_groups_limit_of_attempts(tmp_path):
    acls = rights_in(tmp_path, FILE)["app.worker"]
    assert {(each.name, each.operation.name) for each in acls} == {
        ("jobs", "READ"),
        ("barnabas-retry.jobs.workers", "READ"),
        ("workers", "READ"),
        ("workers", "DESCRIBE_CONFIGS"),
    }


def denials(caplog):
    """The operations and names that the node has refused."""
    lines = "\n".join(each.getMessage() for each in caplog.records if each.name == "barnabas.audit")
    return re.findall(r"may not (\w+) (\w+) '(.*)'", lines)


@contextmanager
def without(root, acl, caplog):
    root.delete_acls([AclBindingFilter(**asdict(acl))])
    eventually(lambda: acl not in root.describe_acls())
    caplog.clear()
    yield
    root.create_acls([acl])
    eventually(lambda: acl in root.describe_acls())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["api", "logger", "bill", "worker", "watch"])
def test_without_any_one_acl_the_node_refuses_the_program(app, admin, name, caplog):
    app.deploy(FILE)
    caplog.set_level("INFO", "barnabas.audit")
    application = read_application(str(app.folder / "barnabas.yaml"))
    with Admin(admin) as root:
        acls = root.describe_acls(AclBindingFilter(principal=f"User:app.{name}"))
        allowing = [each for each in acls if each.permission is Permission.ALLOW]
        # Streams looks at the configs of `orders` only for a time in the future, and DescribeConfigs
        # on its output is what the test above needs for `second`.
        allowing = [each for each in allowing if each.operation is not Operation.DESCRIBE_CONFIGS]
        # A worker reads the topic of retried jobs only once that exists.
        allowing = [each for each in allowing if not each.name.startswith("barnabas-retry.")]
        assert allowing
        # Create is needed only while the topics are missing.
        for acl in sorted(allowing, key=lambda acl: (acl.operation is not Operation.CREATE, acl)):
            api(admin)
            with without(root, acl, caplog), suppress(Exception):
                if name == "watch":
                    until_refused(app.settings(name), caplog)
                else:
                    PROGRAMS[name](app.settings(name))
            [(operation, kind, resource), *_] = denials(caplog)
            if (operation, acl.operation) == ("IDEMPOTENT_WRITE", Operation.WRITE):
                continue  # It was the login's only right to write.
            assert (kind, resource.startswith(acl.name)) == (acl.resource_type.name, True), acl
            assert operation in (acl.operation.name, "DESCRIBE", "DESCRIBE_CONFIGS")  # implied
            if not acl.name.startswith("watch-") and acl.operation is not Operation.CREATE:
                refused = ResourceType[kind], resource, Operation[operation]
                advice = line_to_add(application, f"app.{name}", *refused)
                assert advice.endswith(f": {resource}` to the program {name}.")


def until_refused(settings, caplog):
    """Run Streams with a config that its topics lack, and let it purge them often."""
    own = {"topic.segment.ms": 10**8 + next(NUMBERS), "repartition.purge.interval.ms": 1}
    with streams(settings | own, "watch", "watch-out"):
        eventually(lambda: denials(caplog))


@pytest.mark.slow
def test_connectors_work_with_their_own_rights(app, admin, tmp_path, caplog):
    (tmp_path / "in").write_text('{"a": 1}\nnot JSON\n')
    as_text = {"value.converter": "StringConverter"}
    source = {"connector.class": "FileStreamSource", "file": str(tmp_path / "in"), "topic": "raw"}
    source |= {"transforms": "r", "transforms.r.type": "RegexRouter"}
    source |= {"transforms.r.regex": "raw", "transforms.r.replacement": "lines"}
    sink = {"connector.class": "FileStreamSink", "file": str(tmp_path / "out"), "topics": "lines"}
    sink |= {"value.converter": "JsonConverter", "value.converter.schemas.enable": "false"}
    sink |= {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "bad"}
    file = {"name": "app", "connectors": {"in": source | as_text, "out": sink}}
    caplog.set_level("INFO", "barnabas.audit")
    with worker_on(admin) as running, Admin(admin) as root:
        url = f"--connect-url={running.url}"
        app.deploy(file, url)
        eventually(lambda: "1" in (tmp_path / "out").read_text(), ignoring=OSError)
        eventually(lambda: "bad" in root.list_topics() and running.offsets("out"))
        running.ask("PUT", "/connectors/out/stop")
        eventually(lambda: running.ask("DELETE", "/connectors/out/offsets")[0] == 200)
        assert denials(caplog) == []
        [write] = [
            a for a in root.describe_acls() if (a.name, a.operation.name) == ("lines", "WRITE")
        ]
        with without(root, write, caplog), open(tmp_path / "in", "a") as lines:
            print("2", file=lines, flush=True)
            running.wait_for("in", "FAILED")
        assert "The connector in has failed" in app.apply(file, url).err


@pytest.mark.slow
def test_a_topic_without_an_owner_under_the_prefix_is_reported(app, admin):
    first = "{name: a, topics: {t: }, programs: {p: {reads: t, streams: watch}}}"
    assert not app.deploy(first).err
    with Admin(admin) as root:
        root.create_topics([NewTopic("watch-list", 1, 1)])
    assert "a.p may read and delete watch-list" in app.deploy(first).err
    denial = "acls: {user: a.p, topic: watch-list, operations: all, deny: true}"
    assert not app.deploy(f"{first[:-1]}, {denial}}}").err
    assert "may get more rights" in app.apply(first).err


def rights_in(tmp_path, document):
    text = document if isinstance(document, str) else yaml.dump(document)
    (path := tmp_path / "barnabas.yaml").write_text(text)
    application = read_application(str(path))
    return least_rights(application.spec, application)


def test_the_authorizer_allows_what_generated_files_say_and_no_more(tmp_path, seed):
    draw, checked = Random(seed), 0
    names = ["-".join(parts) for size in (1, 2, 3) for parts in product("ab", repeat=size)]
    for _ in range(150):
        programs = {
            f"p{at}": {"reads": draw.sample(names, 2), "writes": draw.sample(names, 1)}
            | ({"streams": name} if draw.random() < 0.7 else {"transactional_id": f"{name}-x"})
            for at, name in enumerate(draw.sample(names, 3))
        }
        try:
            rights = rights_in(
                tmp_path, {"name": "n", "programs": programs, "topics": dict.fromkeys(names)}
            )
        except Failure as error:
            if "must be kept out of" not in str(error):
                raise
            continue
        checked += 1
        authorizer = StandardAuthorizer([], allow_if_no_acl=False)
        authorizer.load([stored(acl) for acls in rights.values() for acl in acls])
        states = {p: f"{e['streams']}-n-changelog" for p, e in programs.items() if "streams" in e}
        ids = {
            p: e.get("transactional_id") or f"{e['streams']}-{'a' * 16}"
            for p, e in programs.items()
        }
        for program, said in programs.items():
            user, own = Principal("User", f"n.{program}"), {states.get(program)} - {None}
            for key, operation in (
                ("reads", "READ"),
                ("writes", "WRITE"),
                ("", "DELETE"),
                ("", "ALTER_CONFIGS"),
            ):
                may = partial(
                    authorizer.authorize, user, "::1", Operation[operation], ResourceType.TOPIC
                )
                assert set(filter(may, [*names, *states.values()])) == {*said.get(key, ()), *own}
            may = partial(
                authorizer.authorize, user, "::1", Operation.WRITE, ResourceType.TRANSACTIONAL_ID
            )
            assert list(filter(may, ids.values())) == [ids[program]]
    assert checked > 75


def stored(acl):
    place = acl.resource_type, acl.name, acl.pattern_type
    return Acl(*place, acl.principal, acl.host, acl.operation, acl.permission)


CAPTURE = "connector.class: PostgresSource, topic.prefix: db"
BY_FIELD = "transforms: t, transforms.t: {type: ExtractNewRecordState, route.by.field: f}"
BEATING = (
    "connector.class: MySqlConnector, topic.prefix: db, include.schema.changes: false, "
    "heartbeat.interval.ms: 1, topic.heartbeat.name: pulse"
)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ("connector.class: SqlSink, topics: [a, b]", "a b"),
        ("connector.class: sinks.Mine, topics: a", "a"),
        ("connector.class: SqlSink, topics.regex: a.*, reads: a*", "a*"),
        ("connector.class: FolderSource, topic: 'in.${file}'", "in.*"),
        ("connector.class: SqlSource, topic.prefix: db-", "db-*"),
        ("connector.class: SqlSource, topic.prefix: db, query: q", "db"),
        (f"{CAPTURE}, transforms: t, transforms.t.type: ExtractNewRecordState", "db.*"),
        (f"{CAPTURE}, heartbeat.interval.ms: 1, output.form: java", "__debezium-heartbeat.db db.*"),
        (f"{CAPTURE}, database.port: '${{env:PORT}}', offsets.storage.topic: o", "db.* o"),
        (f"{CAPTURE}, {BY_FIELD}, writes: a", "db.* a"),
        (f"{CAPTURE}, {BY_FIELD}", None),
        (f"{BEATING}, transforms: t, transforms.t.type: EventRouter, writes: a", "a pulse"),
        ("connector.class: MySqlConnector, database.server.name: db", "db db.*"),
        ("connector.class: SqlSink, topics: a, errors.deadletterqueue.topic.name: d", "a d"),
        ("connector.class: MirrorSource, source.cluster.alias: east", "east.*"),
        ("connector.class: MirrorHeartbeat", "heartbeats"),
        ("connector.class: MirrorCheckpoint", "source.checkpoints.internal"),
        ("connector.class: MySqlConnector, topic.prefix: db", "db db.*"),
        ("connector.class: SqlSink, topics.regex: a.*", None),
        ("connector.class: SqlSink, topics: '${file:a:b}'", None),
        ("connector.class: SqlSource", None),
        ("connector.class: SingerSource", None),
        ("connector.class: MirrorSource, replication.policy.class: Identity", None),
        ("connector.class: sources.Mine, topic: a", None),
        (f"{CAPTURE}, transforms: t, transforms.t.type: EventRouter", None),
        (f"{CAPTURE}, transforms: t, transforms.t.type: mine.route", None),
    ],
)
def test_a_connectors_topics_are_known_or_asked_for(tmp_path, settings, expected):
    file = f"name: n\nconnectors:\n  c: {{{settings}}}"
    if expected is None:
        with pytest.raises(Failure, match=r"line 3: the connector c (reads|writes) topics that"):
            rights_in(tmp_path, file)
        return
    acls = [
        a for a in rights_in(tmp_path, file)["n.connector.c"] if a.resource_type.name == "TOPIC"
    ]
    found = {acl.name + "*" * (acl.pattern_type is PatternType.PREFIXED) for acl in acls}
    assert found == set(expected.split())


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("programs: {a: {reads: t}}", "needs the application's name"),
        ("name: a.b", "line 1: the name has"),
        ("name: n\nprograms: {a: {reads: a b}}", "line 2: in `reads`, a topic has"),
        ("name: n\nprograms:\n  a:\n    group: x, y", "line 4: in `group`"),
        ("name: n\nprograms: {a: {streams: a*}}", "line 2: in `streams`"),
        ("name: n\nprograms: {a: {read: t}}", "Did you mean reads?"),
        ("name: n\nprograms: {a: {reads: t, watch: x}}", "a needs a command"),
        ("name: n\nprograms: {webhook.a: x}", "is the login of a webhook"),
        ("name: n\nprograms: {a: {queue: q}}", "line 2: the program a names the unknown queue q"),
        ("{name: n, queues: {q: {group: [g, h]}}, programs: {a: {queue: q}}}", "`group: g`"),
        ("{name: n, programs: {a: {streams: a, reads: a-b-t}, b: {streams: a-b}}}", "needs a-b-t"),
        ("{topics: {a: }, event_stores: {a: }}", "also listed under `topics`"),
        ("event_stores: {a: {configs: {retention.ms: 5}}}", "has retention.ms -1"),
    ],
)
def test_a_mistake_in_the_rights_is_explained(tmp_path, text, expected):
    with pytest.raises(Failure) as raised:
        rights_in(tmp_path, text)
    assert expected in str(raised.value)


def test_a_file_without_a_name_keeps_its_connectors_settings(tmp_path):
    (path := tmp_path / "a.yaml").write_text("connectors: {c: {connector.class: X, reads: a b}}")
    assert read_application(str(path)).connectors[0].config["reads"] == "a b"


@pytest.mark.parametrize(
    "refused",
    [
        "TOPIC t READ",
        "TOPIC t WRITE",
        "TOPIC t DELETE",
        "TOPIC _schemas WRITE",
        "TOPIC s-streams-manifest CREATE",
        "GROUP g READ",
        "TRANSACTIONAL_ID s-574e697b911aa896 WRITE",
        "CLUSTER kafka-cluster DESCRIBE",
    ],
)
def test_the_line_that_a_refusal_names_gives_the_right(tmp_path, refused):
    kind, name, operation = refused.split()
    kind, operation = ResourceType[kind], Operation[operation]
    file, path = {"name": "n", "programs": {"p": {"command": "x"}}}, str(tmp_path / "barnabas.yaml")
    assert rights_in(tmp_path, file) == {"n.p": set()}
    advice = line_to_add(read_application(path), "n.p", kind, name, operation)
    line = yaml.safe_load(advice.split("`")[1])
    if advice.endswith("to `acls`."):
        file["acls"] = line
    else:
        file["programs"]["p"] |= line
    acls = rights_in(tmp_path, file)["n.p"] | read_application(path).spec.acls
    authorizer = StandardAuthorizer([], allow_if_no_acl=False)
    authorizer.load([stored(each) for each in acls])
    on_another_machine = name.replace("574e", "0000")
    assert authorizer.authorize(
        Principal("User", "n.p"), "::1", operation, kind, on_another_machine
    )
