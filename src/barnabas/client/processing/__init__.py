"""`Consumer.process`: handles records in parallel and keeps the order of each key.

`key_scheduler` decides what may start and what may be committed, `completed_ranges` encodes that for
the commit, and `failures` decides what happens to a failed record; all three are pure. `processor`
carries the decisions out.
"""
