"""Kafka Connect's REST API. The server needs the extra `connect`; the client does not.

`server` opens the listeners, `guard` checks each request's login and origin, and `app` routes the
request to `runtime.operations`. `plugins` builds the responses about plugins. The command line and
other workers send their requests through `client`.
"""
