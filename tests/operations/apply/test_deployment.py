"""`barnabas apply` deploys a file that has a name: again and again, and from any machine."""

import hmac
import re
import subprocess
import sys

import pytest

from barnabas import AuthenticationFailed
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, distributed
from tests.gateway.running import gateway
from tests.operations.apply.deployed import UNCHANGED, Checkout, secured, worker_on
from tests.server.security.secured import PASSWORD, client, connect, node
from tests.support.ports import free_port
from tests.support.served import FAST
from tests.support.waiting import eventually

FILE = """
name: shop
topics: {orders: , totals: }
programs:
  api: {command: uvicorn api:app, writes: orders, env: {ONLY_ON_A_LAPTOP: {env: NOT_SET}}}
  report: {reads: [orders, totals], group: report}
"""
SERVICES = """
name: shop
topics: {pushes: , lines: }
webhooks:
  github: {topic: pushes, secret: {env: HOOK}}
connectors:
  out: {connector.class: FileStreamSink, topics: pushes, file: {env: OUT}}
"""


@pytest.fixture
def admin():
    with secured() as settings:
        yield settings


@pytest.fixture
def here(tmp_path, barnabas, admin):
    return Checkout(tmp_path / "here", barnabas, admin)


@pytest.fixture
def elsewhere(tmp_path, barnabas, admin):
    return Checkout(tmp_path / "elsewhere", barnabas, admin)


@pytest.fixture(autouse=True)
def variables(monkeypatch, tmp_path):
    for name in ("BARNABAS_CONNECT_URL", "BARNABAS_CONNECT_USER", "BARNABAS_COMMAND_CONFIG"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOOK", "hunter1")
    monkeypatch.setenv("OUT", str(tmp_path / "hunter.txt"))


def users(admin):
    with Admin(admin) as each:
        principals = {acl.principal.removeprefix("User:") for acl in each.describe_acls()}
        return set(each.describe_user_scram_credentials()), principals


def push(web, secret, body=b'"pushed"'):
    signature = hmac.digest(secret.encode(), body, "sha256").hex()
    return web.post("/webhooks/github", body, {"X-Hub-Signature-256": f"sha256={signature}"}).status


def test_a_program_needs_only_its_file(here, admin, monkeypatch):
    assert "+ file" in here.deploy(FILE, "--dry-run").out
    assert (users(admin), connect(admin), here.path("api").parent.exists()) == (
        (set(), set()),
        {},
        False,
    )
    shown = here.deploy(FILE)
    assert sys.platform == "win32" or here.path("api").stat().st_mode & 0o777 == 0o600
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", str(here.path("api")))
    with Producer() as producer:
        producer.send("orders", b"1")
    monkeypatch.setenv("BARNABAS_CLIENT_CONFIG", str(here.path("report")))
    with Consumer("orders", group_id="report", auto_offset_reset="earliest") as consumer:
        assert [each.value for each in consumer.events(until_end=True)] == [b"1"]
    monkeypatch.delenv("BARNABAS_CLIENT_CONFIG")
    assert here.apply(FILE)[:3] == (*UNCHANGED, "")
    subprocess.run(["git", "init", "-q"], cwd=here.folder, check=True)
    status = subprocess.check_output(["git", "status", "--porcelain", "-uall"], cwd=here.folder)
    assert status.split() == [b"??", b"barnabas.yaml"]

    admin |= {
        "schema.registry.url": "https://root:hunter2@registry.invalid:8081",
        "basic.auth.user.info": "root:hunter2",
        "schema.registry.ssl.ca.pem": admin["ssl.ca.pem"],
    }
    assert here.deploy(FILE).out.count("~ file") == 2
    settings = here.settings("api")
    assert not re.search("admin|hunter|root|" + PASSWORD[:6], str(settings))
    assert re.search('password="(.*)"', settings["sasl.jaas.config"])[1] not in str(shown)
    assert settings["schema.registry.url"] == "https://registry.invalid:8081"
    assert "BEGIN CERTIFICATE" in settings["schema.registry.ssl.truststore.certificates"]


@pytest.mark.slow
def test_another_machine_replaces_no_password_unless_it_is_told_to(here, elsewhere):
    here.deploy(FILE)
    again = elsewhere.apply(FILE)
    assert (again[:2], "`--new-password api`" in again.err) == (UNCHANGED, True)
    assert not elsewhere.path("api").exists()
    wider = FILE.replace("writes: orders", "writes: [orders, totals]")
    refused = elsewhere.apply(wider)
    assert (refused.code, "The rights of shop.api change" in refused.err) == (2, True)
    elsewhere.deploy(wider, "--yes")
    assert list(connect(here.settings("api"))) == ["orders", "totals"]

    assert "+ user shop.api~2" in elsewhere.deploy(wider, "--new-password=api").out
    connect(elsewhere.settings("api"))
    stale = here.apply(wider)
    assert (stale[:2], "shop.api keeps its password" in stale.err) == (UNCHANGED, True)
    connect(here.settings("api"))
    assert "has an old password" in here.apply(wider, "--retire").err
    elsewhere.deploy(wider, "--retire")
    with pytest.raises(AuthenticationFailed):
        connect(here.settings("api"))
    assert elsewhere.apply(wider, "--new-password=apj").code == 2


@pytest.mark.slow
def test_what_leaves_the_file_is_revoked_or_reported(here, elsewhere, admin, monkeypatch):
    monkeypatch.setenv("ONE", "hunter1")
    others = "{shop.kim: {password: {env: ONE}}, shopper: {password: {env: ONE}}}"
    here.deploy(f"users: {others}\nacls: {{user: [shop.kim, shopper], operations: read, topic: t}}")
    here.deploy(FILE + "  third: {writes: totals}")
    narrower = FILE.replace("[orders, totals]", "totals")
    reported = elsewhere.deploy(FILE)
    assert (reported[:2], "shop.third works" in reported.err) == (UNCHANGED, True)
    assert "shop.kim is not in the file. It is kept" in reported.err
    assert elsewhere.apply(FILE, "--retire").code == 2
    elsewhere.deploy(FILE, "--retire", "--yes")
    assert "shop.report keeps its old rights on: topic orders." in here.deploy(narrower).err
    assert list(connect(here.settings("report"))) == ["orders", "totals"]
    revoked = here.deploy(narrower, "--retire").out
    assert "- acl allow User:shop.report to read literal topic 'orders'" in revoked
    assert list(connect(here.settings("report"))) == ["totals"]
    idle = here.deploy(narrower.partition("  report")[0] + "  report: python report.py", "--retire")
    assert ("shop.report may use no topic" in idle.err, connect(here.settings("report"))) == (
        True,
        {},
    )
    here.deploy(narrower.partition("  report")[0], "--retire")
    left = {"shop.api", "shop.kim", "shopper"}
    assert (users(admin), here.path("report").exists()) == ((left, left), False)


@pytest.mark.slow
def test_hand_written_users_and_pruning_go_with_the_logins(here, elsewhere, admin, monkeypatch):
    monkeypatch.setenv("ONE", "hunter1")
    here.deploy("users: {kim: {password: {env: ONE}}}\nacls: {user: kim, role: producer, topic: t}")
    here.deploy(FILE, "--prune", "--yes")
    assert all("kim" in each for each in users(admin))
    own = FILE + "users: {shop.api: {password: {env: ONE}}}\n"
    own += "acls: {user: shop.api, operations: describe, topic: totals}"
    here.deploy(own, "--prune", "--yes")
    assert users(admin) == ({"kim", "shop.api", "shop.report"},) * 2
    shown = elsewhere.deploy(own).out
    assert shown.startswith(f"The plan for {admin['bootstrap.servers']} (address from -X")
    assert "):\n+ file" in shown
    assert list(connect(elsewhere.settings("api"))) == ["orders", "totals"]


@pytest.mark.slow
def test_the_files_of_one_cluster_are_kept_from_another(here, barnabas, tmp_path):
    here.deploy(FILE)
    before = here.path("api").read_bytes()
    with Broker(FAST) as broker:
        plain = {"bootstrap.servers": broker.bootstrap_servers}
        staging = Checkout(here.folder, barnabas, plain)
        assert "--logins" in staging.apply(FILE).err
        assert "no ACLs" in staging.deploy(FILE, f"--logins={tmp_path / 'staging'}").err
    assert (tmp_path / "staging/api.properties").read_text().count("=") == 1
    assert here.path("api").read_bytes() == before

    here.path("api").write_bytes(before.replace(b"on cluster ", b"on cluster lost"))
    first = here.apply(FILE).err.splitlines()[-1]
    here.path("api").write_bytes(first.encode() + b"\n" + before.partition(b"\n")[2])
    assert here.apply(FILE)[:3] == (*UNCHANGED, "")


@pytest.mark.slow
def test_a_listener_on_which_logins_cannot_work_is_refused(tmp_path, barnabas):
    with Broker(node("SASL_SSL", sasl_enabled_mechanisms="PLAIN")) as broker:
        result = Checkout(tmp_path, barnabas, client(broker)).apply(FILE)
        assert (result.code, "SCRAM-SHA-512, which" in result.err) == (1, True)
        assert not connect(client(broker))


@pytest.mark.slow
def test_webhooks_and_connectors_follow_the_file(here, elsewhere, admin, tmp_path, monkeypatch):
    with (
        worker_on(admin) as worker,
        gateway(admin["bootstrap.servers"], admin, cluster_logins=True) as web,
    ):
        monkeypatch.setenv("BARNABAS_CONNECT_URL", worker.url)
        assert push(web, "hunter1") == 404
        invalid = here.apply(SERVICES.replace("file:", "tasks.max: {env: HOOK}, file:"))
        assert "line 7: the connector out is invalid. tasks.max" in invalid.err
        assert "plugin.path" in here.apply(SERVICES.replace("FileStreamSink", "sinks.Mine")).err
        assert users(admin) == (set(), set())
        here.deploy(SERVICES)
        eventually(lambda: push(web, "hunter1") == 200)
        eventually(lambda: "pushed" in (tmp_path / "hunter.txt").read_text(), ignoring=OSError)
        assert elsewhere.apply(SERVICES)[:3] == (*UNCHANGED, "")

        monkeypatch.setenv("HOOK", "hunter2")
        moved = SERVICES.replace(": pushes", ": lines")
        changed = elsewhere.deploy(moved, "--new-password=webhook.github").out
        assert "~ connector out: topics\n" in changed
        eventually(lambda: push(web, "hunter2", b'"moved"') == 200)
        assert push(web, "hunter1") == 401
        eventually(lambda: "moved" in (tmp_path / "hunter.txt").read_text())

        taken = here.apply(moved.replace("name: shop", "name: other"))
        assert {*re.findall(r"The (\w+) \w+ belongs to shop", taken.err)} >= {
            "webhook",
            "connector",
        }
        assert here.apply("name: shop").code == 2
        here.deploy("name: shop", "--yes")
        eventually(lambda: push(web, "hunter2") == 404)
        assert (worker.ask("GET", "/connectors")[1], users(admin)) == ([], (set(), set()))


@pytest.mark.slow
def test_connectors_on_a_cluster_without_logins(tmp_path, barnabas, admin, monkeypatch):
    with (
        Broker(FAST) as broker,
        LocalWorker(broker.bootstrap_servers, distributed("g")) as worker,
        gateway(broker.bootstrap_servers) as web,
    ):
        (tmp_path / "admin.properties").write_text(f"bootstrap.servers={broker.bootstrap_servers}")
        (tmp_path / "connect.properties").write_text(f"connect.url={worker.url}")
        monkeypatch.setenv("BARNABAS_COMMAND_CONFIG", str(tmp_path / "admin.properties"))
        plain = Checkout(tmp_path / "app", barnabas, {})
        unnamed = plain.deploy(SERVICES.replace("name: shop", ""))
        assert (worker.ask("GET", "/connectors")[1], push(web, "hunter1")) == ([], 404)
        command = re.search("`barnabas (connect create .*?)`", unnamed.err)[1].split()
        assert [barnabas({}, *command).code for _ in range(2)] == [0, 0]
        assert "was made otherwise" in plain.apply(SERVICES).err
        plain.deploy(SERVICES, "--yes")
        eventually(lambda: push(web, "hunter1") == 200)
        assert plain.apply(SERVICES)[:2] == UNCHANGED

        (plain.folder / ".env").write_text(f"OUT={tmp_path / 'laptop.txt'}")
        monkeypatch.delenv("OUT")
        mistaken = plain.apply(SERVICES)
        assert (mistaken.code, "lacks the variable OUT, so the connector" in mistaken.err) == (
            2,
            True,
        )
        assert "so the webhook" not in mistaken.err
        other = Checkout(tmp_path / "app", barnabas, admin)
        assert "belongs to another cluster" in other.apply(SERVICES).err
        missing = other.apply(SERVICES, f"--connect-url=127.0.0.1:{free_port()}")
        assert (missing.code, "--connect-url" in missing.err, connect(admin)) == (3, True, {})


@pytest.mark.slow
def test_a_gateway_finds_webhooks_only_with_a_login_that_may_read_them(here, admin):
    file = SERVICES.partition("connectors")[0] + "users: {gateway: {password: {env: HOOK}}}\n"
    here.deploy(file)
    address, own = admin["bootstrap.servers"], admin | {"sasl.mechanism": "SCRAM-SHA-512"}
    own |= {"sasl.username": "gateway", "sasl.password": "hunter1"}
    with gateway(address, own | {"sasl.password": "wrong"}, cluster_logins=True) as web:
        assert push(web, "hunter1") == 503
    with gateway(address, own, cluster_logins=True) as web:
        assert push(web, "hunter1") == 404
        here.deploy(file + "acls: {user: gateway, operations: read, topic: _webhooks}")
        eventually(lambda: push(web, "hunter1") == 200)


def test_webhooks_are_not_stored_where_they_would_expire(tmp_path, barnabas):
    with Broker(FAST) as broker:
        plain = {"bootstrap.servers": broker.bootstrap_servers}
        here, file = Checkout(tmp_path, barnabas, plain), SERVICES.partition("connectors")[0]
        broker.create_topic("_webhooks")
        command = re.search("Run `barnabas (.*)`", here.apply(file).err)[1]
        assert barnabas(plain, *command.split()).code == 0
        here.deploy(file)


@pytest.mark.slow
def test_a_laptops_dotenv_replaces_no_password_without_a_confirmation(here, monkeypatch):
    file = "users: {kim: {password: {env: KIM}}}"
    (here.folder / ".env").write_text("KIM=hunter1")
    monkeypatch.setenv("KIM", "hunter2")
    here.deploy(file)
    monkeypatch.delenv("KIM")
    refused = here.apply(file)
    assert (refused.code, "by the one in .env" in refused.err) == (2, True)
    here.deploy(file, "--yes")
    assert here.apply(file)[:2] == UNCHANGED


def test_a_laptops_secret_needs_a_confirmation_and_used_topics_are_not_pruned(
    tmp_path, barnabas, monkeypatch
):
    file = "{name: a, topics: {}, webhooks: {github: {secret: {env: HOOK}}}, programs: {p: {writes: l.*}}}"
    (tmp_path / ".env").write_text("HOOK=hunter3")
    monkeypatch.delenv("HOOK")
    with Broker(FAST) as broker:
        plain = {"bootstrap.servers": broker.bootstrap_servers}
        here = Checkout(tmp_path, barnabas, plain)
        refused = here.apply(file)
        assert (refused.code, "so the webhook github gets its value" in refused.err) == (2, True)
        here.deploy("{name: a, topics: {github: , l.1: , unused: }}")
        here.deploy(file, "--prune", "--yes")
        assert sorted(connect(plain)) == ["_webhooks", "github", "l.1"]
        assert here.apply(file)[:2] == UNCHANGED
