"""Converts obstore's errors to `OSError`s, and classifies them as permanent or temporary.

A refusal, such as "access denied", is permanent. An outage is temporary, so the call can be
retried. The error's message repeats the store's reason in both cases.

obstore raises the same class for most failures, so the HTTP status and the cause are parsed from
its message.
"""

import errno
import html
import re
from typing import Final

_MESSAGE_CHARS: Final = 600
_OUTAGES: Final = frozenset({errno.EIO, errno.EHOSTUNREACH, errno.ETIMEDOUT, errno.ESTALE})
_STATUSES: Final = {
    401: errno.EACCES,
    403: errno.EACCES,
    404: errno.ENOENT,
    408: errno.EIO,
    429: errno.EIO,
    501: errno.EINVAL,
}
_CLASSES: Final = {
    "FileNotFoundError": errno.ENOENT,
    "NotFoundError": errno.ENOENT,
    "AlreadyExistsError": errno.EEXIST,
    "PreconditionError": errno.EEXIST,
    "PermissionDeniedError": errno.EACCES,
    "UnauthenticatedError": errno.EACCES,
    "GenericError": errno.EIO,
}
_TEMPORARY_CODES: Final = re.compile(
    "<Code>(RequestTimeout|OperationAborted|SlowDown|IncompleteBody|ConditionalRequestConflict)<"
)


class Moved(OSError):
    """The bucket is in another region. The store has switched to it, so the call can be retried."""


def is_outage(error: OSError) -> bool:
    """Whether `error` is temporary, so that the same call may succeed later.

    Among these errors, EHOSTUNREACH means that the store did not respond at all.
    """
    return error.errno in _OUTAGES


def translated(error: Exception, where: str) -> OSError:
    """Convert an obstore error to an `OSError`, whose errno determines its subclass."""
    text, reason = " ".join(str(error).split()), summary(error)
    number = _CLASSES.get(type(error).__name__, errno.EINVAL)
    if _TEMPORARY_CODES.search(text):
        number = errno.EIO
    elif number != errno.EIO:
        pass
    elif match := re.search(r"status code: (\d{3})", text):
        number = _STATUSES.get(int(match[1]), errno.EIO if match[1] >= "500" else errno.EINVAL)
    elif match := re.search(r"InvalidCertificate\( ?(\w+)", text):
        number = errno.EINVAL
        reason = (
            f"The store's certificate is not trusted ({match[1]}). "
            "For a private CA, give the store option root_certificate=FILE."
        )
    elif "AccessDenied" in text:
        # A bulk deletion reports this error for each key, with HTTP status 200.
        number = errno.EACCES
    elif match := re.search("BareRedirect|builder error|InvalidContentType", text):
        number, reason = errno.EINVAL, f"{reason}. Check the endpoint, its scheme and the region."
    elif "HTTP error" in text:
        number = errno.EHOSTUNREACH
        reason = ": ".join([reason, *re.findall(r'(?:message|error): "([^"]+)"', text)[-1:]])
    return OSError(number, reason, where)


def summary(error: Exception) -> str:
    """Shorten obstore's message to one line.

    Of an XML error body, only `Code`, `Message` and `Details` are kept. Its other elements and the
    query strings of URLs are removed, because they may contain a token.
    """
    text = " ".join(str(error).partition("Debug source:")[0].split())
    status = re.search(r"status code: (\d{3}[^:]*)", text)
    parts = re.findall("<(?:Code|Message|Details)>([^<]+)<", text)
    if status and parts:
        text = html.unescape(f"The store answered {': '.join([status[1], *parts])}")
    return re.sub(r"(https?://[^\s?]*)\?\S*", r"\1", text)[:_MESSAGE_CHARS]
