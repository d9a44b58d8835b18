"""The exit codes, and `Failure`, the exception with which an operation reports an error."""

from enum import IntEnum


class Exit(IntEnum):
    """The process's exit codes. Shown in `barnabas --help`."""

    OK = 0
    FAILED = 1
    USAGE = 2
    CANNOT_CONNECT = 3
    TIMED_OUT = 4
    NOT_FOUND = 5
    DAMAGED = 6
    CANNOT_START = 7
    DOCTOR_WARNS = 8
    DOCTOR_FINDS_ERRORS = 9
    INTERRUPTED = 130
    BROKEN_PIPE = 141


MEANINGS: dict[Exit, str] = {
    Exit.OK: "done",
    Exit.FAILED: "the cluster refused, or part of the work failed",
    Exit.USAGE: "the command line or its input is wrong",
    Exit.CANNOT_CONNECT: "no node answers at the bootstrap address, or the login failed",
    Exit.TIMED_OUT: "no answer in time; the request may have been executed",
    Exit.NOT_FOUND: "the topic, partition, group, config or schema does not exist",
    Exit.DAMAGED: "log dump --verify, cluster verify or backup found damage",
    Exit.CANNOT_START: "the node can't start with this configuration or data directory",
    Exit.DOCTOR_WARNS: "doctor found something that should be changed",
    Exit.DOCTOR_FINDS_ERRORS: "doctor found something that does not work",
    Exit.INTERRUPTED: "interrupted (Ctrl-C)",
    Exit.BROKEN_PIPE: "the output pipe was closed",
}


def sentence(error: object) -> str:
    """An error's text, with a full stop added unless it ends with one or with a question mark."""
    text = str(error)
    return text if text.endswith((".", "?")) else f"{text}."


class Failure(Exception):
    """An error that ends the command with the exit code `code`.

    `message` is printed to stderr. `hint` follows it, and tells the user what to do next.
    """

    def __init__(self, message: str, code: Exit = Exit.FAILED, hint: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.code = code
        self.hint = hint

    def __str__(self) -> str:
        return self.message if self.hint is None else f"{self.message}\n{self.hint}"
