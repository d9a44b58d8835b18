"""A Barnabas node: a broker, a controller, or both.

Begin with `node.py`, which starts and stops a node. `broker.py` builds the services, `handlers/`
has one module for each API, and `datapath/` has the compiled code for Produce and Fetch.
ARCHITECTURE.md lists all the packages in their import order.
"""
