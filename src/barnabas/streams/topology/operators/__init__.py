"""What each DSL operator does to a record.

An *operator* is a function that gets a `Wiring` once per task, and returns the node's *step*. The
step is called with each record's key, value and timestamp, and passes results to `wiring.forward`.
Steps are mostly closures over local variables, because they run for every record. `stateless.py`
has the simplest examples.
"""
