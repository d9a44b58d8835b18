"""The metadata that a processor of 86d7f97 committed still names the finished offsets."""

import pytest

from barnabas.client.processing.completed_ranges import decode


@pytest.mark.parametrize(
    ("metadata", "frontier", "missing"),
    [
        ("barnabas1r:AqoCAfMD", 900, (100, 101, 400)),
        ("barnabas1b:agM=", 110, (100, 102, 104, 107)),
    ],
)
def test_both_forms_of_commit_metadata_are_decoded(metadata, frontier, missing):
    assert decode(100, metadata) == (frontier, missing)
