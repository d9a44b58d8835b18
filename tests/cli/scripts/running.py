"""Runs one of Kafka's scripts in this process."""

import io
import shlex
import sys
from tempfile import TemporaryFile
from typing import NamedTuple
from unittest.mock import patch

from barnabas.cli.scripts.main import run

COMMAND = (sys.executable, "-m", "barnabas.cli.scripts")


class Result(NamedTuple):
    code: int
    out: str
    err: str


def script(line: str, stdin: bytes = b"") -> Result:
    name, *arguments = shlex.split(line)
    out, err = io.TextIOWrapper(io.BytesIO(), "utf-8", newline=""), io.StringIO()
    with TemporaryFile() as file, io.TextIOWrapper(file) as source:
        file.write(stdin)
        file.seek(0)
        with patch.multiple(sys, stdin=source, stdout=out, stderr=err):
            code = run(name, arguments)
    out.seek(0)
    return Result(code, out.read(), err.getvalue())
