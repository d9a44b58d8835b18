"""Finds the commands and options that a page does not mention."""

import re
import shlex

import click

from barnabas.cli.main import cli
from tests.support.paths import REPOSITORY

DOCS = REPOSITORY / "docs"


def commands(page: str) -> list[str]:
    """Every `barnabas …` of a page: in the text, and behind a prompt."""
    text = (DOCS / page).read_text()
    prose = re.sub(r"(?ms)^```.*?^```", "", text)
    inline = re.findall(r"`(barnabas [^`]*)`", prose.replace("\n", " "))
    shown = re.findall(r"(?m)^[$#] (?:[^|]*\| )?(?:[^ ]*/)?(barnabas .*)$", text)
    return [*inline, *shown]


def missing(line: str) -> list[str]:
    """Words of a line that should name a command or an option and do not."""
    command: click.Command = cli
    wrong = []
    words = shlex.split(re.split(r" [|<>&#]|, ", line)[0].replace("\\|", "|"))[1:]
    for at, word in enumerate(words):
        if isinstance(command, click.Group):
            found = [command.get_command(click.Context(command), w) for w in word.split("|")]
            if word.startswith("-") or word == "…":
                continue
            if None in found:
                return [word]
            command = found[0] or command
        elif (
            word.startswith("-")
            and not word.lstrip("-")[:1].isdigit()
            and words[at - 1] not in ("--before", "--from")  # which take -N
        ):
            known = {option for param in command.params for option in param.opts} | {"-h", "--help"}
            if word.partition("=")[0] not in known:
                wrong.append(word)
    return wrong
