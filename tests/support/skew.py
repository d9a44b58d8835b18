"""Clients whose clocks differ from that of a test broker in the same process."""

import threading
import time

MINUTE_MS = 60_000


def skew_clients(monkeypatch, skew_ms):
    """Put the wall clock ahead by so much in all threads but the broker's."""
    true = time.time_ns

    def time_ns():
        name = threading.current_thread().name
        in_broker = name.startswith(("barnabas-broker", "barnabas-executor"))
        return true() + (0 if in_broker else skew_ms * 1_000_000)

    monkeypatch.setattr(time, "time_ns", time_ns)
