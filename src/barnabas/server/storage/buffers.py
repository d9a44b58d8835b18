"""Fits a broker's largest buffers and files to its limits, and to its part of the node."""

from barnabas.server.config.broker import BrokerConfig
from barnabas.server.datapath.log.writer import LogWriter
from barnabas.server.datapath.network.memory_budget import MemoryBudget
from barnabas.server.requests.limits import LONG_BUDGET_BYTES
from barnabas.telemetry import get_logger

log = get_logger("barnabas.server")


def queued_bytes(config: BrokerConfig) -> int:
    """This broker's part of `queued.max.request.bytes`, but enough for the largest request."""
    part = config.share("queued.max.request.bytes")
    return max(part, config.get_int("socket.request.max.bytes")) if part > 0 else part


def fit_limits(
    config: BrokerConfig,
    memory: MemoryBudget,
    writer: LogWriter,
    memory_bytes: int,
    file_bytes: int | None,
) -> None:
    """Lower the budgets to suit `memory_bytes`. A process that exceeds its limit is killed."""
    count, sixteenth = config.broker_count, memory_bytes // 16
    memory.parked_limit = min(memory.parked_limit // count, 2 * sixteenth)
    memory.limit_long(min(LONG_BUDGET_BYTES // count, 2 * sixteenth))
    writer.waiting_max = min(writer.waiting_max // count, sixteenth)
    writer.cache.limit = min(writer.cache.limit // count, sixteenth)
    # A start after a crash reads both journal files into memory.
    writer.journal_capacity = min(writer.journal_capacity // count, sixteenth)
    if file_bytes is not None:
        writer.journal_capacity = min(writer.journal_capacity, file_bytes)
        if file_bytes < config.get_int("log.segment.bytes"):
            log.warning(
                "segments have at most %d bytes, the limit on files (ulimit -f)", file_bytes
            )
