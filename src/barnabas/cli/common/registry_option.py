"""The option --schema-registry, and a registry client whose errors are explained to the user."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import click

from barnabas.cli.common.options import Command, given_settings
from barnabas.operations.addresses import DEFAULT_BOOTSTRAP
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.security.registry_settings import URL

if TYPE_CHECKING:
    from barnabas.serialization.registry.admin import RegistryAdmin

DEFAULT_URL: Final = "http://localhost:8081"
_INVALID: Final = (42201, 42202, 42203, 42208, 42209)
_NAME_IT: Final = f"name one with --schema-registry URL or {URL} in --command-config FILE."


def _url(context: click.Context, _option: click.Parameter, value: str | None) -> str | None:
    """Choose the registry's URL.

    The order of precedence is --schema-registry, then the client settings, then the environment
    variable BARNABAS_SCHEMA_REGISTRY, then the file of BARNABAS_CLIENT_CONFIG.
    """
    if context.get_parameter_source("schema_registry") is click.core.ParameterSource.COMMANDLINE:
        return value
    given = given_settings()
    if "bootstrap" not in context.params and not context.resilient_parsing:
        given.target()
    return (given.file | given.flags).get(URL) or value or given.defaults.get(URL)


def registry_option(command: Command) -> Command:
    """Add --schema-registry, which the command gets as `schema_registry`."""
    return click.option(
        "--schema-registry",
        metavar="URL",
        envvar="BARNABAS_SCHEMA_REGISTRY",
        show_envvar=True,
        callback=_url,
        help=f"The schema registry, for Avro, Protobuf and JSON Schema. Default: the setting {URL}.",
    )(command)


@contextmanager
def using_registry(bootstrap: str, url: str | None) -> Iterator[RegistryAdmin]:
    """Yield a registry client, and turn its errors within the block into `Failure`.

    If `url` is None, `DEFAULT_URL` is used, but only with the default bootstrap address. The
    registry at `DEFAULT_URL` probably does not belong to any other cluster, and so would have the
    wrong schema ids for it.
    """
    from barnabas.cli.common.client_settings import client_settings
    from barnabas.serialization.registry.schemas import RegistryError, RegistryUnavailable
    from barnabas.serialization.registry.settings import registry_of

    settings = client_settings(bootstrap, "admin")
    try:
        url = url or (DEFAULT_URL if bootstrap == DEFAULT_BOOTSTRAP else None)
        registry = registry_of(settings, url)
    except ValueError as error:
        raise Failure(sentence(error), Exit.USAGE) from None
    if registry is None:
        raise Failure(f"No schema registry is known for {bootstrap}; {_NAME_IT}", Exit.USAGE)
    try:
        yield registry
    except RegistryUnavailable as error:
        hint = f"Start a registry with `barnabas start --registry`, or {_NAME_IT}"
        if error.status:
            hint = "The registry is running. Read its log, and check its login to the cluster."
        raise Failure(printable(sentence(error)), Exit.CANNOT_CONNECT, hint) from None
    except RegistryError as error:
        text = printable(sentence(error))
        if error.status == 401:
            hint = "Set basic.auth.user.info=USER:PASSWORD in --command-config FILE."
            raise Failure(text, Exit.CANNOT_CONNECT, hint) from None
        if error.status == 404:
            hint = "See what there is with: barnabas schemas list"
            raise Failure(text, Exit.NOT_FOUND, hint) from None
        raise Failure(text, Exit.USAGE if error.code in _INVALID else Exit.FAILED) from None
