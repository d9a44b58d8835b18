"""The differences from a release that we mean. Each names its row in the changelog's upgrade table."""

from tests.compare.differences import Decision

DECISIONS: list[Decision] = []
