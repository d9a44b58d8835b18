"""A word count with Java's Kafka Streams: its state, its repartition topic, its transactions."""

import contextlib
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interop.fixtures import MakeTopic
from tests.interop.kafka import Node, java_command
from tests.interop.members import QUICK_GROUPS
from tests.interop.programs import SMALL_HEAP
from tests.server.clients.word_count import LINES, PARTITIONS, Counts, say
from tests.support.sets import in_release
from tests.support.waiting import PATIENCE_S

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]


@pytest.fixture(scope="module")
def node_settings() -> dict[str, str]:
    """An application that was killed is missed soon."""
    return QUICK_GROUPS


@contextlib.contextmanager
def counting(
    node: Node, topics: tuple[str, str], guarantee: str, directory: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """The running application; it is ended cleanly, unless it was killed."""
    arguments = (node.address, f"count-{topics[0]}", *topics, guarantee, str(directory))
    log = (directory.parent / f"{directory.name}.log").open("ab")
    process = subprocess.Popen(
        java_command("WordCount", *arguments, options=SMALL_HEAP),
        stdin=subprocess.PIPE,
        stdout=log,
        stderr=log,
    )
    assert process.stdin is not None
    try:
        yield process
        process.stdin.close()
        process.wait(PATIENCE_S)
    finally:
        process.kill()
        process.wait()
        log.close()


@pytest.mark.release
@pytest.mark.parametrize("guarantee", [*in_release("at_least_once"), "exactly_once_v2"])
def test_a_word_count(
    node: Node, make_topic: MakeTopic, tmp_path: Path, seed: int, guarantee: str
) -> None:
    topics = (make_topic(PARTITIONS), make_topic(PARTITIONS))
    chance = random.Random(seed)
    said = say(node, topics[0], chance)
    counts = Counts(node, topics[1])
    with counting(node, topics, guarantee, tmp_path / "one") as process:
        counts.until(said.total())
        if guarantee == "exactly_once_v2":
            said += say(node, topics[0], chance)
            counts.until(said.total() - 5 * LINES + 1)
            process.kill()
    if guarantee == "exactly_once_v2":
        # Another machine, without the first one's state: it comes from the changelog.
        with counting(node, topics, guarantee, tmp_path / "other"):
            counts.until(said.total())
    counts.close()
    assert counts.found == {word: list(range(1, total + 1)) for word, total in said.items()}
