"""A PostgreSQL connection whose settings last only as long as each of its transactions.

Behind a pooler such as PgBouncer, each transaction may run in a different server session, which
other programs use afterwards. A session-wide setting would be missing from our next transaction,
and would change those programs' results. The settings are therefore applied locally at the start of
every transaction.
"""

from typing import Any

from barnabas.connect.errors import require

_extensions: Any = require("psycopg2.extensions", "postgres")


class LocalSettingsConnection(_extensions.connection):  # type: ignore[misc]
    """A connection class for psycopg2's `connection_factory`.

    The settings are applied when a cursor is created, so a cursor must not outlive its transaction.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.settings: dict[str, str] = {}
        """The settings, by their PostgreSQL names. A change applies from the next transaction."""

    def cursor(self, *arguments: Any, **options: Any) -> Any:
        """Create a cursor. If no transaction is open, first begin one and apply the settings."""
        if self.settings and self.status == _extensions.STATUS_READY and not self.autocommit:
            calls = ", ".join(["set_config(%s, %s, true)"] * len(self.settings))
            with super().cursor() as cursor:
                cursor.execute(f"SELECT {calls}", sum(self.settings.items(), ()))
        return super().cursor(*arguments, **options)
