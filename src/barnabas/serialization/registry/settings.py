"""Builds a registry client from a Kafka client's settings, named as in Confluent's clients."""

from collections.abc import Mapping
from typing import Final

from barnabas.security.registry_settings import URL
from barnabas.serialization.registry.access import access_of
from barnabas.serialization.registry.admin import RegistryAdmin
from barnabas.serialization.registry.client import RegistryClient

_MAX_RESPONSE_BYTES: Final = 64 << 20


def registry_from_settings(settings: Mapping[str, object]) -> RegistryClient:
    """Return a client of the schema registry that a Kafka client's settings name.

    Args:
        settings: `schema.registry.url`, with its login and `schema.registry.ssl.*`, as in the
            `admin.properties` of a secured cluster. Other settings are ignored.

    Raises:
        ValueError: The URL is missing, or one of these settings is invalid.

    Example:
        registry = registry_from_settings({"schema.registry.url": url})
    """
    registry = registry_of(settings)
    if registry is None:
        raise ValueError(f"the settings name no schema registry: add {URL}")
    return registry


def registry_of(
    settings: Mapping[str, object], url: str | None = None, *, retries: int = 3
) -> RegistryAdmin | None:
    """Return a client for `url`, or else for `schema.registry.url`, or None if neither is set.

    No request is sent. Raises `ValueError` if a setting is invalid.
    """
    if (access := access_of(settings, url)) is None:
        return None
    registry = RegistryAdmin(
        **access._asdict(), retries=retries, max_response_bytes=_MAX_RESPONSE_BYTES
    )
    registry._follow(settings)
    return registry
