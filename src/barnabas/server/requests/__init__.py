"""The checks and limits that apply to requests of every API, and the encoding of responses.

The handlers in `server/handlers/` use these modules:

- `authorization.py` checks a request's principal against the ACLs.
- `quotas.py` charges requests to client quotas. `cpu_throttle.py` delays clients whose requests
  have blocked the event loop.
- `chunking.py` splits large requests, and `responses.py` encodes large responses in steps, so that
  neither blocks the event loop.
- `response_limiter.py` bounds the memory of large responses.
- `limits.py` has the fixed size limits, and `limit_log.py` warns when a limit is reached.
"""
