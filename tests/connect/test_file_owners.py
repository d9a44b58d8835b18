"""A standalone worker refuses the changes that its next start would undo."""

import subprocess

import pytest

from tests.connect.workers import RestApi
from tests.support.node import BARNABAS
from tests.support.ports import free_port
from tests.support.waiting import eventually

SINK = {"connector.class": "FileStreamSink", "topics": "in", "file": "out.txt"}


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    ("file", "text", "creation"),
    [("barnabas.yaml", f"connectors: {{out: {SINK}}}", 409), ("out.yaml", str(SINK), 201)],
    ids=["an application's", "a connector's"],
)
def test_a_file_owns_its_connectors(fresh_kafka, tmp_path, file, text, creation):
    (tmp_path / file).write_text(text)
    api = RestApi()
    api.url = f"http://127.0.0.1:{free_port()}"
    options = "-b", fresh_kafka.bootstrap_servers, f"--set=listeners={api.url}"
    with subprocess.Popen([*BARNABAS, "connect", "run", file, *options], cwd=tmp_path) as worker:
        try:
            eventually(lambda: api.tasks("out"), ignoring=Exception)
            for method, path, body in [
                ("PUT", "/config", SINK | {"file": "other.txt"}),
                ("PATCH", "/config", {"file": "other.txt"}),
                ("DELETE", "", None),
            ]:
                status, error = api.ask(method, f"/connectors/out{path}", body)
                assert (status, f"managed by {file}" in error["message"]) == (409, True)
            assert api.ask("PUT", "/connectors/out/config", SINK)[1]["config"]["file"] == "out.txt"
            assert api.ask("PUT", "/connectors/out/pause")[0] == 202
            assert api.ask("POST", "/connectors", {"name": "new", "config": SINK})[0] == creation
        finally:
            worker.terminate()
