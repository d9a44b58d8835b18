"""Virtual time: one clock, moved by the test, for a node and the clients in its process.

- `clock.py` keeps the shared time, and the timers of each event loop.
- `watched.py` tracks connections and executor jobs, to detect when nothing is in flight.
- `advance.py` uses both to move the time. Begin there.

The sockets and threads are real. For fully deterministic runs, see `barnabas.testing.sim`.
"""
