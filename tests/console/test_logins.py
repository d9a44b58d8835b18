"""With --cluster-logins, the console acts as the person who logged in."""

import asyncio
import logging
import subprocess
import urllib.error
from contextlib import ExitStack, suppress
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from barnabas.admin import NewTopic
from barnabas.client.admin.acls import AclBinding, AclBindingFilter
from barnabas.client.admin.quotas import QuotaAlteration
from barnabas.client.background_tasks import cancel_all
from barnabas.console import sessions
from barnabas.console.api import Api
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.requests import Named
from barnabas.host import open_ports
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.metrics.names import SINK_TASK
from barnabas.metrics.prometheus import Metrics
from barnabas.security.acls import PatternType
from barnabas.security.operations import Operation, ResourceType
from barnabas.sync import Admin, EventStore, Producer
from barnabas.web import logins
from barnabas.web.errors import AccessError
from tests.console.running import OPENER, PROGRAM, Console, console
from tests.registry.processes import running
from tests.support.logins import allow, basic, node
from tests.support.node import Shell
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]

SASL = "-Xsecurity.protocol=SASL_PLAINTEXT"
TOPIC, GROUP = {"name": "pay.dlq"}, {"name": "payroll"}
ACL = {"principal": "User:x", "resource_type": "topic", "name": "x", "operation": "read"}
SCHEMA = {"name": "s", "content": {"schema": '"int"'}}
CONNECTOR = {"name": "c", "config": {"connector.class": "FileStreamSink"}}
RETENTION = {"configs": {"retention.ms": "99999999"}}
#: Each route has a request that the admin may make, in this order. A user without ACLs is refused.
READS = {
    "findings": {},
    "streams": {},
    "sql": {"sql": 'select * from "pay.dlq"'},
    "topic": TOPIC,
    "topic_summary": TOPIC,
    "records": {"topic": "pay.dlq"},
    "record": {"topic": "pay.dlq", "partition": 0, "offset": 0},
    "history": {"name": "ledger", "key": "YW5u"},
    "count_records": TOPIC,
    "preview_purge": TOPIC,
    "topic_configs": TOPIC,
    "broker_configs": {"name": "1"},
    "group": GROUP,
    "diagnose_group": GROUP,
    "preview_reset": GROUP | {"to": "end"},
    "dead_letters": TOPIC,
    "preview_redrive": TOPIC | {"records": None},
    "connectors": {},
    "connector": CONNECTOR,
    "connector_plugins": {},
    "connector_config": CONNECTOR,
    "acls": {},
    "users": {},
    "quotas": {},
}
#: A user who may read everything is refused these too.
WRITES = {
    "create_topic": {"name": "new"},
    "produce": TOPIC | {"value": "{}"},
    "redrive": TOPIC | {"records": None},
    "add_partitions": TOPIC | {"partitions": 2},
    "preview_configs": TOPIC | RETENTION,
    "configure_topic": TOPIC | RETENTION,
    "configure_broker": {"name": "1", "configs": {"log.retention.ms": "99999999"}},
    "reset_offsets": GROUP | {"offsets": [["pay.dlq", 0, 1], ["orders", 0, 0]]},
    "delete_offsets": GROUP | {"topic": "pay.dlq"},
    "delete_group": GROUP,
    "purge_topic": TOPIC | {"ends": [[0, 1]]},
    "delete_topic": TOPIC,
    "register_schema": SCHEMA,
    "set_level": {"level": "FULL"},
    "delete_schema": {"name": "s"},
    "validate_connector": CONNECTOR,
    "create_connector": CONNECTOR,
    "configure_connector": CONNECTOR,
    "control_connector": {"name": "c", "action": "pause"},
    "create_acls": {"acls": [ACL]},
    "delete_acl": ACL,
    "set_user": {"name": "x", "password": "y"},
    "delete_user": {"name": "spare"},
}
#: These leave out what the user may not see.
LISTS = ["cluster", "topics", "groups", "dead_letter_topics"]
#: Any login will do for these. The registry lets every user read.
OPEN = {
    "status": {},
    "refused": {},
    "config_meaning": {"name": "retention.ms", "value": "7d"},
    "stores": {},
    "subjects": {},
    "subject": {"name": "s"},
    "topic_schemas": TOPIC,
    "check_schema": SCHEMA,
}


class Person(Console):
    def __init__(self, url, user):
        super().__init__(url)
        self.login = {"Authorization": basic(user)}

    def request(self, operation, body=None, headers=None):
        return super().request(operation, body, headers or self.login)

    def is_refused(self, operation, body):
        status, found = self.request(operation, body)
        return status == 403 and "Not allowed" in found["error"]


def fill(admin, address):
    users = "root", "nobody", "viewer", "reader", "lister", "leaver", "analyst", "spare"
    admin.alter_user_scram_credentials(dict.fromkeys(users, "secret"))
    admin.create_topics([NewTopic("orders", 1, 1), NewTopic("pay.dlq", 1, 1)])
    with Producer(bootstrap_servers=address) as producer:
        producer.send("orders", b'{"n": 1}')
        producer.send("pay.dlq", b'{"n": 2}', headers=[("__connect.errors.topic", b"sink")])
    admin.create_topics([NewTopic("sink", 1, 1)])
    EventStore("ledger", bootstrap_servers=address).close()
    admin.alter_consumer_group_offsets("payroll", {("pay.dlq", 0): 0})
    admin.alter_consumer_group_offsets("billing", {("orders", 0): 0, ("sink", 0): 0})
    admin.alter_client_quotas([QuotaAlteration({"user": "etl"}, {"consumer_byte_rate": 2048})])
    allow(admin, "viewer", "TOPIC", "*", "READ", "DESCRIBE_CONFIGS")
    allow(admin, "viewer", "GROUP", "*", "DESCRIBE")
    allow(admin, "viewer", "CLUSTER", "kafka-cluster", "DESCRIBE", "DESCRIBE_CONFIGS")
    allow(admin, "reader", "TOPIC", "orders", "READ")
    allow(admin, "lister", "CLUSTER", "kafka-cluster", "DESCRIBE")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A node with ACLs, a registry with cluster logins over TLS, and a console without credentials."""
    folder, ports = tmp_path_factory.mktemp("logins"), (free_port(), free_port())
    plain, sasl = (f"127.0.0.1:{port}" for port in ports)
    authority = make_authority("test")
    own = issue(authority, "registry", ["localhost"])
    (folder / "site.pem").write_text(own.key + own.certificate)
    (folder / "ca.pem").write_text(authority.certificate)
    with node(*ports), Admin(bootstrap_servers=plain) as admin, ExitStack() as stack:
        fill(admin, plain)
        start = f"registry start -b {sasl} --port 0 --cluster-logins {SASL} -Xsasl.username=root"
        start += " -Xsasl.password=secret -Xsasl.mechanism=SCRAM-SHA-512 --tls"
        _, registry = stack.enter_context(
            running(folder / "log", *start.split(), str(folder / "site.pem"))
        )
        options = f"--schema-registry={registry}", f"--ca-file={folder / 'ca.pem'}"
        url = stack.enter_context(console(sasl, SASL, "--cluster-logins", *options)).url
        yield SimpleNamespace(
            url=url, admin=admin, sasl=sasl, plain=plain, registry=registry, options=options
        )


def test_every_route_is_tried_without_its_right(site):
    routes = Api(ConsoleConfig({}, {}, {}), [], Mock()).operations
    assert sorted(routes) == sorted([*READS, *WRITES, *LISTS, *OPEN])
    assert {name for name, each in routes.items() if each.writes} <= set(WRITES)
    root, viewer, nobody = (Person(site.url, user) for user in ("root", "viewer", "nobody"))
    assert {Console(site.url).request(name)[0] for name in routes} == {401}
    assert root.request("status", headers={"Authorization": basic("root", "wrong")})[0] == 401
    for path in ("", "app.js", "metrics", "?cluster=other"):
        with pytest.raises(urllib.error.HTTPError, match="401") as refused:
            OPENER.open(site.url + path)
        refused.value.close()

    def is_served(person, name, body):
        status, found = person.request(name, body)
        return status == 200 or found == {"error": "Start the console with --connect URL."}

    root("register_schema", **SCHEMA)
    for name in LISTS:
        eventually(lambda name=name: "pay" in str(root(name)))
        assert "pay" not in str(nobody(name))
    eventually(lambda: viewer("stores") == ["ledger"])
    assert nobody("stores") == []
    assert [name for name, body in OPEN.items() if not is_served(nobody, name, body)] == []
    assert [name for name, body in READS.items() if not is_served(viewer, name, body)] == []
    assert [n for n, body in (READS | WRITES).items() if not nobody.is_refused(n, body)] == []
    assert [name for name, body in WRITES.items() if not viewer.is_refused(name, body)] == []
    assert "changing schemas needs Write" in viewer.error("register_schema", **SCHEMA)
    assert Person(site.url, "lister").is_refused("connector_config", CONNECTOR)
    assert [name for name, body in WRITES.items() if not is_served(root, name, body)] == []


@pytest.fixture
def url(site):
    """Another console, whose logins stop sampling, and so being denied, when the test ends."""
    with console(site.sasl, SASL, "--cluster-logins", *site.options) as own:
        yield own.url


@pytest.mark.release
def test_a_page_hides_exactly_what_the_brokers_refuse(site, url):
    for right in ("DESCRIBE", "READ", "WRITE", "ALTER", "ALTER_CONFIGS", "DELETE", "ALL"):
        check_what_is_hidden(site, url, right)


def check_what_is_hidden(site, url, right):
    name = f"may-{right}"
    site.admin.alter_user_scram_credentials({name: "secret"})
    site.admin.create_topics([NewTopic(name, 1, 1), NewTopic(f"{name}-2", 1, 1)])
    Shell(site.plain)("produce", name, stdin=b"1\n")
    site.admin.alter_consumer_group_offsets(name, {(name, 0): 0, (f"{name}-2", 0): 0})
    for kind, resource in (("TOPIC", name), ("GROUP", name), ("CLUSTER", "kafka-cluster")):
        allow(site.admin, name, kind, resource, *{"DESCRIBE", right})
    own, person = {"name": name, "topic": name, "offsets": [[name, 0, 0]]}, Person(url, name)
    for section, operations in {
        "access": "acls users quotas create_acls delete_acl broker_configs configure_broker",
        "connectors": "connectors connector connector_config control_connector",
        "schemas": "set_level",
        "groups": "reset_offsets delete_offsets delete_group",
        "topics": "records produce topic_configs configure_topic add_partitions delete_topic",
    }.items():
        hidden = person("refused", section=section, name=name)
        for each in operations.split():
            body = (READS | WRITES)[each] | (own if section in ("groups", "topics") else {})
            assert person.is_refused(each, body) == (each in hidden), (right, each)


@pytest.mark.release
def test_creating_topics_is_offered_to_those_who_may_create_some(site, url):
    site.admin.alter_user_scram_credentials(dict.fromkeys(("any", "old", "new"), "secret"))
    allow(site.admin, "any", "CLUSTER", "kafka-cluster", "CREATE")
    allow(site.admin, "new", "CLUSTER", "kafka-cluster", "DESCRIBE")
    site.admin.create_acls(
        AclBinding(
            ResourceType.TOPIC, prefix, user, Operation.ALL, pattern_type=PatternType.PREFIXED
        )
        for user, prefix in (("User:old", "orders"), ("User:new", "unused-"))
    )
    users = ["root", "any", "old", "new", "viewer", "reader", "nobody"]
    hidden = [u for u in users if "create_topic" in Person(url, u)("refused", section="topics")]
    assert hidden == users[4:]


@pytest.mark.release
def test_a_console_with_its_own_credentials_keeps_the_statuses_of_0_3(site):
    login = "-Xsasl.mechanism=SCRAM-SHA-512", "-Xsasl.username=nobody", "-Xsasl.password=secret"
    with console(site.sasl, SASL, *login, *site.options) as api:
        for name in ("acls", "sql", "create_topic", "register_schema"):
            assert api.request(name, (READS | WRITES)[name])[0] == 400, name
        assert api("topic_summary", name="absent") == {}


@pytest.mark.release
def test_records_need_read_even_if_a_query_has_cached_them(site):
    allow(site.admin, "analyst", "TOPIC", "orders", "READ", "DESCRIBE")
    analyst, query = Person(site.url, "analyst"), {"sql": "select n from orders"}
    assert analyst("sql", **query)["rows"] == [[1]]
    site.admin.delete_acls([AclBindingFilter(principal="User:analyst", operation=Operation.READ)])
    assert analyst.is_refused("sql", query)
    assert analyst.is_refused("records", {"topic": "orders"})
    assert analyst.is_refused("record", {"topic": "orders", "partition": 0, "offset": 0})
    assert analyst.is_refused("dead_letters", {"name": "orders"})


@pytest.mark.release
def test_cached_records_go_with_the_last_acl(site):
    site.admin.alter_user_scram_credentials({"guest": "secret"})
    site.admin.create_topics([NewTopic("large", 1, 1)])
    with Producer(bootstrap_servers=site.plain) as producer:
        for _ in range(50):  # enough for the worker to keep them in files
            producer.send("large", b'{"n": 1, "text": "%s"}' % (b"x" * 500_000))
    guest, query = Person(site.url, "guest"), {"sql": "select max(n) from large"}
    allow(site.admin, "guest", "TOPIC", "large", "READ")
    assert guest("sql", **query)["rows"] == [[1]]
    folders = guest("sql", sql="select unnest(current_setting('allowed_directories'))")["rows"]
    files = " union ".join(f"select file from glob('{each}**')" for (each,) in folders)
    assert guest("sql", sql=files)["rows"]
    site.admin.delete_acls([AclBindingFilter(principal="User:guest")])
    assert "Permission Error" in guest.error("sql", sql=files)
    assert guest.is_refused("sql", query)


def of_a_failed_sink(site, monkeypatch, user, operation, metrics=None):
    """Run an operation against a worker that tracks no topics. Like Java's, it may have no metrics."""
    config = {"topics": "orders, pay.dlq", "consumer.override.group.id": "billing"}
    failed = {"id": 0, "state": "FAILED", "trace": "Key (salary)=(991) already exists"}
    tasks = [failed, {"id": 1, "state": "RUNNING"}]
    status = {"type": "sink", "connector": {"state": "RUNNING"}, "tasks": tasks}
    routes = {
        "/connectors?expand=status&expand=info&secrets=true": {
            "c": {"status": status, "info": {"config": {}}}
        },
        "/connectors/c/config?secrets=true": config,
        "/connectors/c/status": status,
        "/metrics": metrics,
    }

    async def worker(_url, _method, target, *_, **__):
        if routes.get(target) is None:
            raise ConsoleError("HTTP 404")
        return routes[target]

    async def run():
        given = {"bootstrap.servers": site.sasl, "security.protocol": "SASL_PLAINTEXT"}
        own = logins.Login(user, "secret").applied_to(given)
        ports = open_ports(asyncio.get_running_loop())
        api = Api(ConsoleConfig(own, own, own, connect_url="http://worker", user=user), [], ports)
        sampling = asyncio.create_task(api.monitor.run())
        try:
            await asyncio.to_thread(eventually, lambda: api.monitor.lags)
            return await api.operations[operation].run(Named("c"))
        finally:
            await cancel_all([sampling])
            ports.close()

    monkeypatch.setattr("barnabas.console.services.call", worker)
    return asyncio.run(run())


@pytest.mark.parametrize("operation", ["connectors", "connector"])
def test_a_connectors_error_needs_the_right_to_change_it(site, monkeypatch, operation):
    assert "991" in str(of_a_failed_sink(site, monkeypatch, "root", operation))
    assert "991" not in str(of_a_failed_sink(site, monkeypatch, "lister", operation))


def test_a_sinks_lag_needs_no_counts_but_the_right_to_see_its_group(site, monkeypatch):
    def orders(user):
        found = of_a_failed_sink(site, monkeypatch, user, "connector")
        assert [task["counts"] for task in found["tasks"]] == [None, None]
        assert [topic["name"] for topic in found["topics"]] == ["orders", "pay.dlq"]
        return [found["topics"][0].get(name) for name in ("records", "lag", "bound")]

    site.admin.alter_user_scram_credentials({"outsider": "secret"})
    allow(site.admin, "outsider", "CLUSTER", "kafka-cluster", "DESCRIBE")
    allow(site.admin, "outsider", "TOPIC", "orders", "DESCRIBE")
    assert orders("viewer") == [1, 1, None]
    assert orders("outsider") == [1, None, None]
    assert orders("lister") == [None, None, None]


def test_counts_are_those_of_the_connectors_own_tasks_on_the_worker(site, monkeypatch):
    metrics = Metrics(
        sample
        for name, count in (("c", 7), ("c2", 9))
        for sample in SINK_TASK.samples(
            {"connector": name, "task": 1}, sink_record_send_total=count
        )
    )
    first, second = of_a_failed_sink(site, monkeypatch, "root", "connector", metrics)["tasks"]
    assert (first["counts"], second["counts"]["records"]) == (None, 7)


def test_sampling_does_not_repeat_what_is_denied(site, caplog, monkeypatch):
    monkeypatch.setattr("barnabas.server.requests.authorization.AUDIT_INTERVAL_MS", 0)
    reader, lister = Person(site.url, "reader"), Person(site.url, "lister")
    assert reader("groups") == []
    assert reader("status")["restricted"]
    eventually(lambda: {each["denied"] for each in lister("groups")} == {True})
    samples = len(reader("cluster")["throughput"])
    caplog.clear()
    with caplog.at_level(logging.INFO, "barnabas.audit"):
        reader("topic_summary", name="orders")
        eventually(lambda: len(reader("cluster")["throughput"]) > samples + 1)
        assert reader.is_refused("acls", {})
    assert [each.split()[-1] for each in caplog.messages if "denied" in each] == ["(DescribeAcls)"]


def test_sessions_are_bounded_and_end_with_their_password(site, monkeypatch):
    monkeypatch.setattr(logins, "REMEMBERED_MS", 0)
    monkeypatch.setattr(sessions, "MAX_SESSIONS", 2)
    given = {"bootstrap.servers": site.sasl, "security.protocol": "SASL_PLAINTEXT"}
    own = logins.Login("root", "secret").applied_to(given)

    async def check(pool):
        async def api(*login):
            async with pool.api(basic(*login)) as found:
                await found.monitor.ready.wait()
                return found

        first = await api("leaver")
        assert first.monitor.topics == {}  # the console's own login is not used
        with pytest.raises(AccessError, match="Log in"):
            await api("leaver", "wrong")
        assert await api("leaver") is first
        async with pool.api(basic("reader")), pool.api(basic("viewer")):
            with pytest.raises(AccessError, match="busy"):
                await api("leaver")
        for old, new in (("secret", "new"), ("new", None)):
            assert await api("leaver", old) is not first
            await asyncio.to_thread(site.admin.alter_user_scram_credentials, {"leaver": new})
            with pytest.raises(AccessError, match="Log in"):
                await api("leaver", old)
            assert "leaver" not in [each.user for each in pool._pool.open]

    async def main():
        ports = open_ports(asyncio.get_running_loop())
        pool = sessions.Sessions(ConsoleConfig(own, own, own, cluster_logins=True), [], ports)
        task = asyncio.create_task(pool.run())
        try:
            await check(pool)
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task
            ports.close()

    asyncio.run(main())


@pytest.mark.release
def test_mistakes_in_the_options_are_named(site):
    for option, said in [("--read-only", "checks passwords"), ("--login=a:b", "Use either")]:
        command = [*PROGRAM, "console", "-b", site.plain, "--port=0", "--cluster-logins", option]
        assert said in subprocess.run(command, capture_output=True, text=True, timeout=120).stderr
    with console(site.plain, f"--schema-registry={site.registry}") as api:
        assert "--ca-file, or with schema.registry.ssl.ca.location" in api.error("subjects")


def test_connections_show_their_users_to_those_with_describe_on_the_cluster(site):
    command = (
        "cluster",
        "connections",
        SASL,
        "-Xsasl.mechanism=SCRAM-SHA-512",
        "-Xsasl.password=secret",
    )
    users = {row["user"] for row in Shell(site.sasl).json(*command, "-Xsasl.username=lister")}
    assert users >= {"lister", "root"}
    assert "AUTHORIZATION_FAILED" in Shell(site.sasl).fail(*command, "-Xsasl.username=reader")[1]


@pytest.mark.interop
@pytest.mark.release
def test_the_pages_of_an_admin_and_of_a_reader(site, driver):
    from tests.console.browser import Page

    page = Page(driver, site.url.replace("://", "://root:secret@"))
    for address, text in [
        ("", "Logged in as root"),
        ("", "acknowledges from the page cache"),
        ("access/quotas", "user etl"),
        ("groups/billing", "The group has no members."),
    ]:
        page.open(address)
        page.shows(text)
        page.picture(f"admin-{address.partition('/')[0]}")
    page.click("Forget a topic")
    page.choose("dialog select", "sink")
    page.click("Delete for good")
    page.closed()
    assert [*site.admin.list_consumer_group_offsets(["billing"])["billing"]] == [("orders", 0)]
    page = Page(driver, site.url.replace("://localhost", "://reader:secret@127.0.0.1"))
    for address, text in [
        ("topics/orders", '"n"'),
        ("groups", "not allowed without Describe"),
        ("access", "Not allowed"),
        ("", "Not allowed: this needs Describe on the cluster."),
    ]:
        page.open(address)
        page.shows(text)
    page.picture("reader")


@pytest.mark.interop
@pytest.mark.release
@pytest.mark.parametrize("user", ["root", "viewer", "reader"])
def test_only_the_admins_pages_offer_changes(site, url, driver, user):
    from tests.console.browser import Page

    Person(site.url, "root")("register_schema", **SCHEMA)
    site.admin.create_topics([NewTopic(f"{user}.dlq", 1, 1)])
    with Producer(bootstrap_servers=site.plain) as producer:
        producer.send(f"{user}.dlq", b"letter", headers=[("__connect.errors.topic", b"sink")])
    pages = (
        "topics topics/orders topics/orders/partitions topics/orders/configuration brokers/1 "
        f"groups/billing dead-letters/{user}.dlq schemas schemas/s connectors access access/users"
    )
    offered = "return [...document.querySelectorAll('.write')].map(e => e.checkVisibility())"
    has_rights = "return ![...document.styleSheets[0].cssRules].at(-1).cssText.includes('.write')"
    page = Page(driver, url.replace("://", f"://{user}:secret@"))
    for address in pages.split():
        page.open(address)
        eventually(lambda: driver.execute_script(has_rights))
        eventually(lambda: "Loading" not in page.text("main"))
        shown = set(driver.execute_script(offered))
        assert shown == {True} if user == "root" else True not in shown, (user, address)
    assert ("Connectors" in page.text("nav")) == (user != "reader")
    driver.get("about:blank")


@pytest.mark.interop
@pytest.mark.release
def test_a_topic_opens_on_its_partitions_for_a_login_that_may_not_read_it(site, url, driver):
    from tests.console.browser import Page

    site.admin.alter_user_scram_credentials({"watcher": "secret"})
    allow(site.admin, "watcher", "TOPIC", "orders", "DESCRIBE")
    page = Page(driver, url.replace("://", "://watcher:secret@"))
    page.open("topics/orders")
    page.shows("End offset")
    assert "Not allowed" not in page.text("main")
    page.open("sql")
    page.press("summary")
    page.shows("Not allowed", ".catalog .error")
    assert page.text("summary") == "orders"
    driver.get("about:blank")
