"""Prints results to stdout: tables for people, and JSON or YAML for programs."""

import json
import sys
from collections.abc import Sequence

import click

from barnabas.operations.escaping import printable, printable_json

Row = Sequence[object]


def emit(data: object, form: str) -> None:
    """Print plain data (dicts, lists, scalars) as "json" or "yaml"."""
    if form == "json":
        click.echo(printable_json(json.dumps(data, indent=2, ensure_ascii=False)))
        return
    import yaml  # slow to import, and rarely needed

    text = yaml.safe_dump(data, sort_keys=False, allow_unicode=True)
    if printable(text, "\n") != text:
        text = yaml.safe_dump(data, sort_keys=False)
    click.echo(text.rstrip("\n"))


def table(columns: Sequence[str], rows: Sequence[Row], *, right: Sequence[str] = ()) -> None:
    """Print rows under column titles; `right` names columns that are aligned to the right."""
    cells = [["" if cell is None else printable(cell) for cell in row] for row in rows]
    if sys.stdout.isatty():
        _rich_table(columns, cells, right)
        return
    widths = [
        max(len(title), *(len(row[i]) for row in cells)) if cells else len(title)
        for i, title in enumerate(columns)
    ]
    for line in [list(columns), *cells]:
        padded = [
            cell.rjust(width) if title in right else cell.ljust(width)
            for cell, width, title in zip(line, widths, columns, strict=True)
        ]
        click.echo("  ".join(padded).rstrip())


def _rich_table(
    columns: Sequence[str], rows: Sequence[Sequence[str]], right: Sequence[str]
) -> None:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    grid = Table(box=None, pad_edge=False, header_style="bold")
    for title in columns:
        grid.add_column(title, justify="right" if title in right else "left", overflow="fold")
    for row in rows:
        # Wrap each cell in `Text`, so that rich does not interpret its content as markup.
        grid.add_row(*(Text(cell) for cell in row))
    Console(highlight=False).print(grid)


def note(text: str) -> None:
    """Print a line for the user to stderr, so that stdout contains only data."""
    click.echo(printable(text), err=True)


def relay(line: str) -> None:
    """Print a line of one of our child processes to stderr. The child has escaped it."""
    click.echo(line, err=True)
