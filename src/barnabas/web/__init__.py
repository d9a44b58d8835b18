"""What the registry, the console, Connect and the gateway share as HTTP services.

A service describes itself with data, and brings its own routes and its format of errors:

- A `server.Service` has its limits. `server` listens, serves TLS and keeps to those limits
  (`connections`). It refuses `paths` that a proxy would read otherwise.
- A `guard.Policy` says who may call it: which web pages (`origins`), and which `logins`.
- A service that acts as its callers keeps their clients in a `pool`.

One bad caller or peer must cost only itself. So `refusals` are logged at a bounded rate, and calls to
another service get their own `threads`.

`server` and its `protocol` need uvicorn and httptools, which are in an extra. The other modules don't.
"""
