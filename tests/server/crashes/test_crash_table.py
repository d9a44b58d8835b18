"""Many crash images of each operation are opened, and each class of fault occurs among them."""

import logging
from collections.abc import Iterator

import pytest

from tests.server.crashes import group_images as groups
from tests.server.crashes import log_images as log
from tests.server.crashes import metadata_images as metadata
from tests.server.crashes import node_images as node
from tests.sim.crash_classes import CLASSES, Tally

pytestmark = pytest.mark.simulated

SHARE = 1 / 9
"""The seed picks this share of the images. All of them would take over 20 minutes on two cores."""

IMPOSSIBLE = {("recovery", "reordered")}
"""Recovery writes each file once between two syncs."""


def tallies(name: str, seed: int) -> Iterator[Tally]:
    """An operation on a log alone, and the one of the same name on a node."""
    if name == "metadata":
        yield metadata.crash_everywhere(metadata.FULL, seed, SHARE)
    if name == "recovery":
        yield node.crash_recovery(node.QUICK, seed, 0.1, 1)
        yield log.crash_recovery(log.QUICK, seed, 0.1)
    for images in (log, node, groups):
        if name in images.OPERATIONS:
            yield images.crash_everywhere(name, images.FULL, seed, SHARE)
    if name in log.OPERATIONS and name != "compaction":
        yield log.crash_everywhere(name, log.FULL, seed, SHARE, second_log=True)


@pytest.mark.release
@pytest.mark.parametrize(
    "name", sorted({*log.OPERATIONS, *node.OPERATIONS, *groups.OPERATIONS, "metadata", "recovery"})
)
def test_crash_images_cover_every_fault_class(name: str, seed: int) -> None:
    logging.disable()  # The messages of thousands of nodes would fill the memory.
    found = list(tallies(name, seed))
    print(*found, sep="\n")
    empty = {(name, each) for each in CLASSES if not any(tally.by_class[each] for tally in found)}
    assert empty <= IMPOSSIBLE


@pytest.mark.slow
@pytest.mark.seeds(turn_s=20)
def test_recovery_from_a_few_images_of_any_operation(seed: int) -> None:
    cases = [(images, name) for images in (log, node, groups) for name in images.OPERATIONS]
    images, name = cases[seed % len(cases)]
    assert images.crash_everywhere(name, log.QUICK, seed, 0.05).images
