"""Faults on demand: a broker that refuses, is silent or late, or whose leaders move.

`face` is what a test calls, `refusals` are answers that say an error, `late` keeps answers back, `views` shows handlers another node than
there is, `leaders` moves leaders between two addresses.
"""

from barnabas.testing.faults.api import Faults

__all__ = ["Faults"]
