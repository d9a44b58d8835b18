"""The folders that `cluster init` wrote in 73137bb9, 3c7131c4 and 270050b5 stay usable.

No test makes a TLS connection, so they outlive the stored certificates.
"""

import re
from base64 import b64encode
from datetime import timedelta
from unittest.mock import Mock

import pytest
from cryptography.x509 import SubjectAlternativeName, load_pem_x509_certificate

from barnabas.cli.main import run
from barnabas.client.properties_file import load_properties
from barnabas.host.credentials import certificates
from barnabas.operations.exits import Exit
from barnabas.properties import dump
from barnabas.server.config import support
from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.cli.documented import DOCS, missing
from tests.connect.workers import LocalWorker
from tests.metrics.scraping import get
from tests.registry.processes import running
from tests.stored.archives import unpack
from tests.stored.clients import barnabas
from tests.stored.reopening import WITH_LOGINS, login
from tests.support.waiting import eventually

SUPER_USERS = "User:admin;User:node;User:ANONYMOUS"


@pytest.fixture(params=["73137bb9", "3c7131c4", "270050b5"])
def prod(request, tmp_path, monkeypatch):
    unpack(f"init-{request.param}", tmp_path)
    ca = load_pem_x509_certificate((tmp_path / "prod/ca.pem").read_bytes())
    a_year_later = ca.not_valid_before_utc + timedelta(days=365)
    monkeypatch.setattr(certificates, "datetime", Mock(now=lambda _zone: a_year_later))
    return tmp_path / "prod"


def files(folder, *patterns):
    return {path: path.read_bytes() for each in patterns for path in folder.rglob(each)}


def node_config(prod, host):
    return load_properties(str(prod / "machines" / host / "node/server.properties"))


def names(certificate):
    return set(certificate.extensions.get_extension_for_class(SubjectAlternativeName).value)


def test_later_runs_keep_the_authority_the_ids_and_the_passwords(prod):
    ca = load_pem_x509_certificate((prod / "ca.pem").read_bytes())
    kept = files(prod, "ca.*", "passwords/*", "cluster-id", "machine.env", "server.properties")
    issued = files(prod / "machines", "node.pem", "tls.pem")
    assert len(issued) == (20 if (prod / "passwords/gateway").exists() else 16)

    barnabas("cluster", "init", prod, "six")
    assert {path: path.read_bytes() for path in issued} == issued
    five, six = node_config(prod, "five"), node_config(prod, "six")
    assert six["node.id"] == "6"
    for name in (
        "controller.quorum.bootstrap.servers",
        "listener.name.clients.scram-sha-512.sasl.jaas.config",
    ):
        assert six[name] == five[name]

    barnabas("cluster", "init", prod, "--renew")
    for path, pem in issued.items():
        old, new = map(load_pem_x509_certificate, (pem, path.read_bytes()))
        new.verify_directly_issued_by(ca)
        assert new.not_valid_after_utc > old.not_valid_after_utc
        assert (new.subject, names(new)) == (old.subject, names(old))

    # The stored change of the password is not finished.
    assert run(["cluster", "init", str(prod), "--new-node-password"]) == Exit.FAILED
    assert {path: path.read_bytes() for path in kept} == kept


@pytest.mark.parametrize("prod", ["73137bb9", "3c7131c4"], indirect=True)
def test_the_gateway_is_added_only_on_request_and_takes_no_secret_away(prod, capsys):
    barnabas("cluster", "init", prod)
    assert f"barnabas cluster init {prod} --gateway" in capsys.readouterr().err
    before = files(prod, "*.*", "passwords/*", "environment")
    assert [path for path, text in before.items() if re.search(rb"\Wgateway\b", text)] == []

    barnabas("cluster", "init", prod, "--gateway")
    changed = {path.name for path, text in before.items() if path.read_bytes() != text}
    assert changed == {
        *("cluster.json", "logins.yaml", "install.sh", "sysusers.conf"),
        *("common.properties", "common.applied", "server.properties"),
    }
    for host in ("one", "five"):
        kept = node_config(prod, host)["barnabas.service.users"].split(",")
        assert {"registry", "connect", "backup", "gateway"} <= set(kept)
        home = prod / "machines" / host
        assert (home / "systemd/sysusers.conf").read_text().count("u barnabas-gateway ") == 1
        own = load_properties(home / "gateway/client.properties")["sasl.jaas.config"]
        assert (prod / "passwords/gateway").read_text().strip() in own
    after = files(prod, "*.*", "passwords/*")
    for more in ([], ["--gateway"]):
        barnabas("cluster", "init", prod, *more)
        assert files(prod, "*.*", "passwords/*") == after


@pytest.mark.release
def test_the_stored_configs_and_units_are_still_valid(prod):
    for host in ("one", "five"):
        assert list(support.check(node_config(prod, host)).errors) == []
    units = prod.glob("machines/one/systemd/*.service")
    commands = [each.read_text().split("ExecStart=")[1].splitlines()[0] for each in units]
    assert [missing(each) for each in commands] == [[]] * (
        5 + (prod / "passwords/gateway").exists()
    )


@pytest.mark.release
def test_the_stored_admin_logs_in_to_a_node_with_the_first_users(prod, tmp_path):
    users = prod / "machines/one/first-users"
    barnabas("format", "--data", tmp_path / "node", "--add-scram-file", users, "-s")
    stored = load_properties(str(prod / "admin.properties"))["sasl.jaas.config"]
    with (
        Broker(WITH_LOGINS, directory=tmp_path / "node") as node,
        Admin(**login(node, "admin") | {"sasl_jaas_config": stored}) as admin,
    ):
        assert len(admin.describe_cluster().brokers) == 1


@pytest.mark.parametrize("prod", ["73137bb9"], indirect=True)
def test_edits_that_all_machines_share_are_taken_over(prod, capsys):
    for path in prod.glob("machines/*/node/server.properties"):
        text = path.read_text().replace("min.insync.replicas=2\n", "").replace("/data", "/other")
        path.write_text(f"{text}log.retention.hours=8760\nbroker.rack={path.parts[-3]}\n")
    with (prod / "machines/two/connect/worker.properties").open("a") as worker:
        worker.write("schema.registry.url=https://other.test\n")
    kept = files(prod, "server.properties", "two/connect/worker.properties")
    barnabas("cluster", "init", prod, "six")
    assert {path: path.read_bytes() for path in kept} == kept
    differing = node_config(prod, "five").items() ^ node_config(prod, "six").items()
    assert dict(differing).keys() == {"node.id", "advertised.listeners", "broker.rack"}
    assert load_properties(prod / "common.properties")["log.retention.hours"] == "8760"
    said = capsys.readouterr().err
    for words in ("broker.rack", "two/connect/worker.properties", "users delete prometheus"):
        assert words in said


@pytest.mark.parametrize("prod", ["3c7131c4"], indirect=True)
def test_a_common_change_reaches_the_machines_that_have_the_stored_common_value(prod):
    common = prod / "common.properties"
    common.write_text(common.read_text().replace("hours=720", "hours=1000"))
    barnabas("cluster", "init", prod, "six")
    configs = [node_config(prod, host) for host in ("one", "two", "five", "six")]
    assert [each["log.retention.hours"] for each in configs] == ["1000", "9000", "1000", "1000"]
    assert {each["message.max.bytes"] for each in configs} == {"2000000"}


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("prod", ["73137bb9"], indirect=True)
def test_after_the_upgrade_connect_registers_and_prometheus_only_scrapes(prod, monkeypatch):
    section = (DOCS / "secured-cluster.md").read_text("utf-8").split("## Upgrade\n")[1]
    changelog = (DOCS.parent / "CHANGELOG.md").read_text("utf-8")
    lines = re.findall(r"(?m)^barnabas (.*)", section)
    lines += re.findall(r"`barnabas (.*?)`", re.search(r"(?m)^\| 0\.4\.0 .*", changelog)[0])
    steps = [line.split() for line in lines]
    machine, data = prod / "machines/one", prod.parent / "node"
    barnabas("format", "--data", data, "--add-scram-file", machine / "first-users", "-s")
    monkeypatch.chdir(prod.parent)
    with Broker(WITH_LOGINS | {"super.users": SUPER_USERS}, directory=data) as node:

        def local(path):
            """The file's settings, for this node and without TLS."""
            found = load_properties(path).items()
            kept = {k: v for k, v in found if not re.search(r"ssl\.|^listeners|\.factor|\.host", k)}
            address = node.bootstrap_servers
            return kept | {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT"}

        def act_as(path):
            (prod.parent / "client.properties").write_text(dump(local(path)))
            monkeypatch.setenv("BARNABAS_COMMAND_CONFIG", str(prod.parent / "client.properties"))

        act_as(prod / "admin.properties")
        barnabas("apply", "prod/logins.yaml")
        for step in (*steps, ["apply", "prod/logins.yaml"], ["topics", "create", "lines"]):
            barnabas(*step)
        barnabas("acls", "add", "--user=connect", "--operation=write", "--topic=lines")
        with Admin(local(prod / "admin.properties")) as admin:
            assert {"connect", "prometheus"} & {*admin.describe_user_scram_credentials()} == {
                "connect"
            }
        act_as(machine / "registry/client.properties")
        for name, value in load_properties(machine / "registry/environment").items():
            monkeypatch.setenv(name, value)
        start = "registry", "start", "--port=0", "--cluster-logins"
        with running(prod.parent / "log", *start) as (_, registry):
            settings = local(machine / "connect/worker.properties")
            assert settings["schema.registry.url"] == "https://one:8081"
            settings["schema.registry.url"] = registry
            settings["rest.auth.file"] = machine / "connect/rest.logins"
            settings["connector.allowed.paths"] = prod.parent
            with LocalWorker(node.bootstrap_servers, settings) as worker:
                check_services(prod, registry, worker)


def check_services(prod, registry, worker):
    owner, scraper = (
        f"{user}:{(prod / 'passwords' / user).read_text().strip()}"
        for user in ("connect", "prometheus")
    )

    def put(name, user, more=()):
        config = {"connector.class": "FileStreamSource", "value.converter": "AvroConverter"}
        config |= {"file": str(prod.parent / "in"), "topic": "lines", **dict(more)}
        header = {"Authorization": f"Basic {b64encode(user.encode()).decode()}"}
        return worker.ask("PUT", f"/connectors/{name}/config", config, header)[0]

    (prod.parent / "in").write_text("one\n")
    eventually(lambda: put("own", owner) < 300)
    eventually(lambda: "lines-value" in get(f"{registry}/subjects", owner)[2])
    other = {"value.converter.schema.registry.url": registry.replace("localhost", "127.0.0.1")}
    eventually(lambda: put("other", owner, other) < 300)
    eventually(lambda: "Unauthorized" in get(f"{worker.url}connectors/other/status", owner)[2])

    assert put("own", scraper) == 403
    for url, path in ((f"{registry}/", "subjects"), (worker.url, "connectors/own/config")):
        assert [get(url + each, scraper)[0] for each in ("metrics", "", path)] == [200, 403, 403]
        assert [get(url + each, f"{scraper},metrics")[0] for each in ("metrics", path)] == [401] * 2
