"""`barnabas connect`, and the examples of docs/connect.md."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from barnabas.cli.connect_files import connectors_in
from barnabas.cli.exits import Exit, Failure
from barnabas.cli.main import run
from tests.connect.test_delivery import create_topic
from tests.connect.workers import eventually, unique

PAGE = (Path(__file__).parents[2] / "docs" / "connect.md").read_text()


def example(name):
    """The block of the page whose first line is the comment `# name`."""
    return re.search(rf"```\w+\n(# {re.escape(name)}\n.*?)```", PAGE, re.DOTALL)[1]


def barnabas(folder, *arguments):
    program = Path(sys.executable).with_name("barnabas")
    return subprocess.run(
        [program, "connect", *arguments], cwd=folder, capture_output=True, text=True, timeout=200
    )


def test_the_first_example_copies_a_file_with_a_plugin_from_a_folder(address, tmp_path):
    (tmp_path / "plugins").mkdir()
    (tmp_path / "plugins" / "my_plugins.py").write_text(example("plugins/my_plugins.py"))
    steps = "transforms: cut\ntransforms.cut.type: shorten\ntransforms.cut.max.length: 3\n"
    (tmp_path / "copy.yaml").write_text(example("copy.yaml") + steps)
    (tmp_path / "worker.properties").write_text(
        f"bootstrap.servers={address}\nplugin.path=plugins\n"
    )
    create_topic(address, "lines")
    (tmp_path / "in.txt").write_text("first\nsecond\n")
    done = barnabas(
        tmp_path, "run", "worker.properties", "copy.yaml", "--until-idle=3", "--no-rest"
    )
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "out.txt").read_text() == "fir\nsec\n"
    assert done.stderr.endswith("read-lines: 2 records\nwrite-lines: 2 records\n")
    stored = json.loads((tmp_path / "connect.offsets").read_text())
    assert stored == {'["read-lines",{"filename":"in.txt"}]': {"position": 13}}


def test_the_harness_example_passes(tmp_path):
    scope = {"__name__": "example"}
    exec(example("plugins/my_plugins.py"), scope)
    exec(example("test_my_plugins.py").replace("from my_plugins", "# from"), scope)
    scope["test_source"]()
    scope["test_sink"](tmp_path)


def test_a_wrong_config_and_a_failed_task_end_the_command(address, tmp_path):
    path = tmp_path / "sink.properties"
    path.write_text("connector.class=FileStreamSink\ntopics=t\nflie=out\n")
    done = barnabas(tmp_path, "run", path.name, "-b", address)
    assert (done.returncode, "flie: is not a setting. Did you mean 'file'?" in done.stderr) == (
        2,
        True,
    )
    path.write_text("connector.class=FileStreamSink\ntopics=t\nfile=no/folder\n")
    done = barnabas(tmp_path, "run", path.name, "-b", address, "--no-rest")
    assert (done.returncode, "no/folder can't be written" in done.stderr) == (1, True)
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (
            "c.properties",
            "# a comment\r\nconnector.class = X\r\ncode=007\r\na.on:no\r\nl=1.10,b\r\n",
        ),
        (
            "c.json",
            '{"config": {"connector.class": "X", "code": "007", "a.on": "no", "l": [1.10, "b"]}}',
        ),
        ("c.yml", "connector.class: X\ncode: 007\na:\n  on: no\nl: [1.10, b]\n"),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_every_form_of_file_gives_the_same_text(tmp_path, name, text, encoding):
    (tmp_path / name).write_bytes(text.encode(encoding))
    (found,) = connectors_in(str(tmp_path / name))
    assert found.config == {
        "name": "c",
        "connector.class": "X",
        "code": "007",
        "a.on": "no",
        "l": "1.10,b",
    }


@pytest.mark.parametrize(("name", "text"), [("a.json", "{"), ("a.yaml", "a=b"), ("a.yaml", "a: [")])
def test_a_broken_file_is_refused(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    with pytest.raises(Failure, match=name):
        connectors_in(str(tmp_path / name))


def test_the_commands_manage_a_connector(standalone, tmp_path, capsys):
    name, path = unique("cli"), tmp_path / "c.json"
    path.write_text(json.dumps({"name": name, "connector.class": "Counter", "topic": name}))
    with standalone() as worker:

        def ask(*arguments, code=0):
            assert run(["connect", *arguments, "--url", worker.url]) == code
            return "".join(capsys.readouterr())

        assert "Created" in ask("create", str(path))
        assert "--update" in ask("create", str(path), code=Exit.FAILED)
        assert "Updated" in ask("create", "--update", str(path))
        eventually(lambda: '{"next": 100}' in ask("offsets", name))
        eventually(lambda: ask("list").split()[4:] == [name, "source", "RUNNING", "1/1"])
        ask("pause", name)
        eventually(lambda: ask("status", name).count("PAUSED") == 2)
        ask("resume", name)
        ask("restart", name)
        assert "STOPPED state" in ask("offsets", name, "--reset", code=Exit.USAGE)
        ask("stop", name)
        path.write_text(ask("offsets", name, "-o", "json").replace("100", "40"))
        assert "altered" in ask("offsets", name, "--alter", str(path))
        assert '{"next": 40}' in ask("offsets", name)
        assert "reset" in ask("offsets", name, "--reset")
        assert worker.offsets(name) == []
        assert "workers.Counter" in ask("plugins")
        assert "(required)" in ask("plugins", "Counter")
        ask("delete", name)
        assert "No status found" in ask("status", name, code=Exit.NOT_FOUND)
