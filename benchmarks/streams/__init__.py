"""Streams beside Quix Streams and Java: `python -m benchmarks.streams`."""
