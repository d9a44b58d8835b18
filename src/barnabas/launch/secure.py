"""`--secure`: creates a CA, a certificate and an admin user, and configures a node to use them.

All the files are in one folder. Once they exist, the node is secured at every start, with or
without the flag. They have no subfolder of their own, because the folder may be a log directory,
which must not contain unknown folders.
"""

import os
import re
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

from barnabas.host.files.private import closed_to_others
from barnabas.host.files.private import write_private as write_private
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.security.jaas import quote
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.host.credentials.certificates import Identity
    from barnabas.server.config.broker import BrokerConfig

SERVER_FILE: Final = "security.properties"
ADMIN_FILE: Final = "admin.properties"
_MODULE: Final = "org.apache.kafka.common.security.plain.PlainLoginModule required"
_NODE: Final = "node"

log = get_logger("barnabas.cli")


def is_secured(folder: Path) -> bool:
    """Whether `--secure` was used on this folder before."""
    return os.path.exists(folder / SERVER_FILE)


def secured(properties: Mapping[str, str], folder: Path) -> dict[str, str]:
    """Return a node's properties with TLS, logins and ACLs turned on.

    Clients and brokers use SASL_SSL, and controllers use mutual TLS. Creates the CA and the
    passwords in `folder` at the first use, and issues a new node certificate every time. Raises
    `Failure`.
    """
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.config.listener_security import STANDARD_AUTHORIZER, super_users
    from barnabas.server.config.values import ConfigError

    result = dict(properties)
    try:
        config = BrokerConfig.from_properties(properties)
        _check_unsecured(config, folder)
        passwords = _passwords(folder)
        _renew_certificate(folder, config)
    except ConfigError as error:
        raise Failure(
            "\n".join(["The node can't start.", *error.errors]), Exit.CANNOT_START
        ) from None
    except (OSError, ValueError) as error:
        reason = "one of them is damaged"
        if isinstance(error, OSError):
            reason = f"{os.path.basename(error.filename or '')}: {error.strerror}"
        raise Failure(
            f"Cannot use the security files in {folder}: {reason}.", Exit.CANNOT_START
        ) from None
    for name, endpoints in (
        ("listeners", config.listeners),
        ("advertised.listeners", config.advertised_listeners),
    ):
        if endpoints is not None:
            renamed = (
                e._replace(name="SASL_SSL") if e.name == "PLAINTEXT" else e for e in endpoints
            )
            result[name] = ",".join(map(str, renamed))
    brokers = ["SASL_SSL" if e.name == "PLAINTEXT" else e.name for e in config.broker_listeners]
    controllers = config.controller_listener_names
    protocols = dict.fromkeys(brokers or ["SASL_SSL"], "SASL_SSL") | dict.fromkeys(
        controllers, "SSL"
    )
    inter_broker = config.inter_broker_listener_name
    users = " ".join(f"user_{user}={quote(password)}" for user, password in passwords.items())
    result.pop("security.inter.broker.protocol", None)
    for name in brokers:
        result[f"listener.name.{name.lower()}.plain.sasl.jaas.config"] = (
            f"{_login(_NODE, passwords)} {users};"
        )
    for name in controllers:
        result[f"listener.name.{name.lower()}.ssl.client.auth"] = "required"
    supers = [*super_users(config), "User:admin", f"User:{_NODE}", f"User:CN={_NODE}"]
    result |= {
        "listener.security.protocol.map": ",".join(f"{n}:{p}" for n, p in protocols.items()),
        "inter.broker.listener.name": inter_broker
        if inter_broker in brokers
        else next(iter(protocols)),
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(folder / "node.pem"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(folder / "ca.pem"),
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "barnabas.reserved.users": f"admin;{_NODE};CN={_NODE}",
        "super.users": ";".join(dict.fromkeys(supers)),
    }
    _warn_of_replaced(properties, result, folder)
    return result


def closed_files(config: BrokerConfig) -> AbstractContextManager[None]:
    """Close a secured node's files, old and new, to other accounts, which could read past the ACLs.

    Directories that exist stay open themselves, because clients read `ca.pem` from there.
    """
    if all(each.protocol == "PLAINTEXT" for each in config.broker_listeners or config.listeners):
        return nullcontext()
    folders = map(Path, {*config.log_dirs, config.metadata_log_dir})
    return closed_to_others(p for each in folders for p in each.glob("*") if p.name != "ca.pem")


def _check_unsecured(config: BrokerConfig, folder: Path) -> None:
    """Raise `Failure` if the first use of `--secure` would replace the user's own security setup."""
    own = next((each for each in config.listeners if each.protocol != "PLAINTEXT"), None)
    if own is not None and not is_secured(folder):
        raise Failure(
            f"Listener {own.name} has {own.protocol} already, which --secure would replace.",
            Exit.USAGE,
            "Leave out --secure, or the security settings.",
        )


def _warn_of_replaced(given: Mapping[str, str], used: Mapping[str, str], folder: Path) -> None:
    replaced = [
        name
        for name, value in given.items()
        if re.search(r"(^|\.)(ssl|sasl)\.", name)
        and value != used[name]
        and f"user_{_NODE}=" not in value  # not a value that an earlier `cluster up` wrote
    ]
    if replaced:
        log.warning(
            "%s turns on --secure, which replaces %s", folder / SERVER_FILE, ", ".join(replaced)
        )


def write_admin_file(folder: Path, bootstrap: str) -> Path:
    """Write the admin user's client settings, and return the file's path.

    The file works with `--command-config` and with Kafka's Java tools.
    """
    from barnabas.properties import dump

    settings = {
        "bootstrap.servers": bootstrap,
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": f"{_login('admin', _passwords(folder))};",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(folder / "ca.pem"),
    }
    write_private(folder / ADMIN_FILE, dump(settings))
    return folder / ADMIN_FILE


def add_registry(admin_file: Path, url: str) -> None:
    """Add the URL and the TLS and login settings of the nodes' schema registry to the admin's file."""
    from barnabas.properties import dump

    settings = load_properties(str(admin_file)) | {
        "schema.registry.url": url,
        "basic.auth.credentials.source": "SASL_INHERIT",
        "schema.registry.ssl.truststore.type": "PEM",
        "schema.registry.ssl.truststore.location": str(admin_file.with_name("ca.pem")),
    }
    write_private(admin_file, dump(settings))


def new_authority() -> Identity:
    """Create a CA with a name of its own, so that one trust store can hold those of two clusters."""
    from barnabas.host.credentials.certificates import make_authority

    return make_authority(f"Barnabas CA {new_password()[:8]}")


def new_password() -> str:
    """A random password that needs no quoting in any file."""
    from barnabas.host.random_ import HostRandom

    return HostRandom().bytes(18).hex()


def _login(user: str, passwords: Mapping[str, str]) -> str:
    return f'{_MODULE} username="{user}" password={quote(passwords[user])}'


def _passwords(folder: Path) -> dict[str, str]:
    """Read the passwords of the admin and the node. The first call creates them, and the CA."""
    users = ("admin", _NODE)
    if not is_secured(folder):
        folder.mkdir(parents=True, exist_ok=True)
        authority = new_authority()
        write_private(folder / "ca.key", authority.key)
        write_private(folder / "ca.pem", authority.certificate, 0o644)
        lines = [f"{user}.password={new_password()}\n" for user in users]
        write_private(folder / SERVER_FILE, "".join(lines))
    stored = load_properties(str(folder / SERVER_FILE))
    for user in users:
        if not stored.get(f"{user}.password"):
            raise Failure(f"{folder / SERVER_FILE} needs {user}.password.", Exit.CANNOT_START)
    return {user: stored[f"{user}.password"] for user in users}


def _renew_certificate(folder: Path, config: BrokerConfig) -> None:
    from barnabas.host.credentials.certificates import Identity, issue
    from barnabas.host.net.network import machine_name

    named = [e.host for e in (*config.listeners, *(config.advertised_listeners or ())) if e.host]
    hosts = dict.fromkeys(["localhost", "127.0.0.1", "::1", machine_name(), *named])
    authority = Identity((folder / "ca.pem").read_text(), (folder / "ca.key").read_text())
    node = issue(authority, _NODE, list(hosts))
    write_private(folder / "node.pem", node.key + node.certificate)
