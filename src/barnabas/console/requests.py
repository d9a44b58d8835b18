"""Types that all operations of the API share: common request bodies, and `Operation`."""

from collections.abc import Awaitable, Callable
from typing import Annotated, Any, NamedTuple

from msgspec import Meta, Struct

from barnabas.security.operations import Operation as Right

Name = Annotated[str, Meta(min_length=1, max_length=10_000)]
Index = Annotated[int, Meta(ge=0, le=2**31 - 1)]
Offset = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class Search(Struct):
    """A request with an optional search text. Operations without parameters use it too."""

    search: str = ""


class Named(Struct):
    """A request that names one object, such as a topic, a group, a connector or a user."""

    name: Name


class Operation(NamedTuple):
    """One API operation: its handler, its request type, and whether `--read-only` refuses it.

    The operation has the name of its handler. The handler returns plain values, or JSON as bytes.
    """

    run: Callable[[Any], Awaitable[Any]]
    request: type[Struct]
    writes: bool = False
    needs: Right | None = None
    """The right on the cluster that the console demands of a person with a cluster login.

    It is for operations on Connect and Streams, which know no ACLs. The brokers check all others.
    """
