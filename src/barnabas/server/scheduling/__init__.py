"""Shares the event loop's time between connections and background work.

A node has one event loop, so any long computation delays every other request. Begin with
`scheduler.py`, which decides what runs in each iteration. `time_slicing.py` builds on it, with
loops that handlers use for large requests. `meter.py` measures the time that a connection takes,
for quotas. `signal.py` lets tasks wait for a change.
"""
