"""A registry in memory for each test."""

from collections.abc import Iterator

import pytest

from barnabas.registry.server import RegistryThread
from tests.registry.calls import Calls


@pytest.fixture
def registry() -> Iterator[RegistryThread]:
    with RegistryThread() as running:
        yield running


@pytest.fixture
def call(registry: RegistryThread) -> Calls:
    return Calls(registry.url)
