"""Options that several commands of `barnabas cluster` share."""

import click

throttle_option = click.option(
    "--throttle",
    type=click.IntRange(1),
    metavar="BYTES",
    help="Limit the bytes a second that each broker sends, and that it receives, for the moves.",
)
max_moves_option = click.option(
    "--max-moves",
    type=click.IntRange(1, 5_000),
    default=100,
    show_default=True,
    help="The most partitions that may move at the same time.",
)
NODE_ID = click.IntRange(0, 2**31 - 1)
