"""ListTransactions (key 66), versions 0-2; broker listeners (KIP-664).

v1 adds a filter by duration (KIP-994). v2 adds a pattern for the transactional id, in RE2 syntax
(KIP-1152). Transactional ids that the client may not describe are left out.

Errors: INVALID_REGULAR_EXPRESSION, and coordinator errors such as NOT_COORDINATOR.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.internal_topics import TRANSACTION_STATE
from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.core.expressions import (
    BadExpression,
    check_expression,
    whole_matcher,
)
from barnabas.server.coordinators.transactions.administration import Filters
from barnabas.server.coordinators.transactions.transaction import STATE_NAMES
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.list_transactions_request import ListTransactionsRequest
from barnabas.wire.messages.list_transactions_response import (
    ListTransactionsResponse,
    TransactionState,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

_STATES: Final = frozenset(STATE_NAMES.values())

#: The most steps that a pattern match may take on the event loop. A match takes up to one step (25
#: ns) for each character of the id and each instruction of the pattern. A match that may take
#: longer, such as one on a 30,000-character id, runs in a thread.
STEPS_ON_LOOP: Final = 100_000
#: The matcher yields after each portion of work. The request fails if one match yields more often
#: than this. Without RE2 the matcher is Python code, so it competes with the event loop even in a
#: thread.
SLICES_MAX: Final = 500


async def handle(
    broker: Broker, request: Request, message: ListTransactionsRequest
) -> ListTransactionsResponse:
    """List the transactional ids that this node coordinates."""
    slices = broker.slices
    states = await slices.distinct(message.state_filters)
    known, unknown = await slices.split(_STATES.__contains__, states)
    # A filter with only unknown states matches nothing; an empty filter matches everything.
    filters = Filters(
        frozenset(known or unknown[:1]),
        frozenset(message.producer_id_filters),
        message.duration_filter,
    )
    try:
        found = await _list(broker, filters)
        if message.transactional_id_pattern:
            found = await _matching(broker, message.transactional_id_pattern, found)
    except KafkaError as error:
        return ListTransactionsResponse(error_code=error.code)
    allowed = broker.allowed.quietly
    return ListTransactionsResponse(
        unknown_state_filters=unknown,
        transaction_states=[
            each
            async for each in slices.each(found)
            if allowed(
                request, Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, each.transactional_id
            )
        ],
    )


async def _matching(
    broker: Broker, pattern: str, found: list[TransactionState]
) -> list[TransactionState]:
    """Return the transactions whose id matches `pattern`.

    Raises `KafkaError` INVALID_REGULAR_EXPRESSION.
    """
    try:
        steps = check_expression(pattern)
        matcher = whole_matcher(pattern)
    except BadExpression as error:
        raise KafkaError(ErrorCode.INVALID_REGULAR_EXPRESSION, str(error)) from error
    passed = []
    async for each in broker.slices.each(found, at_once=1):
        name = each.transactional_id
        if steps * len(name) <= STEPS_ON_LOOP:
            matches = _matches(matcher, name)
        else:
            # Run one match at a time, so that disk jobs always find a free thread.
            async with broker.coordinators.transactions.matching:
                matches = await broker.executor.run(partial(_matches, matcher, name))
        if matches:
            passed.append(each)
    return passed


def _matches(matcher: Callable[[str], Iterable[bool]], name: str) -> bool:
    for count, matched in enumerate(matcher(name)):
        if matched:
            return True
        if count == SLICES_MAX:
            raise KafkaError(ErrorCode.INVALID_REGULAR_EXPRESSION, "matching takes too long")
    return False


async def _list(broker: Broker, filters: Filters) -> list[TransactionState]:
    found: list[TransactionState] = []
    if TRANSACTION_STATE not in broker.image.topics.by_name:
        return found
    coordinator = broker.coordinators.transactions
    async for number in broker.slices.each(coordinator.runtime.used(), at_once=1):
        try:
            answer: ListTransactionsResponse = await coordinator.ask_partition(
                number,
                lambda shard, now, ticket: Effects().reply(
                    ticket,
                    ListTransactionsResponse(
                        transaction_states=shard.list_transactions(filters, now)
                    ),
                ),
            )
        except KafkaError as error:
            if error.code is ErrorCode.NOT_COORDINATOR:
                # This partition of __transaction_state has just moved to another broker, which
                # lists its transactions.
                continue
            raise
        broker.slices.expect(len(answer.transaction_states))
        found += answer.transaction_states
    return found
