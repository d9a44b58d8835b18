"""Confirmation prompts for commands that delete data.

Each prompt first says how much would be lost. There is no prompt unless stdin is a terminal, so
scripts are never blocked.
"""

import sys
from collections.abc import Awaitable, Callable, Sequence

import click

from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_admin
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.data_loss import (
    config_losses,
    count_records,
    deletion_loss,
    partial_results,
)
from barnabas.host.clock import wall_ms
from barnabas.operations.exits import Failure
from barnabas.wording import counted

yes_option = click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="Don't ask for confirmation. Without a terminal, there is never a prompt.",
)


def confirm_configs(
    bootstrap: str, resource: ConfigResource, changes: Sequence[ConfigChange]
) -> None:
    """Prompt if the changes can delete records. Raises `click.Abort` if the user declines."""
    _confirm(
        bootstrap,
        "Change it?",
        lambda admin: config_losses(admin, resource, changes, wall_ms()),
        topics=[resource.name] if resource.kind == ResourceType.TOPIC else [],
    )


def confirm_topic_deletion(bootstrap: str, topics: Sequence[str]) -> None:
    """Show the topics' record counts, and prompt. Raises `click.Abort` if the user declines."""

    async def losses(admin: Admin) -> list[str]:
        found = await partial_results(admin.describe_topics(dict.fromkeys(topics)))
        counts = {name: await count_records(admin, name) for name in found}
        return [f"{name} has {deletion_loss(name, count)}." for name, count in counts.items()]

    question = f"Delete {', '.join(topics)} with all records?"
    _confirm(bootstrap, question, losses, always=True, topics=topics)


def confirm_group_deletion(bootstrap: str, groups: Sequence[str]) -> None:
    """Show the groups' offset counts, and prompt. Raises `click.Abort` if the user declines."""

    async def losses(admin: Admin) -> list[str]:
        found = await partial_results(admin.list_consumer_group_offsets(dict.fromkeys(groups)))
        shares = await partial_results(admin.describe_share_groups(dict.fromkeys(groups)))
        starts = await partial_results(admin.list_share_group_offsets(shares))
        counts = {name: len(own) for name, own in found.items()}
        counts |= {name: len(own) for name, own in starts.items()}
        return [
            f"{name} has committed offsets for {counted(count, 'partition')}."
            for name, count in counts.items()
        ]

    _confirm(bootstrap, f"Delete {', '.join(groups)} with all offsets?", losses, always=True)


def _confirm(
    bootstrap: str,
    question: str,
    losses: Callable[[Admin], Awaitable[list[str]]],
    *,
    always: bool = False,
    topics: Sequence[str] = (),
) -> None:
    """Print the lines that `losses` returns, and prompt if there are any or `always` is set.

    Raises `Failure` if one of `topics` was created or re-created while the prompt was open, because
    the user has then confirmed for a different topic.
    """

    async def ids(admin: Admin) -> dict[str, bytes]:
        described = await partial_results(admin.describe_topics(dict.fromkeys(topics)))
        return {topic.name: topic.id for topic in described.values()}

    if not sys.stdin.isatty():
        return
    before = with_admin(bootstrap, ids) if topics else {}
    found = with_admin(bootstrap, losses)
    for line in found:
        note(line)
    if found or always:
        click.confirm(question, abort=True, err=True)
        for name, topic_id in (with_admin(bootstrap, ids) if topics else {}).items():
            if before.get(name) != topic_id:
                how = "deleted and created again" if name in before else "created"
                raise Failure(f"{name} was {how} meanwhile. Nothing was changed.")
