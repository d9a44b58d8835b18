"""Runs the commands of docs/secured-cluster.md, as they are written, on machines in namespaces."""

import json
import re

import pytest

from tests.interop.installs import absent
from tests.interop.kafka import kafka_home
from tests.interop.machines.machines import site
from tests.interop.machines.manual import block, run
from tests.interop.topology import can_make_namespaces
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.release, pytest.mark.interop, pytest.mark.timeout(1800)]

HOSTS = ["kafka1", "kafka2", "kafka3", "kafka4", "kafka5"]
LAPTOP = f"PYTHONPATH={REPOSITORY} python -m tests.interop.machines.laptop"
SERVICES = "barnabas-registry barnabas-connect barnabas-gateway barnabas-console barnabas-backup"


def test_the_page(tmp_path):
    if not can_make_namespaces():
        absent("the right to make namespaces (root)")
    with site(tmp_path, HOSTS) as machines:
        machines.env |= {"VERA_PASSWORD": "looks-only", "LOCATION": str(tmp_path / "backups")}
        (tmp_path / "laptop/team.yaml").write_text(block("Add topics and people", "yaml"))
        for heading in ("Start the nodes", "Start the services", "Add topics and people"):
            run(machines, block(heading))
        run(machines, f"{LAPTOP} certificates")
        check_isolation(machines)
        use_the_services(machines)
        run(machines, f"{LAPTOP} scrapes; {LAPTOP} browse")
        renew_and_change_the_password(machines)
        run(machines, block("Change a setting"))
        replace_the_ca(machines)
        add_a_machine_and_replace_a_disk(machines)
        replace_a_machine(machines)
        restore(machines)


def check_isolation(machines):
    for name in ("node.pem", "server.properties", "backup/client.properties"):
        read = f"runuser -u barnabas-connect cat /etc/barnabas/{name}"
        assert "Permission denied" in machines.run(read, "kafka1", code=1)
    assert machines.run("systemd-analyze verify /etc/systemd/system/barnabas*", "kafka1") == ""
    mixed_up = "scp -rq prod/machines/kafka1 kafka2: && ssh kafka2 sh kafka1/install.sh"
    assert "another node" in machines.run(mixed_up, code=2)


def use_the_services(machines):
    sink = {"name": "copy-orders", "connector.class": "FileStreamSink", "topics": "orders"}
    sink["file"] = "/var/lib/barnabas-connect/out"
    (machines.folder / "laptop/sink.json").write_text(json.dumps(sink))
    script = """
        echo '"string"' > s.avsc; barnabas schemas register orders-value s.avsc
        echo hello | barnabas produce orders
        barnabas acls add --user connect --operation read --topic orders
        barnabas connect create sink.json --url https://kafka1:8083 --ca-file prod/ca.pem \
            --user connect:$(cat prod/passwords/connect)
    """
    run(machines, script)
    out = machines.folder / "kafka1/lib/barnabas-connect/out"
    eventually(lambda: out.read_text() == "hello\n", ignoring=OSError)
    java = f"java -cp '{kafka_home()}/libs/*' org.apache.kafka.tools.TopicCommand"
    options = "--list --bootstrap-server kafka2:9092 --command-config prod/admin.properties"
    assert "orders" in run(machines, f"{java} {options} 2> java.log")


def renew_and_change_the_password(machines):
    with machines.popen(f"{LAPTOP} write") as writer:
        assert writer.stdout.readline() == "writing\n"
        run(machines, block("Renew the certificates") + f"{LAPTOP} certificates")
        run(machines, block("Change the nodes' password"))
        print(writer.communicate()[0])
    assert writer.returncode == 0
    assert set(re.findall("node-.", run(machines, "barnabas users list"))) == {"node-b"}
    for host in HOSTS[:3]:
        assert "The login to" not in (machines.folder / host / "lib/barnabas.log").read_text()


def replace_the_ca(machines):
    """The steps of docs/reference/security.md."""
    script = f"""
        all() {{ barnabas cluster init prod $1; for n in 1 2 3; do deploy kafka$n $2; done; }}
        barnabas cluster init new a b c
        cp prod/ca.pem old.pem; cat new/ca.pem >> prod/ca.pem; all
        ssh kafka1 systemctl restart {SERVICES}
        cat new/ca.pem old.pem > prod/ca.pem; cp new/ca.key prod; all --renew
        {LAPTOP} certificates
        cp new/ca.pem prod; all "" --restart
        barnabas schemas list
    """
    assert "orders-value" in run(machines, script)


def add_a_machine_and_replace_a_disk(machines):
    in_sync = "barnabas health --ca-file /etc/barnabas/ca.pem --wait 180 --in-sync"
    run(machines, block("Add a machine"))
    machines.run(in_sync, "kafka4")
    machines.run("systemctl stop barnabas; rm -r /var/lib/barnabas", "kafka3")
    run(machines, block("Replace a disk"))
    machines.run(in_sync, "kafka3")
    assert run(machines, "barnabas cluster quorum").count("follower") == 2
    run(machines, "barnabas cluster verify --topic orders; barnabas cluster decommission 4")


def replace_a_machine(machines):
    run(machines, "barnabas cluster init prod --remove kafka4")
    machines.run("systemctl stop barnabas", "kafka4")
    machines.run(f"systemctl stop {SERVICES} barnabas", "kafka1")
    run(machines, block("Replace a lost machine") + f"{LAPTOP} scrapes")
    machines.run("grep log.retention.hours=8760 /etc/barnabas/server.properties", "kafka5")
    source = {"name": "avro", "connector.class": "FileStreamSource", "topic": "lines"}
    source |= {"file": "/var/lib/barnabas-connect/in", "value.converter": "AvroConverter"}
    (machines.folder / "laptop/source.json").write_text(json.dumps(source))
    machines.run(f"echo one > {source['file']}", "kafka2")
    script = """
        barnabas topics create lines
        barnabas acls add --user connect --operation write --topic lines
        barnabas connect create source.json --url https://kafka2:8083 --ca-file prod/ca.pem \
            --user connect:$(cat prod/passwords/connect)
    """
    run(machines, script)
    eventually(lambda: "lines-value" in run(machines, "barnabas schemas list"), pause=1)


def restore(machines):
    login = "--command-config /etc/barnabas/backup/client.properties"
    login += " --secrets-key-file /etc/barnabas/backup/key --without-logins"
    machines.run(f"barnabas backup create $LOCATION {login}; systemctl stop {SERVICES}", "kafka2")
    for host in reversed(HOSTS):
        machines.run("systemctl stop barnabas; rm -r /var/lib/barnabas", host)
    ours = 'hosts="kafka2 kafka3 kafka5" ids=2,3,5 voters=2@kafka2:9093,3@kafka3:9093,5@kafka5:9093'
    recipe = block("Restoring a backup", page="reference/security.md")
    run(machines, re.sub("^hosts=.*", ours, recipe))
    assert run(machines, "barnabas consume orders | grep hello") == "hello\n"
