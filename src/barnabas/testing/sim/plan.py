"""The fault rates and timing of a simulated world."""

from dataclasses import dataclass
from random import Random


@dataclass(frozen=True, slots=True)
class FaultPlan:
    """The parameters of one simulated world.

    The defaults give fixed timing, no faults, and asyncio's order of callbacks. Each rate is a
    probability per event, from 0 to 1. A pair is a range from which values are drawn.

    `swarm` draws a plan from a seed, and switches each kind of fault on or off independently. A
    world with every fault on would hide the bugs that appear only with certain combinations.
    """

    fifo: bool = True
    """Whether callbacks run in order of arrival, as in asyncio, instead of in a random order."""
    latency_us: tuple[int, int] = (200, 200)
    """The one-way latency, drawn for each segment."""
    bandwidth: int = 100_000_000
    """The bytes per second of one direction of one connection."""
    window: int = 262_144
    """The most bytes that may be sent and not yet read, as in both kernels' buffers together."""
    segment: tuple[int, int] = (65_536, 65_536)
    """The size of a TCP segment, drawn for each segment."""
    read: tuple[int, int] = (65_536, 65_536)
    """The most bytes that one read returns, drawn for each read."""
    late_accept_us: tuple[int, int] = (0, 0)
    """The delay between a connection being established and the server accepting it."""
    reset_rate: float = 0.0
    """The probability that the connection is reset when a segment is sent."""
    refuse_rate: float = 0.0
    """The probability that an attempt to connect is refused."""
    spike_rate: float = 0.0
    """The probability that a segment takes `spike_us` longer."""
    spike_us: int = 500_000
    connect_timeout_us: int = 127_000_000
    """How long an attempt to connect waits for a response. The default is Linux's."""
    send_timeout_us: int = 924_000_000
    """How long a connection survives with unacknowledged bytes (Linux's tcp_retries2)."""
    executor_delay_us: tuple[int, int] = (90, 90)
    """The delay from a job's submission to its start, and again from its end to its callback."""
    disk_error_rate: float = 0.0
    disk_cold_rate: float = 0.0
    disk_slow_rate: float = 0.0
    windows_disks: bool = False
    """Whether disks follow Windows' rules on open files, and are used through `ReopeningDisk`."""
    clock_skew_ms: tuple[int, int] = (0, 0)
    """The error of a host's wall clock, drawn for each host."""

    @classmethod
    def swarm(cls, random: Random) -> FaultPlan:
        """Draw a plan with random timing and a random selection of faults.

        It never has disk errors, because they take a log directory offline. A test that expects
        that can add them with `dataclasses.replace`.
        """

        def sometimes(value: float, calm: float = 0.0, odds: int = 2) -> float:
            return value if random.randrange(odds) == 0 else calm

        low = random.choice((10, 100, 1000))
        return cls(
            fifo=random.randrange(8) == 0,
            latency_us=(low, low * random.choice((1, 3, 20))),
            bandwidth=random.choice((100_000, 10_000_000, 1_000_000_000)),
            window=random.choice((4_096, 65_536, 1_048_576)),
            segment=random.choice(((1, 16), (1, 1460), (1460, 65_536))),
            read=random.choice(((1, 16), (1, 65_536), (65_536, 65_536))),
            late_accept_us=(0, random.choice((0, 1000, 100_000))),
            reset_rate=sometimes(0.002, odds=3),
            refuse_rate=sometimes(0.05, odds=3),
            spike_rate=sometimes(0.01),
            executor_delay_us=(10, random.choice((10, 200, 20_000))),
            disk_cold_rate=sometimes(0.2),
            disk_slow_rate=sometimes(0.05),
            clock_skew_ms=random.choice(((0, 0), (-500, 500), (-3_600_000, 3_600_000))),
        )
