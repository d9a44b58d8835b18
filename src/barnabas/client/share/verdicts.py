"""The acknowledgements that a share consumer can send, called verdicts. No I/O."""

from typing import Any, Final, NamedTuple

from barnabas.client.processing.dead_letters import describe_error
from barnabas.client.share.records import ACCEPT, RELEASE, RENEW, ShareEvent
from barnabas.wire import share_tags
from barnabas.wire.private_tags import UNSEEN_RECORDS, encode_tag


class Verdict(NamedTuple):
    """An acknowledgement type (`kind`), with the tagged fields that refine it on Barnabas.

    Other brokers ignore the tags. The delay that the tags request is therefore also stored in
    `backs_off` and `postponed_ms`, so that the consumer can apply it itself (see
    `plain_brokers.py`).
    """

    kind: int
    tags: bytes = b""
    backs_off: bool = False
    postponed_ms: int | None = None
    is_failure: bool = False

    def gives_up(self, event: ShareEvent[Any, Any]) -> bool:
        """Whether this verdict ends the job of `event` without success."""
        return self.is_failure and (self.kind != RELEASE or event.is_last_attempt)


def uncounted(delay_ms: int = 0) -> Verdict:
    """Return a release that uses up no attempt on Barnabas."""
    return Verdict(RELEASE, encode_tag(share_tags.POSTPONE, share_tags.DELAY.pack(delay_ms)))


def postponed(delay_ms: int) -> Verdict:
    """Return a verdict that runs the record again after a delay.

    It uses up no attempt, on Barnabas or on any other broker.
    """
    return uncounted(delay_ms)._replace(postponed_ms=delay_ms)


def failed(error: BaseException) -> Verdict:
    """Return the release for a failed attempt.

    The record is delivered again after a backoff, even if the group's config sets no delay.
    """
    tags = encode_tag(share_tags.BACK_OFF) + _error_tag(error)
    return Verdict(RELEASE, tags, backs_off=True, is_failure=True)


def with_error(kind: int, error: BaseException | None) -> Verdict:
    """Return a release or a rejection that carries `error` for the record's dead letter.

    Raises `TypeError` if `error` is not an exception.
    """
    if error is not None and not isinstance(error, BaseException):
        raise TypeError(f"error: expected an exception, not {type(error).__name__}")
    return Verdict(kind, b"" if error is None else _error_tag(error), is_failure=True)


def _error_tag(error: BaseException) -> bytes:
    text = "\0".join(part.replace("\0", "\\0") for part in describe_error(error))
    payload = text.encode(errors="backslashreplace")[: share_tags.MAX_ERROR_BYTES]
    return encode_tag(share_tags.ERROR, payload)


ACCEPTED: Final = Verdict(ACCEPT)
RELEASED: Final = Verdict(RELEASE)
RENEWED: Final = Verdict(RENEW)
UNSEEN: Final = Verdict(RELEASE, encode_tag(UNSEEN_RECORDS))
"""Releases a record that the application never worked on. Barnabas does not count the delivery."""
RUNS_ALONE: Final = Verdict(RENEW, encode_tag(share_tags.SUSPECT))
