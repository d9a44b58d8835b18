"""What packaging/ and the Dockerfile run exists, with these options."""

import json
import re
import shlex
import tomllib
from pathlib import Path

import click
import pytest
from packaging.requirements import Requirement

from barnabas.cli.main import cli
from barnabas.operations.exits import Exit
from tests.support.paths import REPOSITORY
from tools import lower_bounds

UNIT = (REPOSITORY / "packaging" / "systemd" / "barnabas.service").read_text()
DOCKERFILE = (REPOSITORY / "Dockerfile").read_text()


def settings(name: str) -> list[str]:
    """All values of one setting of the unit."""
    return re.findall(rf"(?m)^{name}=(.*)$", UNIT)


def instruction(name: str) -> list[str]:
    """The words of an instruction in its JSON form."""
    (found,) = re.findall(rf"(?m)^ *{name} (\[.*\])$", DOCKERFILE)
    words: list[str] = json.loads(found)
    return words


@pytest.mark.parametrize(
    "words",
    [shlex.split(settings("ExecStart")[0]), instruction("ENTRYPOINT"), instruction("CMD")],
    ids=lambda words: " ".join(words[:2]),
)
def test_the_commands_and_their_options_exist(words: list[str]) -> None:
    assert Path(words[0]).name == "barnabas"
    command = cli.get_command(click.Context(cli), words[1])
    assert command is not None
    if isinstance(command, click.Group):
        command = command.commands[words[2]]
    known = {option for param in command.params for option in param.opts}
    assert {word for word in words[2:] if word.startswith("-")} <= known | {"--"}


def test_systemd_does_not_restart_after_a_startup_failure() -> None:
    codes = {int(code) for code in settings("RestartPreventExitStatus")[0].split()}
    assert codes == {Exit.USAGE, Exit.NOT_FOUND, Exit.CANNOT_START}


def test_the_units_syscall_filter_allows_the_calls_that_a_node_needs() -> None:
    """Seen with strace: of `@privileged` and `@resources` a node with compaction needs these."""
    assert "~@privileged @resources" in settings("SystemCallFilter")
    assert set(settings("SystemCallFilter")[-1].split()) == {
        "prlimit64",
        "setrlimit",
        "setpriority",
    }


def test_the_image_is_built_from_files_that_are_sent_to_the_builder() -> None:
    sent = (REPOSITORY / ".dockerignore").read_text().splitlines()
    copied = re.findall(r"(?m)^COPY (?!--from)(.*) \S+$", DOCKERFILE)
    assert copied
    for path in " ".join(copied).split():
        assert (REPOSITORY / path).exists()
        assert f"!{path}" in sent


def test_the_image_does_not_run_as_root() -> None:
    users = re.findall(r"(?m)^USER (.*)$", DOCKERFILE)
    assert users == ["1000:1000"]


def test_the_manual_has_the_compose_file_that_is_tested() -> None:
    text = (REPOSITORY / "packaging" / "compose.single.yaml").read_text()
    assert text[text.index("services:") :] in (REPOSITORY / "docs" / "containers.md").read_text()


def test_each_lower_bound_is_the_version_that_is_tested() -> None:
    text = lower_bounds.PROJECT.read_text("utf-8")
    assert lower_bounds.with_locked_bounds(text) == text, "run `make lock`"
    project = tomllib.loads(text)["project"]
    outside = (REPOSITORY / "tests/interop/outside.py").read_text("utf-8")
    for group in (project["dependencies"], *project["optional-dependencies"].values()):
        for each in (found for found in map(Requirement, group) if found.name != "barnabas"):
            (bound,) = (found.version for found in each.specifier if found.operator == ">=")
            pin = rf"\b{each.name}(\[\S*])?=={re.escape(bound)}\b"
            assert each.name in lower_bounds.locked_versions() or re.search(pin, outside), each
