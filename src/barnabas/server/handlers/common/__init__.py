"""Code that handlers share: the dispatch table, requests that have to wait, and common checks."""
