"""What the programs of `barnabas dev` reach and print, and what `connect run` refuses."""

import os
import re
import subprocess
from pathlib import Path

from tests.compare.processes import BARNABAS, Node, command
from tests.support.waiting import eventually

FILES = {
    "named.py": """
import os, sys
from barnabas.sync import Admin
with Admin(bootstrap_servers=sys.argv[1]) as admin:
    print([name for name in admin.list_topics() if name[0] != "_"], os.environ["SHELL_WINS"])
""",
    "state.py": """
import glob, os
from barnabas.streams import KafkaStreams, StreamsBuilder
builder = StreamsBuilder()
builder.stream("own").foreach(print)
servers = {"bootstrap_servers": os.environ["BARNABAS_BOOTSTRAP"]}
for name, settings in {"app-a": {"state_dir": "s"}, "app-b": {}}.items():
    KafkaStreams(builder.build(), application_id=name, **servers, **settings).run(until_drained=True)
print(*(glob.glob(f"**/app-{each}", recursive=True, include_hidden=True) for each in "ab"))
""",
    "barnabas.yaml": """
topics: {own: }
programs:
  variable: python named.py $BARNABAS_BOOTSTRAP
  address: python named.py $OTHER
  command: barnabas topics list -o json | grep -o 'own\\|other'
  option: barnabas topics list -o json -b $OTHER | grep -o 'own\\|other'
  env: {command: "barnabas topics list -o json | grep -o 'own\\\\|other'", env: {BARNABAS_BOOTSTRAP: {env: OTHER}}}
  state: python state.py
  from_file: echo "${ONLY_IN_FILE:-unset}"
""",
}
PROGRAMS = "variable", "address", "command", "option", "env", "state", "from_file"


def programs(seen, _chance):
    for name, text in FILES.items():
        Path(name).write_text(text)
    with Node() as other, (log := Path("dev.log")).open("w") as file:
        other.create("other")
        Path(".env").write_text(
            f"SHELL_WINS=file\nONLY_IN_FILE=file\nBARNABAS_BOOTSTRAP={other.address}\n"
        )
        variables = os.environ | {"OTHER": other.address, "SHELL_WINS": "shell"}
        with subprocess.Popen([*BARNABAS, "dev", "--port=0"], env=variables, stdout=file) as dev:
            try:
                ended = re.compile(r"(?m)^dev +\| (\w+) has (finished|failed)")
                eventually(
                    lambda: len(ended.findall(log.read_text())) == len(PROGRAMS), log.read_text
                )
            finally:
                dev.terminate()
        seen.result("ends", [dev.returncode, dict(ended.findall(log.read_text()))])
        for name in PROGRAMS:
            seen.result(name, re.findall(rf"(?m)^{name} +\| (.*)", log.read_text())[-1:])

        Path("typo.properties").write_text("connector.class=FileStreamSink\ntasks.max=x")
        done = command(other.address, "connect run typo.properties --no-rest")
        seen.refusal("an invalid connector", f"{done.returncode} {done.stderr}")
