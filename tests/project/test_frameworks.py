"""The programs of docs/guides/frameworks.md, on the real frameworks."""

import json
import os
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import urllib.request
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.interop import outside
from tests.support.node import Shell
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.interop, pytest.mark.processes]

PAGE = (REPOSITORY / "docs" / "guides" / "frameworks.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"(?ms)^```python\n(.*?)^```", PAGE)
SITE = {
    "mysite/settings.py": """
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF, INSTALLED_APPS = "k", ["*"], "mysite.urls", ["shop"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "OPTIONS": {"timeout": 60}}}
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "formatters": {"plain": {"format": "%(name)s: %(message)s"}},
    "handlers": {"file": {"class": "logging.FileHandler", "filename": "shop.log", "formatter": "plain"}},
    "root": {"handlers": ["file"], "level": "INFO"},
}""",
    "mysite/urls.py": """
from django.urls import path
from shop import views
urlpatterns = [path("orders", views.place)]""",
    "mysite/wsgi.py": """
from django.core.wsgi import get_wsgi_application
application = get_wsgi_application()
from shop import views
views.producer()  # before the fork, as a producer at a module's top level is""",
    "manage.py": """
from django.core.management import execute_from_command_line
if __name__ == "__main__":
    execute_from_command_line()""",
    "shop/__init__.py": "",
}


@pytest.fixture(scope="module")
def address():
    """By name, and with a delay before a group's first rebalance, as a real node has."""
    with Broker({"group.initial.rebalance.delay.ms": 500}) as broker:
        yield f"localhost:{broker.port}"


@pytest.fixture
def project(address, tmp_path, monkeypatch):
    """The current directory has the page's files."""
    named = {block[2:].partition("\n")[0]: block for block in BLOCKS if block.startswith("# ")}
    for name, text in (SITE | named).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text.replace("localhost:9092", address))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(
        "PYTHONPATH", os.pathsep.join([str(outside.FRAMEWORKS.need()), str(tmp_path)])
    )
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "mysite.settings")
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    for name in ("HOME", "JUPYTER_RUNTIME_DIR", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    return tmp_path


def python(*arguments, stdin=""):
    command = [sys.executable, *arguments]
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def serving(*arguments):
    """Gives a function that makes a request. The server is stopped with SIGTERM, and writes server.log."""
    with socket.create_server(("127.0.0.1", 0)) as listener, Path("server.log").open("w") as log:
        command = [sys.executable, "-m", *(each.format(listener.fileno()) for each in arguments)]
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def request(path, body=None, kind="application/json"):
            asked = urllib.request.Request(url + path, body, {"Content-Type": kind})
            with opener.open(asked, timeout=PATIENCE_S) as response:
                return json.load(response)

        with subprocess.Popen(
            command, stdout=log, stderr=log, pass_fds=[listener.fileno()]
        ) as server:
            listener.close()
            try:
                yield request
            finally:
                server.terminate()
        assert server.returncode in (0, -signal.SIGTERM)


def test_fastapi_sends_processes_and_commits(project, address):
    log = project / "server.log"
    with serving("uvicorn", "service:app", "--fd", "{}") as request:
        for offset, item in enumerate(("tea", "jam")):
            body = json.dumps({"item": item, "cents": 150}).encode()
            assert request("/orders", body) == {"offset": offset}
        eventually(lambda: "shipping tea" in log.read_text() and "shipping jam" in log.read_text())
        assert request("/health") == "ok"
    assert "Application shutdown complete" in log.read_text()
    assert "Traceback" not in log.read_text()
    with Admin(bootstrap_servers=address) as admin:
        assert admin.list_consumer_group_offsets(["shipping"])["shipping"]["orders", 0].offset == 2
        assert not admin.describe_groups(["shipping"])["shipping"].members


def test_django_under_gunicorn_and_its_worker(project, address):
    def orders():
        with closing(sqlite3.connect("db")) as database:
            return database.execute("select queued, invoiced from shop_order").fetchall()

    Shell(address)(*re.search(r"`barnabas (queues create .*?)`", PAGE)[1].split())
    python("manage.py", "migrate", "--run-syncdb")
    options = re.search(r"`(gunicorn .*?)`", PAGE)[1].split()
    with serving(*options, "--workers", "4", "--bind", "fd://{}") as request:
        for number in (1, 2, 3):  # so one worker at least never sends
            answer = request("/orders", b"item=tea", "application/x-www-form-urlencoded")
            assert answer == {"order": number}
        eventually(lambda: (project / "server.log").read_text().count("Booting worker") == 4)
    assert not re.search("ERROR|SIGSEGV|Traceback", (project / "server.log").read_text())
    assert orders() == [(1, 0)] * 3
    python("manage.py", "invoice", "--until-empty")
    assert orders() == [(1, 1)] * 3
    lines = (project / "shop.log").read_text().splitlines()
    assert sorted(lines) == [f"shop: invoiced order {number}" for number in (1, 2, 3)]


STEP = """
import sys, django
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Producer
django.setup()
from shop.models import Order

with Producer(bootstrap_servers=sys.argv[1]) as producer:
    producer.send("sales", b"tea")
models = [Order]
for name, step in {
    "named": lambda *_: print(Order.objects.count()),
    "unnamed": lambda *_: print(models[0].objects.count()),
}.items():
    (builder := StreamsBuilder()).stream("sales").foreach(step)
    config = {"bootstrap.servers": sys.argv[1], "application.id": name, "state.dir": "state"}
    KafkaStreams(builder.build(), config, source_idle_ms=0).run(until_drained=True)
"""


@pytest.mark.release
@pytest.mark.usefixtures("project")
def test_djangos_orm_in_a_plain_step_of_streams(address):
    python("manage.py", "migrate", "--run-syncdb")
    assert python("-c", STEP, address).split() == ["0", "0"]


@pytest.mark.release
@pytest.mark.usefixtures("project")
def test_jupyter_with_pandas(address):
    write, since, group = (
        each.replace("localhost:9092", address) for each in BLOCKS if not each.startswith("# ")
    )
    missing = "print(frame.isna().sum().to_dict(), frame['at'][0])"
    cells = [write, since, missing, group, write, group, "kept = consumer", group]
    written = json.loads(
        python(REPOSITORY / "tests/interop/frameworks/notebook.py", stdin=json.dumps(cells))
    )
    assert written[:7] == [
        "",
        "{1: 21.0, 2: nan}\n",
        "{'sensor': 0, 'celsius': 1, 'at': 1} 2026-01-31T12:00:00\n",
        "3 new rows\n",
        "",
        "3 new rows\n",
        "",
    ]
    assert "An earlier consumer of group 'notebook' still runs" in written[7]
