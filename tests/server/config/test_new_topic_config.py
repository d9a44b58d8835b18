"""The steps that CONTRIBUTING.md gives for a new topic config are all that it takes."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support.paths import REPOSITORY

pytestmark = [pytest.mark.processes, pytest.mark.slow]

PROGRAM = """
from barnabas.admin import ConfigResource, ResourceType
from barnabas.server.config.topics import log_config
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.server.config.configs import broker_config

NAME = "barnabas.key.required"
assert log_config(broker_config(), {}).key_required is False
assert log_config(broker_config(), {NAME: "true"}).key_required is True
with Broker() as broker, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
    broker.create_topic("keyed", configs={NAME: "true"})
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for topic in ("keyed", "other"):
            producer.send(topic, b"value", key=b"key").result()
    topic = ConfigResource(ResourceType.TOPIC, "keyed")
    assert admin.describe_configs([topic])[topic][NAME].value == "true"
"""
BEFORE = {
    "own.py": "        **schema_validation.KEYS,\n",
    "descriptions.py": '    "barnabas.value.schema.validation":',
    "log_config.py": "    schema_rules: tuple",
}


def test_three_lines_give_a_topic_a_config(tmp_path):
    section = (REPOSITORY / "CONTRIBUTING.md").read_text("utf-8").split("### A topic config\n")[1]
    steps = re.findall(r"(?m)^\| `(\w+\.py)`[^|]*\| `(.*)` \|$", section.split("\n#")[0])
    assert [file for file, _ in steps] == list(BEFORE)
    ignore = shutil.ignore_patterns("_native", "static")
    shutil.copytree(REPOSITORY / "src/barnabas", tmp_path / "barnabas", ignore=ignore)
    for file, line in steps:
        path, anchor = tmp_path / "barnabas/server/config" / file, BEFORE[file]
        indent = anchor[: -len(anchor.lstrip())]
        path.write_text(
            path.read_text("utf-8").replace(anchor, f"{indent}{line}\n{anchor}"), "utf-8"
        )
    environment = os.environ | {"PYTHONPATH": str(tmp_path), "BARNABAS_KERNELS": "plain"}
    subprocess.run([sys.executable, "-c", PROGRAM], cwd=REPOSITORY, env=environment, check=True)
