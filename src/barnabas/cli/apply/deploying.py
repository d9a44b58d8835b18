"""Turns the options of `barnabas apply` into the deployment of an application."""

from collections.abc import Sequence
from pathlib import Path

from barnabas.cli.common.client_settings import client_settings
from barnabas.cli.common.options import given_settings
from barnabas.cli.connect.rest import DEFAULT_URL, Rest, rest_beside
from barnabas.gateway.errors import Refusal
from barnabas.gateway.kept_headers import kept_headers
from barnabas.operations.addresses import DEFAULT_BOOTSTRAP
from barnabas.operations.apply.application import Application
from barnabas.operations.apply.deployment import Deployment, Target
from barnabas.operations.apply.login_files import FOLDER
from barnabas.operations.exits import Exit, Failure


def deployment_of(
    application: Application,
    bootstrap: str,
    *,
    prune: bool,
    logins: str | None,
    renewed: Sequence[str],
    retire: bool,
    take: Sequence[str],
    connect_url: str | None,
    connect_user: str | None,
) -> Deployment:
    """Check the webhooks, and find the Connect worker. Raises `Failure`."""
    for each in application.webhooks:
        try:
            kept_headers((), f"{each.keep_headers},{each.key_header or ''},content-encoding")
        except Refusal as error:
            raise Failure(f"The webhook {each.name}: {error}", Exit.USAGE) from None
    admin, prefix = client_settings(bootstrap, "admin"), "--connect-"
    rest = None if connect_url else rest_beside(given_settings().path, connect_user, None, prefix)
    is_named = bool(rest or connect_url)
    if not rest and (connect_url or application.connectors or bootstrap == DEFAULT_BOOTSTRAP):
        rest = Rest(connect_url or DEFAULT_URL, connect_user, None, admin, prefix)
    folder = Path(logins) if logins else Path(application.spec.path).with_name(FOLDER)
    return Deployment(
        application, Target(admin, rest, folder, renewed, is_named, take, retire), prune=prune
    )
