"""The `Store` interface that the API uses, and an implementation in memory."""

from collections.abc import Callable
from typing import Protocol, TypeVar

from barnabas.registry.decisions import Decision
from barnabas.registry.records import Record
from barnabas.registry.state import RegistryState

T = TypeVar("T")


class Store(Protocol):
    """Holds the registry's state, and commits decisions one at a time."""

    state: RegistryState
    cluster_id: str
    went_back: bool
    """Whether the storage has lost records that were already applied to `state`.

    If it has, even a known id may stand for another schema in the storage.
    """

    @property
    def failed(self) -> bool:
        """Whether changes are refused until the storage is repaired."""

    async def catch_up(self) -> None:
        """Apply every change that any instance has acknowledged. Raises `RegistryError`."""

    async def commit(self, decide: Callable[[RegistryState], Decision[T]]) -> T:
        """Call `decide` on the latest state, store its records, and return its result.

        No other change is stored between the decision and its records. To ensure that, `decide` may
        be called several times. Raises `RegistryError`.
        """


class MemoryStore:
    """A store in memory for a single instance. Its contents are lost when the process ends."""

    cluster_id = "in-memory"
    went_back = failed = False

    def __init__(self, default_level: str = "BACKWARD") -> None:
        self.state = RegistryState(default_level)
        self.records: list[Record] = []
        """The committed records, as the topic `_schemas` would hold them."""

    async def catch_up(self) -> None:
        """Do nothing, because the state is always current."""

    async def commit(self, decide: Callable[[RegistryState], Decision[T]]) -> T:
        """Call `decide` and apply its records, without yielding to the event loop in between."""
        decision = decide(self.state)
        for record in decision.records:
            self.records.append(record)
            self.state.apply(*record)
        return decision.result
