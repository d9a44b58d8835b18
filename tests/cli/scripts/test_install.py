"""`barnabas scripts install`."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from barnabas.cli.main import run
from barnabas.cli.scripts import SCRIPTS
from barnabas.cli.scripts.command import launchers
from barnabas.container.environment import IMAGES


@pytest.mark.processes
def test_installed_scripts_run_without_a_path_and_from_any_directory(tmp_path: Path) -> None:
    folder = tmp_path / "a b" / "bin"
    for _ in range(2):  # the second time replaces the first
        assert run(["scripts", "install", str(folder)]) == 0
    names = {path.name for path in folder.iterdir()}
    assert {f"{name}.sh" for name in SCRIPTS} - names == {"cub.sh"}
    assert {"kafka-run-class.sh", "kafka-dump-log.sh"} <= names
    # The image hides only this launcher, so that Testcontainers' ZooKeeper mode ends at once.
    hiding = {path for image in IMAGES for path in image.scripts if Path(path).name in names}
    assert hiding == {"/usr/local/bin/zookeeper-server-start"}
    assert {"kafka-topics.sh", "kafka-storage.sh"} <= names
    (tmp_path / "click.py").write_text("raise SystemExit(9)")
    name = "kafka-broker-api-versions" + (".bat" if sys.platform == "win32" else "")
    env = None if sys.platform == "win32" else {}
    done = subprocess.run(
        [folder / name, "--version"], cwd=tmp_path, env=env, capture_output=True, check=True
    )
    assert done.stdout.strip() == b"4.4.0"


def test_kafkas_own_scripts_are_never_replaced(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    real = tmp_path / "kafka-topics.sh"
    real.write_text("#!/bin/bash\nexec java\n")
    real.chmod(0o755)
    assert run(["scripts", "install", str(tmp_path / "other"), str(tmp_path)]) == 1
    assert "kafka-topics.sh exists" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == [real]
    assert "java" in real.read_text()
    monkeypatch.setenv("PATH", str(tmp_path))
    shutil.copy(real, tmp_path / "kafka-dump-log.sh")
    assert run(["scripts", "install", "--cub", str(tmp_path / "other")]) == 0
    assert f"{real} is on your PATH too" in capsys.readouterr().err
    assert list((tmp_path / "other").glob("cub*"))
    assert not (tmp_path / "other" / "kafka-dump-log.sh").exists()


def test_windows_gets_batch_files() -> None:
    files = launchers(["kafka-topics"], r"C:\100% mine\python.exe", windows=True)
    assert list(files) == ["kafka-topics.bat", "kafka-topics.sh"]
    assert files["kafka-topics.bat"].startswith(r'@"C:\100%% mine\python.exe" ')
    assert files["kafka-topics.bat"].endswith(" kafka-topics %*\r\n")
