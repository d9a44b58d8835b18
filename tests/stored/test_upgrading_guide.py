"""The program and the commands of docs/guides/upgrading.md work on what 0.1.0 stored."""

import re
import shlex
from pathlib import Path

from barnabas.cli.main import run
from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.stored.archives import NEVER_EXPIRE, unpack
from tests.support.waiting import eventually

PAGE = (Path(__file__).parents[2] / "docs" / "guides" / "upgrading.md").read_text("utf-8")


def test_the_rehearsal_lists_the_stored_offsets(tmp_path, monkeypatch, capsys):
    unpack("node-86d7f97", tmp_path)
    (tmp_path / "nodes").rename(tmp_path / "data-rehearsal")
    monkeypatch.chdir(tmp_path)
    (program,) = re.findall(r"(?ms)^```python\n(.*?)^```", PAGE)
    exec(program, {})
    assert {"orders [20, 20, 20]", "prices [61]"} <= set(capsys.readouterr().out.splitlines())


def test_feature_levels_can_be_raised_but_not_lowered(tmp_path, capsys):
    unpack("node-86d7f97", tmp_path)
    commands = re.findall(r"(?m)^\$ barnabas (cluster features .*)", PAGE)
    with (
        Broker(NEVER_EXPIRE, directory=tmp_path / "nodes") as node,
        Admin(bootstrap_servers=node.bootstrap_servers) as admin,
    ):

        def level():
            return admin.describe_features().features["metadata.version"].level

        def barnabas(command):
            return run([*shlex.split(command), "-b", node.bootstrap_servers])

        assert level() == 30
        assert [barnabas(each) for each in commands] == [0, 0, 0]
        eventually(lambda: level() == 33)
        assert barnabas("cluster features downgrade --release-version 4.3") != 0
    assert "could lose metadata" in " ".join(capsys.readouterr().err.split())
