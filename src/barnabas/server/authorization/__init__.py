"""Principals, and the ACL decisions about them. This package is pure: it does no I/O.

`authorizer.py` defines the interface, and `standard_authorizer.py` implements it with Kafka's
rules.
"""
