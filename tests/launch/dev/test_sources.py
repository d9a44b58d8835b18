"""Which files restart a program. Python's own import system is the oracle."""

import os
import subprocess
import sys

import pytest

from barnabas.launch.dev.sources import forget_bytecode, sources_of

FILES = {
    "main.py": "import helper, json\nfrom shop.jobs import mail\nfrom shop import *",
    "helper.py": "def later():\n    import lazy\nlater()",
    "lazy.py": "import helper",
    "unused.py": "import helper",
    "shop/__init__.py": "from . import models",
    "shop/__main__.py": "from .jobs.mail import send",
    "shop/models.py": "",
    "shop/other.py": "",
    "shop/jobs/mail.py": "from ..texts import TEXT\nsend = 1",
    "shop/texts.py": "TEXT = '\\d'",
    "my tools/run me.py": "import near",
    "my tools/near.py": "",
    "api/server.py": "import routes",
    "api/routes.py": "",
    "shop.db": "",
    "templates/a/mail.html": "",
    "templates/.mail.html.swp": "",
}
REPORT = """
import atexit, os, sys
opened = []
sys.addaudithook(lambda event, args: event == "exec" and opened.append(getattr(args[0], "co_filename", "")))
atexit.register(lambda: print(*filter(os.path.isfile, opened), sep="\\n"))
"""


@pytest.fixture
def project(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path.resolve()


def names(project, command, patterns=()):
    return {p.relative_to(project).as_posix() for p in sources_of(project, command, patterns)}


@pytest.mark.processes
@pytest.mark.skipif(sys.platform == "win32", reason="the commands are for a POSIX shell")
@pytest.mark.parametrize(
    "command",
    [
        "python main.py --db shop.db",
        "python -m shop",
        "python -m shop.jobs.mail",
        "python 'my tools/run me.py'",
        "cd api && python -m server",
    ],
)
def test_the_sources_include_each_file_that_python_runs(project, command, tmp_path_factory):
    (hooks := tmp_path_factory.mktemp("hooks")).joinpath("sitecustomize.py").write_text(REPORT)
    shell = command.replace("python", f"PYTHONPATH={hooks} {sys.executable} -B -W ignore")
    lines = subprocess.check_output(shell, shell=True, cwd=project, text=True).splitlines()
    paths = [project / each for each in lines]
    ran = {p.relative_to(project).as_posix() for p in paths if p.is_relative_to(project)}
    assert ran
    assert ran <= names(project, command) <= ran | {"shop/__main__.py"}


def test_a_server_s_module_and_watched_folders_count(project):
    found = names(project, "uvicorn --app-dir api server:app", ["templates", "*.none"])
    assert found == {"api/server.py", "api/routes.py", "templates/a/mail.html"}
    assert names(project, "x", [""]) == names(project, "x", ["."]) > found


@pytest.mark.parametrize("text", [b"def (", b"\xff\0", b"from ............ import x", b"(" * 9999])
def test_a_broken_file_is_still_watched(project, text):
    (project / "main.py").write_bytes(text)
    assert names(project, f"python main.py {'x' * 5000}") == {"main.py"}


@pytest.mark.processes
def test_a_second_save_with_the_same_time_and_size_is_noticed_and_run(tmp_path):
    (tmp_path / "main.py").write_text("import word")
    variables = {k: v for k, v in os.environ.items() if k != "PYTHONDONTWRITEBYTECODE"}
    seen = []
    for word in ("one", "two"):
        (path := tmp_path / "word.py").write_text(f"print({word!r})")
        os.utime(path, (1e9, 1e9))
        sources = sources_of(tmp_path, "python main.py")
        assert sources not in seen
        seen.append(sources)
        forget_bytecode(sources)
        command = [sys.executable, "main.py"]
        assert subprocess.check_output(command, cwd=tmp_path, env=variables).split() == [
            word.encode()
        ]


def test_a_large_watched_file_is_not_read_whole(tmp_path):
    def stamp_with(byte):
        with (tmp_path / "model.bin").open("wb") as file:
            file.seek(8 << 20)
            file.write(byte)
        os.utime(file.name, (1e9, 1e9))
        return sources_of(tmp_path, "serve", ["model.bin"])

    assert stamp_with(b"a") == stamp_with(b"b") != stamp_with(b"bb")
