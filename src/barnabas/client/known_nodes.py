"""The nodes behind a set of bootstrap addresses, which the clients of one process share.

A long-running program creates clients at any time, also after its only bootstrap node has died.
Once its own addresses have failed, such a client tries the nodes that the others have learned. The
entry is dropped with its last holder, so a program that only opens and closes clients always depends
on the addresses it gave.
"""

from collections.abc import Iterable
from weakref import WeakValueDictionary

from barnabas.wire.addresses import Address


class KnownNodes:
    """The id and the nodes of the cluster that last answered at a bootstrap address."""

    cluster: tuple[str | None, tuple[Address, ...]] = (None, ())
    """It is one value, so that no thread sees one cluster's id with another's nodes."""


_held: WeakValueDictionary[frozenset[Address], KnownNodes] = WeakValueDictionary()


def known_nodes(bootstrap: Iterable[Address]) -> KnownNodes:
    """Return the process's entry. A part that is at times without an open client keeps it."""
    return _held.setdefault(frozenset(bootstrap), KnownNodes())
