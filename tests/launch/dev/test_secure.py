"""`barnabas dev --secure` gives each part the rights of the file, and says which one it lacks."""

import hmac
import os
import re
import subprocess

import pytest

from barnabas.sync import Admin
from tests.console.running import Console
from tests.gateway.running import Gateway, stored
from tests.launch.dev.running import real
from tests.support.node import BARNABAS
from tests.support.ports import free_port
from tests.support.waiting import eventually

COPY = """
from barnabas.sync import Consumer, Producer
with Consumer("in", group_id="copiers", auto_offset_reset="earliest") as c, Producer() as producer:
    for event in c.events():
        producer.send("out", event.value).result()
        print("copied", event.value.decode())
"""
FILE = """
name: shop
topics: {in: , out: , secret: }
webhooks: {github: {topic: in, secret: {env: HOOK_SECRET}}}
connectors:
  out: {connector.class: FileStreamSink, topics: out, file: out.txt}
programs:
  copy:
    command: python copy_it.py
"""


@pytest.mark.release
@real
def test_a_program_runs_once_each_refusals_line_is_added(dev):
    dev.write("copy_it.py", COPY)
    dev.write(".env", "HOOK_SECRET=hunter2")
    dev.write("barnabas.yaml", text := FILE)
    dev.start("--secure", f"--gateway-port={(port := free_port())}")
    admin_file = dev.shows(r"export BARNABAS_CLIENT_CONFIG=(\S+)")
    assert dev.shows(r"export BARNABAS_COMMAND_CONFIG=(\S+)") == admin_file
    gateway = Gateway(f"http://localhost:{port}")
    signed = {"X-Hub-Signature-256": f"sha256={hmac.digest(b'hunter2', b'1', 'sha256').hex()}"}
    assert gateway.post("/webhooks/github", b"1", signed).status == 200
    assert gateway.post("/topics/secret/raw", b"1").status == 401

    added = set()

    def advised():
        # Where a refusal can't tell reading from writing, it offers both.
        lines = re.findall(r"(?m)^dev +\| .* Add (.*) to the program copy\.$", dev.output)
        offered = {each for line in lines for each in re.findall("`(.*?)`", line)}
        return offered - {"writes: in", "reads: out"} - added

    while not dev.count("copied 1"):
        eventually(lambda: advised() or dev.count("copied 1"), lambda: dev.output)
        if lines := advised():
            added |= lines
            dev.write("barnabas.yaml", text := text + "".join(f"    {each}\n" for each in lines))
    assert added == {"reads: in", "group: copiers", "writes: out"}
    eventually(lambda: "1" in (dev.folder / "out.txt").read_text(), ignoring=OSError)

    def sees(file):
        variables = os.environ | {"BARNABAS_CLIENT_CONFIG": str(file)}
        return subprocess.check_output([*BARNABAS, "topics", "list"], env=variables, text=True)

    own_file = dev.folder / ".barnabas" / "client-configs" / "program-copy.properties"
    assert "secret" in sees(admin_file)
    assert ("out" in sees(own_file), "secret" in sees(own_file)) == (True, False)
    dev.write("barnabas.yaml", text.replace("    writes: out\n", ""))
    eventually(lambda: "out" not in sees(own_file))
    assert (dev.stop(), "hunter2" in dev.output) == (0, False)

    dev.start()
    with Admin(bootstrap_servers=dev.address) as admin:
        assert "secret" in admin.list_topics()
    assert [each.value for each in stored(dev.address, "in")] == [b"1"]


@pytest.mark.release
@real
def test_the_console_and_the_worker_need_logins(dev):
    dev.write("barnabas.yaml", SINK)
    dev.start("--secure", f"--connect-port={(port := free_port())}")
    admin_file = dev.shows(r"export BARNABAS_COMMAND_CONFIG=(\S+)")
    assert Console(dev.shows(r"Console: (\S+)")).request("topics")[0] == 401
    eventually(lambda: "RUNNING" in str(dev.console("connectors")), ignoring=OSError)
    assert Gateway(f"http://localhost:{port}").get("/connectors").status == 401
    variables = os.environ | {"BARNABAS_COMMAND_CONFIG": admin_file}
    assert b"copy" in subprocess.check_output([*BARNABAS, "connect", "list"], env=variables)


SINK = """
name: shop
topics: {out: }
connectors: {copy: {connector.class: FileStreamSink, topics: out, file: out.txt}}
"""
REGISTER = """
import os
from barnabas.serialization import Avro, RegistryClient
from barnabas.sync import Producer
with Producer(%svalue_serializer=Avro(RegistryClient(), '"int"')) as producer:
    producer.send("sales", 1).result()
"""


@pytest.mark.release
@real
def test_the_advice_on_an_address_and_on_the_registry_works_at_once(dev):
    dev.write("sell.py", REGISTER % 'bootstrap_servers=os.environ["BARNABAS_BOOTSTRAP"], ')
    text = "name: shop\nprograms:\n  sell: {command: python sell.py, writes: sales, %s}"
    dev.write("barnabas.yaml", text % "")
    dev.start("--secure")
    dev.shows("A client has no login. Leave its address out")
    dev.shows("sell has failed")
    dev.write("sell.py", REGISTER % "")
    line = dev.shows(r"Add `(registers_schemas: true)` to the program sell")
    dev.shows("sell has failed", 2)
    dev.write("barnabas.yaml", text % line)
    dev.shows("sell has finished")


@pytest.mark.processes
def test_a_file_without_a_name_is_told_to_add_one(dev):
    dev.write("barnabas.yaml", "topics: {in: }")
    dev.start("--secure")
    assert dev.process.wait(120) == 2
    assert "Add a line such as `name: shop`" in dev.output
