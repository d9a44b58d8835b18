"""Builds the commands that messages suggest, in this system's shell syntax: sh or PowerShell."""

import shlex
import sys


def set_variable(name: str, value: object) -> str:
    """The command that sets an environment variable."""
    if sys.platform == "win32":
        quoted = str(value).replace("'", "''")
        return f"$env:{name} = '{quoted}'"
    return f"export {name}={shlex.quote(str(value))}"


def kill_command(pid: int) -> str:
    """The command that kills a process immediately."""
    return f"taskkill /F /PID {pid}" if sys.platform == "win32" else f"kill -9 {pid}"
