"""Which planted bugs a release has to try again. All others were caught by the last release's test."""

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.planted.bug import Bug

_CHANGE = re.compile(r"(?m)^[+-](?! *(#|$)|(from \S+ )?import )")
"""A changed line of a diff that is not a comment, a blank line or an import."""


def affected(bugs: Iterable[Bug], checkout: Path, release: str) -> list[Bug]:
    """The bugs that are new since the commit `release`, or whose source or test has changed.

    In a checkout without that commit, those are all of them.
    """

    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=checkout, errors="replace")

    try:
        diff = git("diff", "-U0", "--no-renames", release, "--", "src", "tests")
        rows = git("grep", "-h", '"', release, "--", "tests/planted/in_*.py")
    except OSError, subprocess.CalledProcessError:
        return list(bugs)
    files = re.findall(r"(?ms)^\+\+\+ b/(\S+)(.*?)(?=^diff |\Z)", diff)
    changed = {path for path, lines in files if _CHANGE.search(lines)}
    return [
        bug
        for bug in bugs
        if f'"{bug.name}"' not in rows
        or f"src/barnabas/{bug.file}" in changed
        or any(test.partition("::")[0] in changed for test in bug.caught_by)
    ]
