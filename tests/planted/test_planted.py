"""Each planted bug is caught by the test that its row in the table names.

CI checks that every row still fits the sources, and plants a few bugs. The rest of its run shows that
the named tests pass without a bug. `make release-test` plants those that `changes.py` selects.
"""

import ast
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from tests.planted import in_client, in_groups, in_log
from tests.planted.bug import Bug
from tests.planted.changes import affected
from tests.planted.runner import REPOSITORY, missed, patched, run_tests
from tests.planted.table import BUGS


def show(bug: Bug, place: Path) -> None:
    """Plant it; fail unless a named test fails for the right reason."""
    reason = missed(bug, run_tests(place, bug.caught_by, bug))
    if reason is not None:
        pytest.fail(f"planted bug {bug.name!r} ({bug.what})\n{reason}", pytrace=False)


@pytest.mark.parametrize("bug", BUGS, ids=[bug.name for bug in BUGS])
def test_each_bugs_patch_applies_and_its_named_tests_exist(bug: Bug) -> None:
    ast.parse(patched(bug))
    for test in bug.caught_by:
        path, _, function = test.partition("::")
        assert f"def {function.partition('[')[0]}(" in (REPOSITORY / path).read_text(
            encoding="utf-8"
        ), test


def test_bug_names_are_unique() -> None:
    assert [name for name, count in Counter(bug.name for bug in BUGS).items() if count > 1] == []
    assert len(BUGS) >= 100


def test_a_release_plants_new_bugs_and_those_whose_source_or_test_has_changed(tmp_path):
    def write(path, text):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)

    kinds = ("same", "tidied", "source", "test", "new")
    bugs = [Bug(each, "", f"{each}.py", "", "", (f"tests/{each}.py::test",)) for each in kinds]
    for each in kinds:
        write(f"src/barnabas/{each}.py", "import os\n\nx = 1\n")
        write(f"tests/{each}.py", "assert x\n")
    write("tests/planted/in_a.py", '"same", "tidied", "source", "test"\n')
    assert affected(bugs, tmp_path, "HEAD") == bugs
    for command in ("init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm a"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, check=True)
    write("src/barnabas/tidied.py", "from os import path\n# One.\nx = 1\n")
    write("src/barnabas/source.py", "import os\n\nx = 2\n")
    write("tests/test.py", "assert True\n")
    assert [each.name for each in affected(bugs, tmp_path, "HEAD")] == ["source", "test", "new"]


SHARES = 4


@pytest.mark.release
@pytest.mark.parametrize("share", range(SHARES))
def test_the_named_tests_pass_without_a_bug(share: int, tmp_path: Path) -> None:
    """A test that failed on any copy of the package would seem to catch its bug.

    They all run on the package itself, so one test of each file is enough to try the copy.
    """
    by_file = {test.partition("::")[0]: test for bug in BUGS for test in bug.caught_by}
    tests = sorted(by_file.values())
    ran = run_tests(tmp_path, tests[share::SHARES], None)
    assert ran.failures == [], ran.output
    assert ran.passed, ran.output


IN_CI = (in_log.BUGS[0], in_client.BUGS[0], in_groups.BUGS[0])


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    "bug",
    [
        pytest.param(bug, id=bug.name, marks=() if bug in IN_CI else pytest.mark.release)
        for bug in BUGS
    ],
)
def test_every_bug_is_caught(bug: Bug, tmp_path: Path) -> None:
    show(bug, tmp_path)
