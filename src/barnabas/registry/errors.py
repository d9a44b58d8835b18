"""The REST API's error codes. Clients match on the codes and on the first words of the messages."""

from enum import IntEnum

from barnabas.web.errors import CannotStart as CannotStart


class Code(IntEnum):
    """The `error_code` of a response. Its first three digits are the HTTP status."""

    BAD_REQUEST = 400
    UNAUTHORIZED = 401
    NOT_FOUND = 404
    METHOD_NOT_ALLOWED = 405
    NOT_ACCEPTABLE = 406
    INCOMPATIBLE = 409
    REQUEST_TOO_LARGE = 413
    UNSUPPORTED_MEDIA_TYPE = 415
    UNPROCESSABLE = 422
    INTERNAL = 500
    FORBIDDEN = 40301
    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    CONFIG_NOT_FOUND = 40408
    MODE_NOT_FOUND = 40409
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_LEVEL = 42203
    INVALID_MODE = 42204
    NOT_PERMITTED = 42205
    REFERENCED = 42206
    ID_MISMATCH = 42207
    INVALID_SUBJECT = 42208
    TOO_LARGE = 42209
    CONTEXT_NOT_EMPTY = 42211
    STORE = 50001
    TIMEOUT = 50002


def status_of(code: Code) -> int:
    """The HTTP status of a response with this code."""
    return int(str(code.value)[:3])


class RegistryError(Exception):
    """A request was refused or has failed. `code` is the `error_code` of the response."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code

    @property
    def status(self) -> int:
        """The HTTP status of the response."""
        return status_of(self.code)


class InvalidSchema(RegistryError):
    """A schema does not parse, or exceeds a limit."""

    def __init__(self, reason: str, code: Code = Code.INVALID_SCHEMA) -> None:
        # Parsers quote their input and put the cause last, so cut out the middle.
        if len(reason) > 1000:
            reason = f"{reason[:400]} ... {reason[-400:]}"
        super().__init__(code, f"Invalid schema: {reason}")
        self.reason = reason
