"""`barnabas registry`."""

import asyncio
from collections.abc import Coroutine, Mapping
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING

import click

from barnabas.cli.common.options import bootstrap_option, examples, non_empty
from barnabas.cli.common.output import note
from barnabas.cli.common.web_options import check_tls, login_option, passwords_of, web_options
from barnabas.cli.node.companion_options import REGISTRY
from barnabas.host import run
from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.launch import logs
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.registry.compatibility import LEVELS
from barnabas.registry.logins import FixedLogins, Logins, NoLogins
from barnabas.registry.records import TOPIC
from barnabas.web.errors import CannotStart
from barnabas.wire.addresses import is_loopback

if TYPE_CHECKING:
    from barnabas.registry.topic_store import TopicConfig, TopicStore
    from barnabas.web.server import Tls


@click.group("registry", epilog=examples("barnabas registry start -b localhost:9092"))
def command() -> None:
    """Run a schema registry.

    To run one together with a node, use `barnabas start --registry`.
    """


@command.command(
    "start",
    epilog=examples(
        "barnabas registry start -b localhost:9092 --port 8081",
        "BARNABAS_REGISTRY_LOGIN=ada:secret barnabas registry start --host 0.0.0.0 --tls site.pem",
        "barnabas registry start --command-config admin.properties --cluster-logins --tls site.pem",
    ),
)
@web_options(
    REGISTRY.default_port,
    "BARNABAS_REGISTRY_LOGIN",
    "BARNABAS_REGISTRY_METRICS_LOGIN",
    login="Require a login, and let this one change schemas.",
    cluster_logins="Require a login of one of the cluster's users. Changes need Write on the topic.",
    beyond_loopback="a login, or --no-login",
)
@login_option(
    "--read-login", "BARNABAS_REGISTRY_READ_LOGIN", "Require a login, and let this one only read."
)
@click.option(
    "--topic",
    type=non_empty,
    default=TOPIC,
    show_default=True,
    help="The topic that stores the schemas.",
)
@click.option(
    "--replication-factor",
    type=click.IntRange(1, 32_767),
    help="The topic's replication factor, if it has to be created. Default: the number of "
    "brokers, up to three.",
)
@click.option(
    "--compatibility",
    type=click.Choice(LEVELS, case_sensitive=False),
    default="BACKWARD",
    metavar="LEVEL",
    show_default=True,
    help="The compatibility level to use where none is configured. Give all instances the same "
    "one.",
)
@click.option(
    "--no-login", is_flag=True, help="Let anyone who reaches --host read and change schemas."
)
@click.option(
    "--wait",
    type=click.IntRange(0),
    default=0,
    metavar="SECONDS",
    help="Keep trying for this long while the cluster is not up.",
)
@bootstrap_option
def start(
    host: str,
    port: int,
    topic: str,
    replication_factor: int | None,
    compatibility: str,
    login: str | None,
    read_login: str | None,
    metrics_login: str | None,
    cluster_logins: bool,
    no_login: bool,
    tls: str | None,
    tls_key: str | None,
    wait: int,
    bootstrap: str,
) -> None:
    """Serve Confluent's schema registry API from a topic of Barnabas or Apache Kafka.

    The registry supports Avro, Protobuf and JSON Schema. Any number of instances can share the
    topic, and each accepts writes. Ctrl-C stops it.
    """
    REGISTRY.require_extra()
    from barnabas.cli.common.client_settings import client_settings
    from barnabas.registry.cluster_logins import ClusterLogins
    from barnabas.registry.topic_store import TopicConfig
    from barnabas.web.server import Tls

    check_tls(tls, tls_key)
    if cluster_logins and (login or read_login):
        raise Failure("Use either --cluster-logins, or --login and --read-login.", Exit.USAGE)
    if no_login and (cluster_logins or login is not None or read_login is not None):
        raise Failure("Use either --no-login or a login.", Exit.USAGE)
    logs.set_up("human", "warning")
    defaults = {"client.id": "barnabas-registry"}
    config = TopicConfig(
        client_settings(bootstrap, "admin", defaults),
        client_settings(bootstrap, "consumer", defaults),
        client_settings(bootstrap, "producer", defaults),
        topic,
        replication_factor,
        compatibility,
    )
    logins: Logins | None = NoLogins() if no_login else None
    try:
        if cluster_logins:
            logins = ClusterLogins(config.admin, topic)
        elif login is not None or read_login is not None:
            logins = FixedLogins(passwords_of(login), passwords_of(read_login))
        scrapers = passwords_of(metrics_login)
        if logins is not None and tls is None and not (no_login or is_loopback(host)):
            note("warning: without --tls, passwords cross the network unencrypted")
        files = None if tls is None else Tls(tls, tls_key)
        run(lambda stop: _until(stop, _serve(config, (host, port), logins, scrapers, files, wait)))
    except CannotStart as error:
        raise Failure(str(error), Exit.CANNOT_START) from None


async def _until(stop: asyncio.Event, work: Coroutine[object, object, None]) -> None:
    """Run `work` until it ends or `stop` is set."""
    working, stopped = asyncio.create_task(work), asyncio.create_task(stop.wait())
    await asyncio.wait({working, stopped}, return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    working.cancel()
    with suppress(asyncio.CancelledError):
        await working


async def _serve(
    config: TopicConfig,
    address: tuple[str, int],
    logins: Logins | None,
    scrapers: Mapping[str, str],
    tls: Tls | None,
    wait_s: int,
) -> None:
    """Serve until cancelled."""
    from barnabas.registry.server import bind, serving
    from barnabas.web.server import url_of

    async with AsyncExitStack() as stack:
        listener = stack.enter_context(bind(*address, has_logins=logins is not None))
        store = await _open(stack, config, monotonic_ms() + 1000 * wait_s)
        await stack.enter_async_context(serving(store, listener, logins, tls, scrapers))
        url = url_of(address[0], listener.getsockname()[1], secure=tls is not None)
        click.echo(f"Schema registry: {url}")
        await asyncio.Event().wait()


async def _open(stack: AsyncExitStack, config: TopicConfig, deadline_ms: int) -> TopicStore:
    from barnabas.client.compacted_topic import UnusableTopic
    from barnabas.registry.topic_store import CLIENT_ERRORS, open_store

    note_at_ms = monotonic_ms() + 10_000
    while True:
        try:
            return await stack.enter_async_context(open_store(config))
        except (UnusableTopic, *CLIENT_ERRORS) as error:
            # An `UnusableTopic` with a `__cause__` means that the topic could not be created, for
            # example because brokers are not up yet. Only that case is retried.
            if isinstance(error, UnusableTopic):
                if error.__cause__ is None or monotonic_ms() >= deadline_ms:
                    raise CannotStart(f"The registry can't start: {sentence(error)}") from None
            elif monotonic_ms() >= deadline_ms:
                raise
            if monotonic_ms() >= note_at_ms:
                note(f"The schema registry is waiting for the cluster: {sentence(error)}")
                note_at_ms = monotonic_ms() + 60_000
        await HostClock(asyncio.get_running_loop()).sleep(250)
