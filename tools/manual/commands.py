"""The reference of the command line, from the definitions that `--help` shows."""

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from barnabas.cli.common.options import bootstrap_option
from barnabas.cli.main import cli
from barnabas.operations.exits import MEANINGS
from tools.manual.markdown_text import CODE_SPAN, anchor, blocks, escaped, fenced, table

OPTIONS = ("Option", "Effect")
OPENING = """# Commands

Every command and option of `barnabas`, as `barnabas COMMAND --help` shows them.
[The command line](../command-line.md) explains connecting, formats and positions."""


def page() -> str:
    """Every command with its options and examples. The options for connecting are listed once."""
    root = click.Context(cli, info_name="barnabas")
    connecting = _options(click.Context(click.command()(bootstrap_option(lambda: None))))
    parts = [OPENING, _subcommands(root), table(OPTIONS, _options(root))]
    parts += ["## Options for connecting", table(OPTIONS, connecting)]
    codes = ((str(code.value), _prose(text)) for code, text in MEANINGS.items())
    parts += ["## Exit codes", table(("Code", "Meaning"), codes)]
    for context in _children(root):
        parts += _command(context, connecting, level=2)
    return blocks(parts)


def _children(context: click.Context) -> Iterator[click.Context]:
    group = context.command
    if isinstance(group, click.Group):
        for name in group.list_commands(context):
            yield click.Context(group.get_command(context, name), context, name)


def _subcommands(context: click.Context) -> str:
    rows = (
        (
            f"[`{each.info_name}`](#{anchor(_path(each))})",
            _prose(each.command.get_short_help_str(200)),
        )
        for each in _children(context)
    )
    return table(("Command", "Purpose"), rows)


def _path(context: click.Context) -> str:
    return f"{_path(context.parent)} {context.info_name}" if context.parent else "barnabas"


def _command(
    context: click.Context, connecting: list[tuple[str, str]], level: int
) -> Iterator[str]:
    command = context.command
    yield f"{'#' * level} {_path(context)}"
    yield fenced(" ".join([_path(context), *command.collect_usage_pieces(context)]), "text")
    yield from _help(command.help or "")
    yield _subcommands(context)
    options = _options(context)
    if all(each in options for each in connecting):
        yield table(OPTIONS, [each for each in options if each not in connecting])
        yield "It takes the [options for connecting](#options-for-connecting)."
    else:
        yield table(OPTIONS, options)
    yield from _help(command.epilog or "")
    for child in _children(context):
        yield from _command(child, connecting, level=3)


def _options(context: click.Context) -> list[tuple[str, str]]:
    options = (each for each in context.command.params if isinstance(each, click.Option))
    records = filter(None, (each.get_help_record(context) for each in options))
    return [(_usage(usage), _prose(text)) for usage, text in records]


def _usage(usage: str) -> str:
    """Each spelling and each choice is code of its own, so that a narrow column can wrap them."""
    usage = usage.removesuffix(" RANGE")
    words = re.sub(
        r"[^\s,|][^\s|]*?(?=,? |\||$)", r"`\g<0>`", re.sub(r" \[(.*\|.*)\]$", r" \1", usage)
    )
    return words.replace("|", " | ")


def _prose(text: str) -> str:
    pattern = rf"(?s){CODE_SPAN.pattern}|(?<![\w-])--?[a-zA-Z][\w-]*"
    return escaped(re.sub(pattern, lambda m: m[0] if m[1] else f"`{m[0]}`", text))


def _help(text: str) -> Iterator[str]:
    """Click keeps the lines of a paragraph that starts with a backspace."""
    for paragraph in inspect.cleandoc(text).split("\n\n"):
        if paragraph.startswith("\b\nExamples:\n"):
            yield "**Examples**"
            yield fenced(textwrap.dedent(paragraph.split("\n", 2)[2]), "sh")
        elif paragraph.startswith("\b"):
            yield fenced(paragraph.removeprefix("\b\n"), "text")
        else:
            yield _prose(paragraph)
