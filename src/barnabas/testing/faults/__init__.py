"""Fault injection: a broker that refuses, drops or delays requests, or moves its leaders.

Begin with `api.py`, which has the `Faults` class that tests call. It uses the other modules:

- `refusals.py` builds error responses.
- `late.py` delays responses.
- `views.py` gives the request handlers a broker that refuses some partitions.
- `leaders.py` moves leaders between two addresses of the same node.
"""

from barnabas.testing.faults.api import Faults

__all__ = ["Faults"]
