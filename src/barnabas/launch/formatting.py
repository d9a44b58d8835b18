"""Formats a node's directories on this machine."""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from barnabas.host import new_event_loop, open_ports
from barnabas.launch.secure import closed_files
from barnabas.operations.exits import Exit, Failure
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log.directory import BadDirectory
from barnabas.server.storage.formatting import FormatPlan, Formatted, format_node
from barnabas.wire.message import Message
from barnabas.wire.messages.voters_record import VotersRecord

_HINT = "--ignore-formatted leaves formatted directories of the same cluster and node alone."


def format_directories(
    config: BrokerConfig,
    cluster_id: str | None,
    levels: Mapping[str, int],
    voters: VotersRecord | None = None,
    credentials: Sequence[Message] = (),
    *,
    ignore_formatted: bool,
    on_formatted: Callable[[Formatted], None] = lambda _: None,
) -> str:
    """Format a node's directories on this machine; returns the cluster id. Raises `Failure`."""
    with closed_files(config), asyncio.Runner(loop_factory=new_event_loop) as runner:
        ports = open_ports(runner.get_loop())
        try:
            return format_node(
                config,
                FormatPlan(cluster_id, levels, voters, credentials),
                ports.disk,
                ports.clock,
                ports.random,
                ignore_formatted=ignore_formatted,
                on_formatted=on_formatted,
            )
        except BadDirectory as error:
            raise Failure(str(error), Exit.FAILED, _HINT) from None
        except BlockingIOError:
            raise Failure("A node uses one of these directories.", Exit.FAILED) from None
        except OSError as error:
            raise Failure(f"Cannot format {error.filename}: {error.strerror}.") from None
        finally:
            ports.close()
