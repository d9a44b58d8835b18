"""Addresses, pairs and config changes on the command line."""

from collections.abc import Iterator

import click
import pytest

from barnabas.cli.admin.changes import changes_from
from barnabas.cli.common.options import parse_pairs
from barnabas.cli.main import cli
from barnabas.client.admin.configs import AlterOp, ConfigChange
from barnabas.operations.addresses import parse_bootstrap
from barnabas.operations.exits import Exit, Failure


@pytest.mark.parametrize(
    ("text", "addresses"),
    [
        ("a:1", [("a", 1)]),
        ("a", [("a", 9092)]),
        ("a:1, b:2,", [("a", 1), ("b", 2)]),
        ("[::1]:7", [("::1", 7)]),
        ("[::1]", [("::1", 9092)]),
    ],
)
def test_addresses(text: str, addresses: list[tuple[str, int]]) -> None:
    assert parse_bootstrap(text) == addresses


@pytest.mark.parametrize("text", ["", ",", ":1", "a:", "a:0", "a:65536", "a:b", "a:-1", "a:\u0661"])
def test_invalid_addresses_are_refused(text: str) -> None:
    with pytest.raises(Failure) as caught:
        parse_bootstrap(text)
    assert caught.value.code is Exit.USAGE


def test_pairs_keep_further_equal_signs() -> None:
    assert parse_pairs(["a=1", " b =x=y", "c="], "--x") == {"a": "1", "b": "x=y", "c": ""}


@pytest.mark.parametrize("pair", ["a", "=1", ""])
def test_invalid_key_value_pairs_are_refused(pair: str) -> None:
    with pytest.raises(Failure, match="--x takes KEY=VALUE"):
        parse_pairs([pair], "--x")


def ops(**given: tuple[str, ...]) -> dict[str, tuple[str, ...]]:
    return {f"op_{name}": given.get(name, ()) for name in ("set", "delete", "append", "subtract")}


def test_options_become_config_changes() -> None:
    assert changes_from(ops(set=("a=1",), delete=("b",), append=("c=x",), subtract=("d=y",))) == [
        ConfigChange("a", AlterOp.SET, "1"),
        ConfigChange("b", AlterOp.DELETE),
        ConfigChange("c", AlterOp.APPEND, "x"),
        ConfigChange("d", AlterOp.SUBTRACT, "y"),
    ]
    assert changes_from(ops()) == []


def test_one_config_changed_twice_is_refused() -> None:
    with pytest.raises(Failure, match="a is changed in two ways"):
        changes_from(ops(set=("a=1",), delete=("a",)))


def every_command(group: click.Command) -> Iterator[click.Command]:
    if not isinstance(group, click.Group):
        yield group
        return
    context = click.Context(group)
    for name in group.list_commands(context):
        found = group.get_command(context, name)
        assert found is not None
        yield from every_command(found)


def test_kafkas_long_form_is_taken_wherever_ours_is() -> None:
    spelt = [option.opts for each in every_command(cli) for option in each.params]
    ours = [opts for opts in spelt if "--bootstrap" in opts]
    assert len(ours) > 20
    assert [opts for opts in ours if "--bootstrap-server" not in opts] == []
