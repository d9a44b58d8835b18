"""Runs the schema registry, the console and the gateway beside a node or a local cluster.

They are child processes, so that they take no time on the node's event loop. If one fails, its
reason is relayed and the nodes keep running.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from barnabas.host.system.preflight import cannot_listen
from barnabas.launch.secure import add_registry

if TYPE_CHECKING:
    from barnabas.operations.apply.spec import Spec
    from barnabas.server.config.broker import BrokerConfig

CONSOLE_LOGIN: Final = "BARNABAS_CONSOLE_LOGIN"
GATEWAY_LOGIN: Final = "BARNABAS_GATEWAY_LOGIN"
REGISTRY_LOGINS: Final = ("BARNABAS_REGISTRY_LOGIN", "BARNABAS_REGISTRY_READ_LOGIN")
_WEBHOOKS: Final = "BARNABAS_GATEWAY_WEBHOOKS"
_WAIT_S: Final = 600
LOGIN, READ_LOGIN = REGISTRY_LOGINS


class Companions(NamedTuple):
    """The ports of the three servers. None leaves one out, and 0 takes any free port."""

    registry_port: int | None
    console_port: int | None
    relay: Callable[[str], None]
    """Called with each line that they print, and with warnings about them."""
    exposed: bool = False
    """True in a container. Each then listens on every address, provided that it has a login."""
    gateway_port: int | None = None
    applied: Spec | None = None
    """The file of --apply, whose webhooks the gateway receives."""

    @asynccontextmanager
    async def running(
        self, bootstrap: str, client_config: Path | None, node: BrokerConfig
    ) -> AsyncIterator[None]:
        """Run them during the block. `client_config` is the admin's file of a secured cluster."""
        async with (
            _with_registry(self, bootstrap, client_config, node) as url,
            _with_front_end("console", self, bootstrap, client_config, url),
            _with_front_end("gateway", self, bootstrap, client_config, url),
        ):
            yield


@asynccontextmanager
async def running_child(
    arguments: list[str], variables: dict[str, str], relay: Callable[[str], None]
) -> AsyncIterator[None]:
    from barnabas.host.subprocesses.children import start_child

    process = await start_child(arguments, variables)

    async def read(stream: asyncio.StreamReader | None) -> None:
        assert stream is not None
        async for line in stream:
            relay(line.decode(errors="replace").rstrip())

    readers = asyncio.gather(read(process.stdout), read(process.stderr))
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            process.terminate()
        await readers
        await process.wait()


def _no_login_warning(server: str, variable: str) -> str:
    """The warning that a server has no login, and so cannot be reached from outside the container."""
    return (
        f"warning: the {server} has no login, so it listens only inside the container. Set "
        f"{variable}=USER:PASSWORD to open it."
    )


@asynccontextmanager
async def _with_front_end(
    name: str,
    wanted: Companions,
    bootstrap: str,
    client_config: Path | None,
    registry_url: str | None,
) -> AsyncIterator[None]:
    """Run the console or the gateway, whose commands have the same options."""
    is_console = name == "console"
    port, own_login = (
        (wanted.console_port, CONSOLE_LOGIN) if is_console else (wanted.gateway_port, GATEWAY_LOGIN)
    )
    if port is None:
        yield
        return
    arguments, variables = [name, "-b", bootstrap, "--port", str(port)], {}
    logins = (*REGISTRY_LOGINS, CONSOLE_LOGIN) if wanted.exposed else REGISTRY_LOGINS
    for_registry = next(filter(None, map(os.environ.get, logins)), None)
    if registry_url is not None and for_registry and client_config is None:
        user = ":".join(quote(each, safe="") for each in for_registry.split(":", 1))
        variables["BARNABAS_SCHEMA_REGISTRY"] = registry_url.replace("://", f"://{user}@")
    elif registry_url is not None:
        arguments += ["--schema-registry", registry_url]
    if wanted.exposed and client_config is not None:
        arguments += ["--host=0.0.0.0", f"--tls={client_config.with_name('node.pem')}"]
    elif wanted.exposed and os.environ.get(own_login):
        arguments.append("--host=0.0.0.0")
    elif wanted.exposed:
        wanted.relay(_no_login_warning(name, own_login))
    if client_config is not None:
        arguments += ["--command-config", str(client_config), "--cluster-logins"]
        variables[own_login] = ""
        wanted.relay(f"Log in to the {name} as any user, or as in {client_config}.")
    if not is_console:
        arguments += _webhook_options(wanted, is_secured=client_config is not None)
    async with running_child(arguments, variables, wanted.relay):
        yield


def _webhook_options(wanted: Companions, *, is_secured: bool) -> list[str]:
    """Give the gateway the file of --apply, if that has webhooks and the user has named no other."""
    spec = wanted.applied
    if spec is None or "webhooks" not in spec.left_out or os.environ.get(_WEBHOOKS):
        return []
    if is_secured and "name" in spec.sections:
        wanted.relay(f"The webhooks need logins. Deploy them with `barnabas apply {spec.path}`.")
        return []
    if not os.path.isfile(spec.path):
        wanted.relay(f"warning: the gateway can't read webhooks from a pipe. Set {_WEBHOOKS}.")
        return []
    return [f"--webhooks={spec.path}"]


@asynccontextmanager
async def _with_registry(
    wanted: Companions, bootstrap: str, client_config: Path | None, node: BrokerConfig
) -> AsyncIterator[str | None]:
    """Yield the registry's URL, or None if it is not started.

    With `client_config`, the registry uses the node's certificate, host and users.
    """
    if (port := wanted.registry_port) is None:
        yield None
        return
    from barnabas.host.subprocesses.children import free_ports
    from barnabas.wire.addresses import format_address

    port, host = port or free_ports(1)[0], "localhost"
    arguments = ["registry", "start", "-b", bootstrap, f"--port={port}", f"--wait={_WAIT_S}"]
    variables: dict[str, str] = {}
    if factor := node.static.get("offsets.topic.replication.factor"):
        # Give the factor explicitly, because the other nodes may not be up yet.
        arguments.append(f"--replication-factor={factor}")
    if client_config is not None:
        host = (node.broker_listeners or node.listeners)[0].host or "0.0.0.0"
        arguments += [f"--command-config={client_config}", "--cluster-logins", f"--host={host}"]
        arguments.append(f"--tls={client_config.with_name('node.pem')}")
    elif wanted.exposed and any(map(os.environ.get, (LOGIN, READ_LOGIN, CONSOLE_LOGIN))):
        host = "0.0.0.0"
        arguments.append(f"--host={host}")
        if not os.environ.get(READ_LOGIN):
            variables[LOGIN] = os.environ.get(CONSOLE_LOGIN, "")
    elif wanted.exposed:
        wanted.relay(_no_login_warning("registry", LOGIN))
    # Check the port first. If it is taken, the URL could lead the console to another registry.
    if reason := cannot_listen(host, port):
        text = (
            f"The registry can't listen on {host}:{port}: {reason}. Choose another --registry-port."
        )
        wanted.relay(f"error: {text}")
        yield None
        return
    near = "localhost" if host in ("0.0.0.0", "::") else host
    url = f"http{'' if client_config is None else 's'}://{format_address(near, port)}"
    async with running_child(arguments, variables, wanted.relay):
        if client_config is not None:
            add_registry(client_config, url)
        yield url
