"""The DSL: streams, tables and their groupings.

These classes only build the graph. Each call adds nodes whose behaviour comes from `operators/`.
Begin with `builder.py`, which creates the first streams and tables. `base.py` has the helpers that
all the other modules share.
"""
