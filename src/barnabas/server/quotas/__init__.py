"""The arithmetic of client, connection and replication quotas (KIP-13, 219, 546, 599, 612).

This package is pure: callers pass in the time, in monotonic milliseconds.
`server/requests/quotas.py` applies it to requests.

`keys.py` names the quotas, and `limits.py` finds the limit that applies to a client. `rate.py` and
`bucket.py` measure usage. `clients.py`, `connections.py` and `replication.py` turn that usage into
delays.
"""
