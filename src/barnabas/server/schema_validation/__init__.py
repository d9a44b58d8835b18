"""Refuses produced records whose schema the topic does not allow.

The Produce handler calls `gate.py`. That is the only module that a node imports until a client
writes to a topic with schema validation. `validator.py` makes the decisions. It uses
`schema_cache.py`, a copy of the schema registry's state, which `topic_reader.py` reads from the
registry's topic.
"""
