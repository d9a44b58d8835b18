"""The broker configs, besides retention, by which a partition keeps or accepts less.

The rows are patterns, so they apply to whatever table of configs a broker has, Kafka's too. A test
makes sure that each config of our logs and coordinators is either covered or known to be harmless.
"""

import re
from collections.abc import Callable
from functools import cache
from typing import Final, NamedTuple

_EVERY: Final = ".*"
_QUEUES: Final = "(?!__).*"
_GROUPS: Final = "__consumer_offsets"
_TRANSACTIONS: Final = "__transaction_state"


def _lower(new: str, old: str) -> bool:
    return int(new) < int(old)


def _higher(new: str, old: str) -> bool:
    return int(new) > int(old)


def _other(new: str, old: str) -> bool:
    return new != old


def _lacking(new: str, old: str) -> bool:
    return bool({*old.replace(",", " ").split()} - {*new.replace(",", " ").split()})


class Limit(NamedTuple):
    """`is_tighter(new, old)` compares two values in lower case, for the `topics` that match.

    `override` is the topic config that takes the broker's place. It may refer to groups of `names`.
    """

    names: str
    topics: str
    is_tighter: Callable[[str, str], bool]
    override: str = ""


_LIMITS: Final = (
    Limit(r"message\.max\.bytes", _EVERY, _lower, "max.message.bytes"),
    Limit(r"max\.decompressed\.message\.bytes", _EVERY, _lower, r"\g<0>"),
    Limit(r"log\.(message\.timestamp\.\w+\.max\.ms)", _EVERY, _lower, r"\1"),
    Limit(r"log\.(message\.timestamp\.type)", _EVERY, _other, r"\1"),
    Limit(r"min\.insync\.replicas", _EVERY, _higher, r"\g<0>"),
    Limit(r"unclean\.leader\.election\.enable", _EVERY, lambda new, _: new == "true", r"\g<0>"),
    Limit(r"barnabas\.ack\.mode", _EVERY, lambda _, old: old == "synced", r"\g<0>"),
    Limit(r"producer\.id\.expiration\.ms", _EVERY, _lower),
    Limit(r"group\.share\.(max\.)?delivery\.count\.limit", _QUEUES, _lower),
    Limit(r"offsets\.retention\.minutes|offset\.metadata\.max\.bytes", _GROUPS, _lower),
    Limit(r"group\.(\w+\.)?max\.(?!share\.sessions|warmup).*", _GROUPS, _lower),
    Limit(r"group\.(\w+\.)?min\..*", _GROUPS, _higher),
    Limit(r"group\.(coordinator\.rebalance\.protocols|consumer\.assignors)", _GROUPS, _lacking),
    Limit(r"group\.consumer\.migration\.policy", _GROUPS, lambda new, _: new != "bidirectional"),
    Limit(
        r"transactional\.id\.expiration\.ms|transaction\.max\.timeout\.ms", _TRANSACTIONS, _lower
    ),
)


@cache
def limit_of(name: str) -> Limit | None:
    """The entry of `_LIMITS` that matches a broker config, with `override` expanded, or None."""
    for each in _LIMITS:
        if found := re.fullmatch(each.names, name):
            return each._replace(override=found.expand(each.override))
    return None


def is_tighter(name: str, new: str | None, old: str | None) -> bool:
    """Whether `new` is the tighter value of a config. One that is unknown is not compared."""
    limit = limit_of(name)
    if limit is None or new is None or old is None:
        return False
    new, old = new.strip().lower(), old.strip().lower()
    try:
        return new != old and limit.is_tighter(new, old)
    except ValueError:
        return False
