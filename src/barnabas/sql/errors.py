"""Errors of SQL over topics."""


class SqlError(Exception):
    """A query is wrong, or cannot run."""


class UnknownTopic(SqlError):
    """A query names a table that is not a topic."""


class NoFields(SqlError):
    """A query names a field of a topic that has no JSON records yet."""
