"""What the API needs of a store, and a store in memory."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

from barnabas.registry.decisions import Decision
from barnabas.registry.records import Record
from barnabas.registry.state import RegistryState

T = TypeVar("T")


class Store(Protocol):
    """Holds the state, and commits decisions one after another."""

    state: RegistryState
    cluster_id: str
    went_back: bool
    """The storage has lost what `state` was read from, so even a known id may mean another schema."""

    @property
    def failed(self) -> bool:
        """Whether changes are refused until the storage is repaired."""

    async def catch_up(self) -> None:
        """Apply every change that any instance has answered. Raises `RegistryError`."""

    async def commit(self, decide: Callable[[RegistryState], Decision[T]]) -> T:
        """Decide on the latest state, and store the records before any other change.

        `decide` may be called several times. Raises `RegistryError`.
        """


class MemoryStore:
    """A store for one instance, which keeps nothing when it ends."""

    cluster_id = "in-memory"
    went_back = failed = False

    def __init__(self, default_level: str = "BACKWARD") -> None:
        self.state = RegistryState(default_level)
        self.records: list[Record] = []
        """What `_schemas` would hold."""

    async def catch_up(self) -> None:
        """The state is always current."""

    async def commit(self, decide: Callable[[RegistryState], Decision[T]]) -> T:
        """Decide and apply in one step."""
        decision = decide(self.state)
        for record in decision.records:
            self.records.append(record)
            self.state.apply(*record)
        return decision.result
