"""`barnabas gateway`."""

import asyncio
import os
import re

import click

from barnabas.cli.common.options import bootstrap_option, examples, non_empty
from barnabas.cli.common.output import note
from barnabas.cli.common.registry_option import registry_option
from barnabas.cli.common.web_options import check_tls, passwords_of, web_options
from barnabas.cli.node.companion_options import GATEWAY
from barnabas.host import run
from barnabas.launch import logs
from barnabas.operations.exits import Exit, Failure
from barnabas.web.errors import CannotStart
from barnabas.wire.addresses import is_loopback

_ORIGIN = re.compile(r"([a-z][\w+.-]*)://([\w.-]+|\[[\w:]+\])(:\d+)?/?", re.ASCII)


def _origins(
    _context: click.Context, _option: click.Parameter, given: tuple[str, ...]
) -> list[str]:
    """Write each origin as a browser does."""
    origins = []
    for each in re.findall(r"[^,\s]+", ",".join(given).lower()):
        if (found := _ORIGIN.fullmatch(each)) is None:
            raise click.BadParameter(
                f"{each!r} is no origin. List each, as https://app.example.com."
            )
        is_default = (found[1], found[3]) in (("http", ":80"), ("https", ":443"))
        origins.append(f"{found[1]}://{found[2]}{'' if is_default else found[3] or ''}")
    return origins


@click.command(
    "gateway",
    epilog=examples(
        "barnabas gateway -b localhost:9092",
        "barnabas gateway --webhooks barnabas.yaml",
        "barnabas gateway --allow-origin http://localhost:3000 --logs-topic app-logs",
        "barnabas gateway --host 0.0.0.0 --command-config c.properties --cluster-logins --tls site.pem",
    ),
)
@web_options(
    GATEWAY.default_port,
    "BARNABAS_GATEWAY_LOGIN",
    "BARNABAS_GATEWAY_METRICS_LOGIN",
    login="Require this login, for a cluster without users.",
)
@click.option(
    "--logs-topic",
    type=non_empty,
    default="logs",
    envvar="BARNABAS_GATEWAY_LOGS_TOPIC",
    show_default=True,
    show_envvar=True,
    help="The topic for OpenTelemetry's logs.",
)
@click.option(
    "--allow-origin",
    "origins",
    multiple=True,
    metavar="ORIGIN",
    envvar="BARNABAS_GATEWAY_ORIGINS",
    show_envvar=True,
    callback=_origins,
    help="Let the web pages of this origin write and read. Repeat it for several.",
)
@click.option(
    "--local-readers",
    is_flag=True,
    help="Let web pages on localhost, at any port, read but not write. `barnabas dev` does this.",
)
@click.option(
    "--webhooks",
    type=click.Path(exists=True, dir_okay=False),
    envvar="BARNABAS_GATEWAY_WEBHOOKS",
    show_envvar=True,
    help="Receive the signed webhooks that this file's section `webhooks` lists, at /webhooks/NAME.",
)
@registry_option
@bootstrap_option
def command(
    host: str,
    port: int,
    logs_topic: str,
    origins: list[str],
    local_readers: bool,
    webhooks: str | None,
    cluster_logins: bool,
    login: str | None,
    metrics_login: str | None,
    tls: str | None,
    tls_key: str | None,
    schema_registry: str | None,
    bootstrap: str,
) -> None:
    """Take records by HTTP and logs by OpenTelemetry, and stream topics to browsers.

    \b
    curl -d '{"a": 1}' localhost:8082/topics/orders/raw
    curl localhost:8082/topics/orders/events?from=beginning

    It also produces as version 2 of Confluent's REST Proxy does, and serves Barnabas or Apache
    Kafka. To run one together with a node, use `barnabas start --gateway`. Ctrl-C stops it.
    """
    GATEWAY.require_extra()
    from barnabas.cli.common.client_settings import client_settings
    from barnabas.gateway.config import GatewayConfig
    from barnabas.gateway.producing import DEFAULTS
    from barnabas.gateway.server import serving
    from barnabas.operations.apply.application import read_application

    check_tls(tls, tls_key)
    if cluster_logins and login:
        raise Failure("Use either --cluster-logins or --login.", Exit.USAGE)
    logs.set_up("human", "warning")
    defaults = {"client.id": "barnabas-gateway"}
    producer = client_settings(bootstrap, "producer", {**defaults, **DEFAULTS})
    has_users = "SASL" in str(producer.get("security.protocol")).upper()
    file = read_application(webhooks, sections=["webhooks"], logins=has_users) if webhooks else None
    hooks = file.webhooks if file else []
    if webhooks and not hooks:
        raise Failure(f"{webhooks} lists nothing under `webhooks`.", Exit.USAGE)
    config = GatewayConfig(
        client_settings(bootstrap, "admin", defaults),
        client_settings(bootstrap, "consumer", defaults),
        producer,
        *(host, port, schema_registry, logs_topic, origins, cluster_logins),
        passwords_of(login),
        passwords_of(metrics_login),
        tls,
        tls_key,
        hooks,
        local_readers,
        webhooks if webhooks and os.path.isfile(webhooks) else None,
    )

    async def serve(stop: asyncio.Event) -> None:
        async with serving(config) as url:
            if tls is None and not is_loopback(host):
                note("warning: without --tls, passwords cross the network unencrypted")
            click.echo(f"Gateway: {url}")
            for each in hooks:
                click.echo(f"Webhook: {url}/webhooks/{each.name} writes to {each.topic}")
            await stop.wait()

    try:
        run(serve)
    except CannotStart as error:
        raise Failure(str(error), Exit.CANNOT_START) from None
