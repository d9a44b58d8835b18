"""`barnabas cluster init`: what a run writes, and what a later one leaves alone."""

import json
import os
import random
import re
import shutil
import ssl
import time
from contextlib import suppress
from itertools import pairwise

import pytest

from barnabas import load_properties
from barnabas.cli.main import run
from barnabas.connect.plugins import Plugins, UnknownPlugin
from barnabas.host.credentials.certificates import expiries, make_authority
from barnabas.operations.exits import Exit
from barnabas.properties import load
from barnabas.server.config import support
from tests.cli.documented import missing
from tests.support.paths import REPOSITORY


def init(folder, words=""):
    return run(["cluster", "init", str(folder), *words.split()])


def files(folder):
    found = (each for each in folder.rglob("*") if each.is_file())
    return {each.relative_to(folder).as_posix(): each.read_bytes() for each in found}


@pytest.fixture(scope="module")
def first(tmp_path_factory):
    folder = tmp_path_factory.mktemp("init") / "prod"
    assert init(folder, "One=10.0.0.1,one.example.com 10.0.0.2 [fd00::3]") == 0
    return folder


@pytest.fixture
def prod(first, tmp_path):
    folder = shutil.copytree(first, tmp_path / "prod")
    assert init(folder) == 0
    return folder


def handshake(folder, machine, name):
    """With Python 3.13's strict checks."""
    client = ssl.create_default_context(cafile=folder / "ca.pem")
    client.verify_flags |= ssl.VERIFY_X509_STRICT
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(folder / "machines" / machine / "node/node.pem")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [client.wrap_bio(down, up, server_hostname=name), server.wrap_bio(up, down, True)]
    for side in sides:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    sides[0].do_handshake()


def test_certificates_are_for_their_machines_names_and_addresses(prod):
    assert init(prod, "one=later.example.com") == 0
    for name in ("one", "10.0.0.1", "one.example.com", "later.example.com", "localhost"):
        handshake(prod, "one", name)
    handshake(prod, "fd00__3", "fd00::3")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(prod, "10.0.0.2", "one")


def test_secrets_are_private_and_the_cas_key_stays_off_the_machines(first):
    shipped = b"".join(files(first / "machines").values())
    for name in ("ca.key", "passwords/admin"):
        assert (first / name).read_bytes().strip() not in shipped
    if os.name == "posix":
        shared = {p.name for p in (first, *first.rglob("*")) if p.stat().st_mode & 0o077}
        assert shared <= {"ca.pem"}


def test_configs_and_units_are_valid(prod):
    assert init(prod, "four") == 0
    for machine in (prod / "machines").iterdir():
        report = support.check(load_properties(str(machine / "node/server.properties")))
        assert (list(report.errors), list(report.warnings)) == ([], [])
    for unit in (machine / "systemd").glob("*.service"):
        assert missing(unit.read_text().split("ExecStart=")[1].splitlines()[0]) == []
    unit = "systemd/barnabas.service"
    assert (machine / unit).read_text() == (REPOSITORY / "packaging" / unit).read_text()


@pytest.mark.slow
def test_each_run_changes_only_what_it_is_for(prod):
    config = prod / "machines/one/node/server.properties"
    config.write_text(config.read_text().replace("=", " = ", 1) + "# mine\nbroker.rack=a\n")
    login = {"cluster.json", "logins.yaml", "first-users", "server.properties"}
    changes = {
        "": set(),
        "fd00::3 one": set(),
        "--renew": {"node.pem", "tls.pem"},
        "--new-node-password": login,
        "new{}": {"cluster.json", "nodes.json"},
    }
    for step, words in enumerate(random.Random(1).sample([*changes] * 2, 10)):
        before, old = files(prod), json.loads((prod / "cluster.json").read_text())
        assert init(prod, words.format(step)) == 0
        after, plan = files(prod), json.loads((prod / "cluster.json").read_text())
        changed = {name.split("/")[-1] for name in before if before[name] != after[name]}
        if words == "--new-node-password":
            changed.discard(plan["node_user"])
            assert (init(prod, words), files(prod)) == (Exit.FAILED, after)
            assert (prod / "former-user").read_text().strip() == old["node_user"]
            assert f'username="{old["node_user"]}"' not in config.read_text()
            (prod / "former-user").unlink()
        assert changed == changes[words]
        assert "# mine\nbroker.rack=a\n" in config.read_text()


def test_a_voter_is_replaced_and_its_id_is_not_used_again(prod):
    for words in ("four --controller", "--remove one", "one"):
        assert init(prod, words) == 0
    config = load_properties(str(prod / "machines/one/node/server.properties"))
    assert (config["node.id"], config["process.roles"]) == ("5", "broker")
    assert config["controller.quorum.bootstrap.servers"] == "10.0.0.2:9093,[fd00::3]:9093,four:9093"


@pytest.mark.parametrize(
    "name", ["ca.key", "ca.pem", "cluster.json", "passwords/node-a", "passwords/gateway"]
)
def test_a_lost_or_damaged_secret_is_never_replaced(prod, name, capsys):
    other = make_authority("other")
    for content in (b"", b"\xff", (other.key + other.certificate).encode(), None):
        (prod / name).unlink() if content is None else (prod / name).write_bytes(content)
        before = files(prod)
        assert init(prod, "a b c") != 0
        assert name.split("/")[-1] in capsys.readouterr().err
        assert files(prod) == before


def test_bad_arguments_write_nothing(prod, tmp_path):
    before = files(prod)
    bad = "a,b a:9092 ../a a_b $(id) é 10.0.0.256 localhost 0.0.0.0 =a a=* fe80::1%e 10.0.0.1"
    for words in (*bad.split(), "--remove one", "--remove other"):
        assert init(prod, words) in (Exit.USAGE, Exit.NOT_FOUND), words
    for words in ("", "a b", "a b A", "a b c --renew"):
        assert init(tmp_path / "new", words) in (Exit.USAGE, Exit.NOT_FOUND), words
    assert (files(prod), (tmp_path / "new").exists()) == (before, False)


def test_a_new_ca_signs_certificates_that_do_not_outlast_it(prod):
    new = make_authority("new", days=30)
    (prod / "ca.pem").write_text(new.certificate)
    (prod / "ca.key").write_text(new.key)
    assert init(prod, "--renew") == 0
    handshake(prod, "one", "one")
    ((_, end_ms),) = expiries((prod / "machines/one/node/node.pem").read_text())
    assert time.time() * 1000 < end_ms <= expiries(new.certificate)[0][1]


def test_the_first_users_format_a_node(first, tmp_path):
    users = str(first / "machines/one/first-users")
    assert run(["format", "--data", str(tmp_path), "--add-scram-file", users, "-s"]) == 0
    assert b"node-a" in b"".join(files(tmp_path).values())


def test_every_user_of_logins_yaml_is_safe_from_a_teams_prune(tmp_path):
    assert run(["cluster", "init", str(tmp_path), "a", "b", "c"]) == 0
    config = (tmp_path / "machines/a/node/server.properties").read_text()
    kept = re.search("barnabas.service.users=(.*)", config)[1].split(",")
    assert {*re.findall(r"passwords/([\w-]+)", (tmp_path / "logins.yaml").read_text())} == {
        "node-a",
        *kept,
    }


def append(path, text):
    path.write_text(path.read_text() + text)


def node_files(prod):
    return sorted(prod.glob("machines/*/node/server.properties"))


@pytest.mark.slow
def test_no_history_of_edits_loses_a_setting(prod, seed, capsys):
    """The model is two layers: the cluster's value, and each machine's own value over it."""
    rng, name, common = random.Random(seed), "log.retention.hours", prod / "common.properties"
    shared, own = None, {}

    def edit(path, value):
        form = rng.choice(["{}={}\n", "  {} : {} \r\n", "{}=\\\n  {}", "{} {}\\"])
        text = re.sub(rf"(?m)^ *{name}[^\d]*\d+.*\n?", "", path.read_text())
        path.write_bytes((text + (form.format(name, value) if value else "")).encode())

    kinds = ["common"] * 8 + ["all"] * 5 + ["one"] * 5 + ["add"] * 2
    for step, kind in enumerate(rng.sample(kinds, len(kinds)), 1):
        value = rng.choice([str(step), str(step), None])
        if kind == "common":
            edit(common, shared := value)
        elif kind == "all":
            shared, own = value, {}
            for path in node_files(prod):
                edit(path, value)
        elif kind == "one":
            own[path := rng.choice(node_files(prod))] = str(step)
            edit(path, str(step))
        assert init(prod, f"new{step}" if kind == "add" else "") == 0
        said = capsys.readouterr().err
        assert load_properties(str(common)).get(name) == shared
        for path in node_files(prod):
            assert load_properties(str(path)).get(name) == own.get(path, shared)
            assert (path.relative_to(prod).as_posix() in said) == (path in own)


@pytest.mark.parametrize("lost", ["common.properties", "common.applied"])
def test_a_lost_common_file_takes_no_setting_away(prod, lost):
    pem = (prod / "ca.pem").read_text()
    append(prod / "common.properties", f"log.retention.ms=-1\nmy.certificate={pem}")
    wanted = load_properties(str(prod / "common.properties"))
    assert init(prod) == 0
    (prod / lost).unlink()
    assert init(prod, "four") == 0
    for path in (prod / "common.properties", *node_files(prod)):
        assert wanted.items() <= load_properties(str(path)).items()


def test_a_common_file_that_is_created_in_an_older_folder_only_adds(prod):
    (prod / "common.applied").unlink()
    (prod / "common.properties").write_text("log.retention.hours=8760\n")
    for path in node_files(prod):
        append(path, "min.insync.replicas=1\n")
    before = {path: load_properties(str(path)) for path in node_files(prod)}
    assert init(prod) == 0
    for path, values in before.items():
        assert load_properties(str(path)) == values | {"log.retention.hours": "8760"}


def test_bad_common_settings_write_nothing(prod, capsys):
    common = prod / "common.properties"
    good = common.read_text()
    for path in node_files(prod):
        append(path, "num.partitions=3\n")
    bad = ["node.id=7", "log.retention.ms=long", "word", "a.b=\\u1", "num.partitions=4"]
    for text in ("", *(good + line for line in bad)):
        common.write_text(text)
        before = files(prod)
        assert (init(prod, "four"), files(prod)) == (Exit.USAGE, before), text
        assert "common.properties" in capsys.readouterr().err
    for count in "34":  # as the last error advises
        common.write_text(f"{good}num.partitions={count}\nlog.retention.hour=1", "utf-16")
        assert init(prod) == 0
    assert {load_properties(str(path))["num.partitions"] for path in node_files(prod)} == {"4"}
    assert re.search(r"warning: .*log\.retention\.hour\b", capsys.readouterr().err)


def test_a_new_machine_gets_the_services_edits_that_all_share(prod, capsys):
    for path in prod.glob("machines/*/connect/worker.properties"):
        append(path, "plugin.path=/opt/plugins\n")
    append(prod / "machines/one/systemd/barnabas.service", "Nice=1\n")
    assert init(prod, "four") == 0
    worker = load_properties(str(prod / "machines/four/connect/worker.properties"))
    assert (worker["plugin.path"], worker["rest.advertised.host.name"]) == ("/opt/plugins", "four")
    assert re.findall(r"four/(\S+)", capsys.readouterr().err) == ["systemd/barnabas.service"]


def test_removed_machines_leave_the_configs_and_the_backups_go_on(prod, capsys):
    backups = "LOCATION=s3://bucket/prod\nAWS_SECRET_ACCESS_KEY=secret\n"
    (prod / "machines/one/backup/environment").write_text(backups)
    unit = "systemd/barnabas-backup.service"
    edited = prod / "machines/one" / unit
    edited.write_text(edited.read_text().replace("--keep-for 7d", "--keep-for 90d"))
    assert init(prod, "alone five six --controller") == 0
    (prod / "machines/six/backup/environment").write_text("LOCATION=/mnt\n")
    append(prod / "prometheus/prometheus.yml", "# alone:8081\n")
    with_registry = ("connect/worker.properties", "gateway/client.properties")
    for host, successor in pairwise(["one", "10.0.0.2", "[fd00::3]", "alone"]):
        assert init(prod, f"--remove {host}") == 0
        assert "six/backup/environment differs" in capsys.readouterr().err
        for name, text in files(prod).items():
            if not name.startswith("removed/") and not name.endswith("machine.env"):
                assert not re.search(rf"\W{re.escape(host)}:\d", text.decode()), name
        url = load_properties(prod / "connect.properties")["connect.url"]
        assert url == f"https://{successor}:8083"
        for name in ("admin.properties", *(f"machines/five/{each}" for each in with_registry)):
            assert f"schema.registry.url=https://{successor}:8081" in (prod / name).read_text()
    assert "# alone:8081\n" in (prod / "prometheus/prometheus.yml").read_text()
    assert (prod / "machines/six/backup/environment").read_text() == "LOCATION=/mnt\n"
    for home in ("machines/alone", "removed/node-1"):
        assert (prod / home / "backup/environment").read_text() == backups
        assert "--keep-for 90d" in (prod / home / unit).read_text()
    assert "--keep-for 7d" in (prod / "machines/six" / unit).read_text()


def test_an_operators_own_connect_properties_stays(prod, capsys):
    written = (path := prod / "connect.properties").read_text()
    path.write_text("group.id=mine\n")
    assert (init(prod), path.read_text()) == (0, "group.id=mine\n")
    assert "Rename it and run this again" in capsys.readouterr().err
    path.rename(prod / "mine.properties")
    assert (init(prod), path.read_text()) == (0, written)


def test_a_worker_finds_a_connector_among_its_own_files(prod):
    folder = prod / "machines/one/connect"
    with pytest.raises(UnknownPlugin, match=r"put its file into the worker's plugin\.path"):
        Plugins([folder]).find("own_sinks.Hook")
    source = "from barnabas.connect import Sink\nclass Hook(Sink):\n    def put(self, batch): ...\n"
    (folder / "own_sinks.py").write_text(source)
    assert init(prod) == 0
    assert Plugins([folder]).find("own_sinks.Hook").kind == "sink"


def super_users(folder):
    return {load(each.read_text())["super.users"] for each in node_files(folder)}


@pytest.mark.parametrize("where", ["common.properties", "machines/*/node/server.properties"])
def test_an_appended_super_user_keeps_the_others(prod, where, capsys):
    (own,) = super_users(prod)
    for user in ("User:ann", "User:ann", "User:admin", "User:CN=bob,O=acme"):
        for file in prod.glob(where):
            append(file, f"super.users={user}\n")
        own += f";{user}" * (user not in own)
        assert (init(prod), super_users(prod)) == (0, {own})
        assert "keeps its former super users too" in "".join(capsys.readouterr())
    before = files(prod)
    assert (init(prod), files(prod)) == (0, before)


def test_a_super_user_can_be_replaced(prod):
    (own,), file = super_users(prod), prod / "common.properties"
    file.write_text(file.read_text().replace("User:admin", "User:ann"))
    assert (init(prod), super_users(prod)) == (0, {own.replace("User:admin", "User:ann")})


def test_backups_get_a_key_once_also_in_an_older_folder(prod, capsys):
    options = " --secrets-key-file /etc/barnabas/backup/key --without-logins"
    unit = prod / "machines/one/systemd/barnabas-backup.service"
    text, key, copies = unit.read_text(), prod / "backup.key", [*prod.glob("machines/*/backup/key")]
    assert options in text
    assert [each.read_text() for each in copies] == [key.read_text()] * 3
    key.unlink()
    assert init(prod) == Exit.NOT_FOUND  # A new key would not open the backups that exist.
    for each in copies:
        each.unlink()
    unit.write_text(text.replace(options, "").replace("7d", "30d"))
    assert init(prod) == 0
    assert unit.read_text() == text.replace("7d", "30d")
    assert copies[0].read_text() == key.read_text()
    assert "backup.key" in capsys.readouterr().err
