"""Random numbers from the operating system."""

import os
from random import SystemRandom

_chance = SystemRandom()


class HostRandom:
    """The `ports.Random` that uses the kernel's generator. Suitable for ids, salts and nonces."""

    __slots__ = ()

    def bytes(self, n: int) -> bytes:
        """`n` random bytes."""
        return os.urandom(n)

    def below(self, n: int) -> int:
        """A uniform integer in [0, n); raises ValueError when `n` is not positive."""
        return _chance.randrange(n)
