"""Gives each login its own `Api`, whose clients have only that login.

So the cluster's ACLs decide what a person sees, and no sample, cache or SQL worker ever serves two
users. Without cluster logins, everyone shares one `Api` with the console's own credentials.

A session begins with a login's first request. It ends when its password is refused, or when the pool
of logins closes it.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Final
from urllib.parse import quote

from barnabas.console.api import Api, Shared
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.services import with_registry_settings
from barnabas.host import HostPorts
from barnabas.security.basic_auth import basic_user
from barnabas.web.errors import AccessError, CannotStart
from barnabas.web.logins import Login, PasswordCheck, cluster_login
from barnabas.web.pool import LoginPool

MAX_SESSIONS: Final = 32
_LOGIN_TIMEOUT_MS: Final = 8_000


class _Session:
    def __init__(self, api: Api) -> None:
        self.api, self._sampling = api, asyncio.create_task(api.monitor.run())

    async def close(self) -> None:
        self._sampling.cancel()
        await asyncio.gather(self._sampling, return_exceptions=True)


def _acting_as(config: ConsoleConfig, login: Login) -> ConsoleConfig:
    consumer = login.applied_to_consumer(config.consumer)
    admin, producer = login.applied_to(config.admin), login.applied_to(config.producer)
    return replace(config, user=login.user, admin=admin, consumer=consumer, producer=producer)


class Sessions:
    """The sessions on one cluster. There are at most `MAX_SESSIONS`."""

    def __init__(self, config: ConsoleConfig, clusters: Sequence[str], ports: HostPorts) -> None:
        """Raises `ConsoleError` or `ValueError` if the settings cannot be used."""
        self._config, self._clusters, self._ports = with_registry_settings(config), clusters, ports
        self._shared = Shared(config)
        self._common = Api(self._config, clusters, ports, self._shared)
        self._pool = LoginPool("console", MAX_SESSIONS, self._begin)
        settings = {**config.admin, "default.api.timeout.ms": _LOGIN_TIMEOUT_MS}
        try:
            self._passwords = (
                PasswordCheck(settings, cluster_login) if config.cluster_logins else None
            )
        except CannotStart as error:
            raise ConsoleError(f"Cluster {config.name}: {error}") from None

    async def run(self) -> None:
        """Do the background work of all sessions, and end the idle ones, until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._shared.sql.run())
                if self._passwords is None:
                    await self._common.monitor.run()
                await self._pool.run()
        finally:
            await self._pool.close()

    def knows(self, authorization: str) -> bool:
        """Whether the cluster has accepted this Authorization header recently."""
        return self._passwords is not None and bool(self._passwords.remembered(authorization))

    async def log_in(self, authorization: str) -> Login:
        """Check an Authorization header with the cluster. Raises `AccessError`."""
        assert self._passwords is not None
        try:
            login = await self._passwords.check(authorization)
        except AccessError as error:
            raise AccessError(503, f"{str(error).rstrip('.')}.") from None
        if login is not None:
            return login
        for each in self._pool.open:
            if basic_user(authorization, {each.user: each.password}):
                self._pool.end(each)
        realm = f'Basic realm="Barnabas {quote(self._config.name)}", charset="UTF-8"'
        raise AccessError(401, "Log in with your user name and password for the cluster.", realm)

    @asynccontextmanager
    async def api(self, authorization: str) -> AsyncIterator[Api]:
        """Yield the `Api` for a request with this Authorization header. Raises `AccessError`."""
        if self._passwords is None:
            yield self._common
            return
        with self._pool.lent(await self.log_in(authorization)) as session:
            yield session.api

    def _begin(self, login: Login) -> _Session:
        config = _acting_as(self._config, login)
        return _Session(Api(config, self._clusters, self._ports, self._shared))
