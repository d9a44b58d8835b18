"""The editors with which `barnabas dlq redrive` changes a value before it is sent back."""

import subprocess

import click

from barnabas.client.processing.redrive import Editor
from barnabas.operations.exits import Exit, Failure


def by_hand(value: bytes | None) -> bytes | None:
    """Let a person edit a value in $EDITOR. Raises `Failure` if it is not text."""
    before = value or b""
    try:
        before.decode()
    except UnicodeDecodeError:
        raise Failure("The value is not text; use --edit-with.", Exit.USAGE) from None
    edited = click.edit(before)  # passed as bytes, because click changes the line endings of a str
    if edited is None:
        return value
    # Many editors add a final newline when they save. Remove it unless the value had one.
    return edited if before.endswith(b"\n") else edited.removesuffix(b"\n")


def by_command(command: str) -> Editor:
    """Return an editor that pipes each value through a shell command."""

    def edit(value: bytes | None) -> bytes | None:
        done = subprocess.run(command, shell=True, input=value or b"", stdout=subprocess.PIPE)
        if done.returncode:
            raise Failure(f"{command!r} ended with {done.returncode}; nothing more was sent.")
        return done.stdout

    return edit
