"""Typed state stores over an ordered byte backend.

From top to bottom, a store has these layers:

  stores.py   the key-value, window and session stores that processors and queries use
  cache.py    the write-back cache, which also writes the changelog and forwards updates
  layouts.py  how keys are arranged in the backend, and how old windows are deleted
  backend.py  ordered bytes by key; the runtime supplies the implementation

`expiring.py` adds a time to live to the cache. `versioned.py` has the versioned store, which uses
the backend directly. `keys.py` deals with keys that have several serialized forms. Begin with
`spec.py`, which defines stores and assembles the layers.
"""
