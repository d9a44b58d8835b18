"""Names the topics of a SQL source, also where SQLAlchemy is not installed."""

from collections.abc import Sequence
from typing import ClassVar, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Source
from barnabas.connect.patterns import topic_name

QUERY: Final = Setting(
    "query", "string", "", "A SELECT to read instead of tables.", aliases=("query.masked",)
)
PREFIX: Final = Setting(
    "topic.prefix",
    "string",
    "",
    "The text before the table's name in a topic's name. With a query, it is the entire name.",
)


class SourceBase(Source):
    """The part of `SqlSource` that needs no driver."""

    settings: ClassVar[Sequence[Setting]] = QUERY, PREFIX

    @classmethod
    def topics_written(cls, config: Config) -> Sequence[str]:
        """See `Source`. A query may come from a secret, so only its presence counts."""
        return [topic_name(config["topic.prefix"]) + "*" * (config.get("query") == "")]
