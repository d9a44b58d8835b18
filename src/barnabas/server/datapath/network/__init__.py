"""Turns received bytes into requests, and responses into bytes. Begin with `connection.py`.

* `connection.py` splits a socket's bytes into frames, starts the requests, and orders the
  responses.
* `request.py` has the `Request` that a handler receives and responds through.
* `response_queue.py` collects a connection's responses and writes them to the socket.
* `memory_budget.py` limits the memory that all connections use together.
* `request_times.py` measures how long requests take, and logs slow ones.

The listeners that accept connections are in `server/network/`.
"""
