"""The compiled handlers of Produce and Fetch.

A request is parsed, executed and answered in one call if possible. Otherwise it is parked, which
means that it waits without blocking the event loop and is answered from a callback.

* Produce: `produce_request.py` parses the request, and `delayed_produce.py` appends its batches and
  decides when to acknowledge them.
* Fetch: `fetch_request.py` parses the request, `fetch.py` applies it to a fetch session, and
  `delayed_fetch.py` reads the records or waits for them.
"""
