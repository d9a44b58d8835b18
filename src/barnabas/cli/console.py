"""`barnabas console`."""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from urllib.parse import urlsplit

import click

from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import (
    BOOTSTRAP_SERVERS,
    GivenSettings,
    bootstrap_option,
    examples,
    given_settings,
    non_empty,
    parse_pairs,
)
from barnabas.cli.common.output import note
from barnabas.cli.common.registry_option import registry_option
from barnabas.cli.common.web_options import check_tls, web_options
from barnabas.cli.node.companion_options import CONSOLE
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.host import run
from barnabas.host.net.announcements import STREAMS_FOLDER
from barnabas.host.random_ import HostRandom
from barnabas.launch import logs
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.security.registry_settings import LOGIN_NAMES
from barnabas.web.errors import CannotStart
from barnabas.wire.addresses import is_loopback

_Settings = Mapping[str, object]
_OWN_SETTINGS = ("connect", "streams", "schema.registry", "read.only")


def url(text: str) -> str:
    """A click type for options that take a URL or HOST:PORT."""
    text = text if "://" in text else f"http://{text}"
    parts = urlsplit(text)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0:
        raise click.BadParameter("use http://HOST:PORT.")
    return text


@click.command(
    "console",
    epilog=examples(
        "barnabas console -b localhost:9092",
        "barnabas console --connect localhost:8083 --streams localhost:7070",
        "barnabas console --name dev --cluster staging=kafka1:9092 --cluster prod=prod.properties",
        "BARNABAS_CONSOLE_LOGIN=ada:secret barnabas console --host 0.0.0.0 --tls site.pem",
        "barnabas console --command-config client.properties --cluster-logins --tls site.pem",
    ),
)
@web_options(
    CONSOLE.default_port,
    "BARNABAS_CONSOLE_LOGIN",
    "BARNABAS_CONSOLE_METRICS_LOGIN",
    login="Require this login.",
)
@click.option(
    "--name", type=non_empty, default="default", help="The name shown for the cluster at -b."
)
@click.option(
    "--cluster",
    "clusters",
    multiple=True,
    metavar="NAME=HOST:PORT|FILE",
    help="Show another cluster: its address, or a .properties file with its client settings and "
    "console.connect, console.streams, console.schema.registry, console.read.only. Repeatable.",
)
@click.option("--read-only", is_flag=True, help="Refuse every change.")
@click.option(
    "--connect",
    type=url,
    metavar="URL",
    envvar="BARNABAS_CONSOLE_CONNECT",
    show_envvar=True,
    help="The REST API of a Connect worker. Prefer the variable if the URL has a password.",
)
@click.option(
    "--streams",
    type=url,
    multiple=True,
    metavar="URL",
    help="The http.listener of a Streams instance. Repeatable.",
)
@click.option(
    "--ca-file",
    type=click.Path(exists=True, dir_okay=False),
    help="Also trust the CAs of this PEM file for HTTPS to the registry, Connect and Streams.",
)
@registry_option
@click.option(
    "--sql-timeout",
    type=click.FloatRange(1, 3600),
    default=30,
    show_default=True,
    metavar="SECONDS",
    help="Stop a query after this time.",
)
@click.option(
    "--sql-memory",
    type=click.IntRange(256),
    default=1024,
    show_default=True,
    metavar="MB",
    help="Stop a query whose process grows beyond this.",
)
@bootstrap_option
def command(
    host: str,
    port: int,
    login: str | None,
    metrics_login: str | None,
    cluster_logins: bool,
    tls: str | None,
    tls_key: str | None,
    name: str,
    clusters: tuple[str, ...],
    read_only: bool,
    connect: str | None,
    streams: tuple[str, ...],
    ca_file: str | None,
    schema_registry: str | None,
    sql_timeout: float,
    sql_memory: int,
    bootstrap: str,
) -> None:
    """Serve a web page to watch and manage a cluster, Barnabas or Apache Kafka.

    It shows brokers and partitions, topics and their records, groups, dead letters, schemas,
    connectors, Streams applications, ACLs, users, and SQL dashboards. Ctrl-C stops it.
    """
    CONSOLE.require_extra()
    from barnabas.console.server import serve

    _check_login(login, cluster_logins, is_exposed=tls is None and not is_loopback(host))
    _check_login(metrics_login, cluster_logins=False, is_exposed=False)
    check_tls(tls, tls_key)
    logs.set_up("human", "warning")
    config = ConsoleConfig(
        *_clients(bootstrap, cluster_logins),
        cluster_logins=cluster_logins,
        name=name,
        tls_key_file=tls_key,
        ca_file=ca_file,
        host=host,
        port=port,
        login=login,
        metrics_login=metrics_login,
        tls_file=tls,
        read_only=read_only,
        connect_url=connect,
        streams_urls=streams,
        streams_folder=os.environ.get(STREAMS_FOLDER),
        schema_registry=schema_registry,
        sql_timeout_s=sql_timeout,
        sql_memory_mb=sql_memory,
    )
    others = parse_pairs(clusters, "--cluster")
    if name in others or len(others) < len(clusters):
        raise Failure("Two clusters have the same name.", Exit.USAGE)
    config = replace(config, others=[_other(config, *each) for each in others.items()])
    advice, is_open = "", is_loopback(host) and not (login or cluster_logins)
    if is_open and any(map(_has_credentials, (config, *config.others))):
        # Without a login, every account of this machine could act with those credentials.
        config = replace(config, login=f"console:{(password := HostRandom().bytes(16).hex())}")
        advice = f"\nLog in as console, with the password {password}"
        advice += "\nTo choose a login, set BARNABAS_CONSOLE_LOGIN=USER:PASSWORD."
    try:
        run(lambda stop: serve(config, stop, lambda at: click.echo(f"Console: {at}{advice}")))
    except (CannotStart, ConsoleError) as error:
        raise Failure(str(error), Exit.CANNOT_START) from None
    except ValueError as error:
        raise Failure(str(error), Exit.USAGE) from None


def _check_login(login: str | None, cluster_logins: bool, *, is_exposed: bool) -> None:
    if login is not None and cluster_logins:
        text = "Use either --cluster-logins, or --login (BARNABAS_CONSOLE_LOGIN)."
        raise Failure(text, Exit.USAGE)
    if login is not None and not all(login.partition(":")):
        raise Failure("The login must be USER:PASSWORD.", Exit.USAGE)
    if (login or cluster_logins) and is_exposed:
        note("warning: without --tls, the password and the records cross the network unencrypted")


def _clients(bootstrap: str, cluster_logins: bool) -> tuple[_Settings, _Settings, _Settings]:
    defaults, given = {"client.id": "barnabas-console"}, given_settings()
    has_sasl = (given.get("security.protocol") or "").upper().startswith("SASL")
    if cluster_logins and has_sasl and not given.get("sasl.jaas.config"):
        # The console needs no login of its own, but SASL settings are valid only with one.
        defaults |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "-", "sasl.password": "-"}
    return (
        client_settings(bootstrap, "admin", defaults),
        client_settings(bootstrap, "consumer", defaults),
        client_settings(bootstrap, "producer", defaults),
    )


def _has_credentials(config: ConsoleConfig) -> bool:
    urls = (config.connect_url, config.schema_registry, *config.streams_urls)
    return any("@" in (each or "") for each in urls) or any(
        name.startswith(("sasl.", "ssl.key")) or name in LOGIN_NAMES for name in config.admin
    )


def _other(first: ConsoleConfig, name: str, place: str) -> ConsoleConfig:
    """Build the config of a cluster given with --cluster. `place` is its address or its file.

    It inherits none of the first cluster's client settings, because they may hold a password.
    """
    given = {BOOTSTRAP_SERVERS: place}
    if place.endswith(".properties") or os.path.exists(place):
        given = {key: value.strip() for key, value in load_properties(place, Exit.USAGE).items()}
    own = {key: given.pop(f"console.{key}", "") for key in _OWN_SETTINGS}
    unknown = [key for key in given if key.startswith("console.")]
    if unknown or own["read.only"].lower() not in ("", "true", "false"):
        problem = f"{unknown[0]} is unknown" if unknown else "console.read.only is true or false"
        hint = f"The console's settings are console.{', console.'.join(_OWN_SETTINGS)}."
        raise Failure(f"{place}: {problem}.", Exit.USAGE, hint)
    if not name or not given.get(BOOTSTRAP_SERVERS):
        raise Failure(f"--cluster {name}={place} needs a name and {BOOTSTRAP_SERVERS}.", Exit.USAGE)
    with _settings_of(GivenSettings(file=given)):
        admin, consumer, producer = _clients(given[BOOTSTRAP_SERVERS], first.cluster_logins)
    return replace(
        first,
        name=name,
        admin=admin,
        consumer=consumer,
        producer=producer,
        read_only=first.read_only or own["read.only"].lower() == "true",
        connect_url=url(own["connect"]) if own["connect"] else None,
        streams_urls=[url(each.strip()) for each in own["streams"].split(",") if each.strip()],
        streams_folder=None,
        schema_registry=own["schema.registry"] or None,
    )


@contextmanager
def _settings_of(given: GivenSettings) -> Iterator[None]:
    """Within the block, use `given` instead of the settings from -X and --command-config."""
    meta, before = click.get_current_context().meta, given_settings()
    meta["barnabas.settings"] = given
    try:
        yield
    finally:
        meta["barnabas.settings"] = before
