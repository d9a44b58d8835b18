"""The types for the schemas in a registry, and the errors of the registry client."""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

AVRO: Final = "AVRO"
PROTOBUF: Final = "PROTOBUF"
JSON: Final = "JSON"


class Reference(NamedTuple):
    """A schema that another one imports as `name`, with its subject and version."""

    name: str
    subject: str
    version: int


class Rule(NamedTuple):
    """A rule of a data contract. `kind` is its type, such as ENCRYPT.

    `mode` says when it applies: WRITE, READ or WRITEREAD.
    """

    name: str
    kind: str
    mode: str


@dataclass(frozen=True, slots=True)
class Schema:
    """A schema as a registry stores it. `kind` is its format: AVRO, PROTOBUF or JSON.

    Example:
        schema = Schema('"string"', "AVRO")
    """

    text: str
    kind: str
    references: tuple[Reference, ...] = ()
    rules: tuple[Rule, ...] = field(default=(), compare=False)

    def refuse_rules(self, mode: str) -> None:
        """Raise `RegistryError` if a rule applies in `mode`, which is WRITE or READ.

        Barnabas does not execute rules, so it refuses such a schema rather than skip them.
        """
        for rule in self.rules:
            if mode in rule.mode:
                raise RegistryError(
                    f"the schema has the {rule.kind} rule {rule.name!r}, and Barnabas does not "
                    f"execute rules; to {mode.lower()} without it, use "
                    f"RegistryClient(..., ignore_rules=[{rule.name!r}])"
                )


class Registered(NamedTuple):
    """A schema with its id. `subject` is "" and `version` is -1 if they were not looked up."""

    id: int
    schema: Schema
    subject: str = ""
    version: int = -1


class RegistryError(Exception):
    """The registry refused a request.

    `status` is the HTTP status, and `code` is the registry's error code, such as 42201.
    """

    def __init__(self, message: str, *, status: int = 0, code: int = 0) -> None:
        super().__init__(message)
        self.status = status
        self.code = code

    @property
    def _refuses_login(self) -> bool:
        return self.status == 401


class SchemaNotFound(RegistryError):
    """There is no such subject, version or id."""


class RegistryUnavailable(RegistryError):
    """No registry gave a valid response, even after retries. Try again later."""
