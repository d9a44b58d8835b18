"""Produce and Fetch: each is read, executed and answered in one call, or parked until it can be."""
