"""The heartbeat interval and the session timeout, which decide how soon a silent broker is fenced.

With Kafka's defaults that takes 9 s. If the operator has set neither value, a broker sends *short
heartbeats*, every 500 ms, and announces this in its registration. Only such brokers get the short
session of 2 s, so Kafka's brokers keep their usual one. A timeout that the operator has set is
never shortened.
"""

from typing import TYPE_CHECKING, Final

from barnabas.server.config.zookeeper import SESSION_TIMEOUT_MS as ZOOKEEPER_SESSION

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig

SESSION: Final = "broker.session.timeout.ms"
HEARTBEAT: Final = "broker.heartbeat.interval.ms"

SHORT_SESSION_MS: Final = 2_000
SHORT_HEARTBEAT_MS: Final = 500


def short_session_ms(config: BrokerConfig) -> int | None:
    """The session timeout for brokers with short heartbeats; None if a timeout is configured."""
    configured = SESSION in config.static or ZOOKEEPER_SESSION in config.static
    return None if configured else SHORT_SESSION_MS


def own_session_ms(config: BrokerConfig) -> int:
    """The session timeout that a broker gets from a controller with the same configuration."""
    return SHORT_SESSION_MS if has_short_heartbeats(config) else config.get_int(SESSION)


def has_short_heartbeats(config: BrokerConfig) -> bool:
    """Whether a broker has configured neither a heartbeat interval nor a session timeout."""
    return HEARTBEAT not in config.static and short_session_ms(config) is not None


def heartbeat_interval_ms(config: BrokerConfig) -> int:
    """The time between a broker's heartbeats."""
    return SHORT_HEARTBEAT_MS if has_short_heartbeats(config) else config.get_int(HEARTBEAT)
