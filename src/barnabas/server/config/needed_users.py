"""Finds the users in a node's config that `barnabas apply` must not delete or lock out."""

from contextlib import suppress

from barnabas.security.errors import SecurityConfigError
from barnabas.security.logins import NeededUsers
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.listener_security import node_security, super_users
from barnabas.server.config.own import SERVICE_USERS


def needed_users(config: BrokerConfig) -> NeededUsers:
    """The node's own SCRAM users, its super users, and the users of its services."""
    own = set()
    for listener in (config.inter_broker_listener_name, *config.controller_listener_names):
        with suppress(SecurityConfigError):  # a single node needs no login
            sasl = node_security(config, listener).sasl
            if sasl and sasl.username and sasl.mechanism.startswith("SCRAM"):
                own.add(sasl.username)
    supers = frozenset(each.removeprefix("User:") for each in super_users(config))
    return NeededUsers(frozenset(own), supers, frozenset(config.get_list(SERVICE_USERS)))
