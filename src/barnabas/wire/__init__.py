"""Kafka's wire protocol: converts bytes to messages and back. Pure: no I/O, clock or state.

Begin with `codec.py`, which encodes and decodes any message.

- `messages/` has a generated class for each request and response. Each class lists its fields in
  the form that `message.py` defines.
- `layout.py` works out which of these fields a version has. `reading.py` and `writing.py` generate
  Python code from that, one function for each message and version. `limits.py` bounds what decoding
  may cost.
- `headers.py` and `frames.py` handle the header and size prefix around a message. `apis.py` and
  `errors.py` list the APIs and the error codes.
- `private_tags.py` and `share_tags.py` define the tagged fields that Barnabas adds.

The package also has pure helpers that clients and nodes share, such as `addresses.py`, `backoff.py`
and `lineage.py`.
"""
