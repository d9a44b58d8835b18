"""Builds the response bodies of the routes under `/connector-plugins`."""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

from barnabas import __version__
from barnabas.connect.config import REQUIRED, Setting, as_text
from barnabas.connect.plugins import CONNECTORS, Plugins, UnknownPlugin, version_of
from barnabas.connect.rest.client import RestError
from barnabas.connect.runtime import output_forms
from barnabas.connect.runtime.connector_config import BY_KIND, COMMON
from barnabas.connect.runtime.shown_configs import masked
from barnabas.connect.runtime.worker import Worker

_KAFKA_TYPES: Final = {"regex": "STRING", "path": "STRING", "command": "STRING"}


def listing(plugins: Plugins, connectors_only: bool) -> list[dict[str, str]]:
    """List the plugins with their class, type and version.

    Every converter can also convert headers, so it is listed under both types, as in Java.
    """
    found = []
    for plugin in plugins.all:
        kinds = [plugin.kind] if plugin.kind in CONNECTORS or not connectors_only else []
        if kinds == ["converter"]:
            kinds = (
                ["header_converter"] if "Header" in plugin.name else [*kinds, "header_converter"]
            )
        version = __version__ if isinstance(plugin.target, str) else version_of(plugin.target)
        found += [{"class": plugin.name, "type": kind, "version": version} for kind in kinds]
    return sorted(found, key=lambda each: (each["type"], each["class"]))


def definitions(settings: Iterable[Setting]) -> list[dict[str, Any]]:
    """Describe `settings` in the format of Kafka's config definitions."""
    order: Counter[str | None] = Counter()
    described = []
    for setting in settings:
        required = setting.default is REQUIRED
        order[setting.group] += 1
        default = None if required or setting.default is None else as_text(setting.default)
        described.append(
            {
                "name": setting.name,
                "type": _KAFKA_TYPES.get(setting.type, setting.type.upper()),
                "required": required,
                "default_value": default,
                "importance": "HIGH" if required else "MEDIUM",
                "documentation": setting.doc,
                "group": setting.group,
                "order_in_group": order[setting.group] if setting.group else -1,
                "width": "NONE",
                "display_name": setting.name,
                "dependents": [],
            }
        )
    return described


def plugin_settings(plugins: Plugins, name: str, version: str | None) -> list[dict[str, Any]]:
    """Describe a plugin's settings. May block.

    For a connector, the result includes the settings that all sources or all sinks have.
    """
    try:
        plugin = plugins.find(name)
    except UnknownPlugin as error:
        raise RestError(404, f"Unknown plugin {name}: {error}") from None
    found = plugin.load()
    if version not in (None, "latest", version_of(found)):
        raise RestError(404, f"{name} is installed in version {version_of(found)} only")
    shared = (*COMMON, *BY_KIND[plugin.kind]) if plugin.kind in CONNECTORS else ()
    own = {each.name for each in found.settings}
    return definitions([*found.settings, *(each for each in shared if each.name not in own)])


async def validation(worker: Worker, name: str, raw: Mapping[str, str]) -> dict[str, Any]:
    """Validate a config, and return every setting with its value and errors.

    Values are shown as they were written. Placeholders for secrets are never resolved in them.
    """
    if "connector.class" not in raw:
        raise RestError(400, "The config has no connector.class")
    try:
        plugin = worker.plugins.find(raw["connector.class"], *CONNECTORS)
    except UnknownPlugin as error:
        raise RestError(400, f"connector.class: {error}") from None
    if name not in plugin.names:
        raise RestError(400, f"connector.class does not match the plugin {name} in the URL")
    spec = await output_forms.load(worker, raw, validate=True)
    settings = {each.name: each for each in spec.definitions}
    settings |= {key: Setting(key, default=None) for key, _ in spec.problems if key not in settings}
    for key, why in spec.without_effect().items():
        settings.setdefault(key, Setting(key, "password", None, f"It {why}", group="Unused"))
    passwords = {n for s in settings.values() if s.type == "password" for n in (s.name, *s.aliases)}
    configs, shown = [], masked(raw, passwords)
    for setting, definition in zip(settings.values(), definitions(settings.values()), strict=True):
        text = setting.text_in(shown)
        value = {
            "name": setting.name,
            "value": definition["default_value"] if text is None else text,
            "recommended_values": list(setting.choices),
            "errors": [message for key, message in spec.problems if key == setting.name],
            "visible": True,
        }
        configs.append({"definition": definition, "value": value})
    groups = list(dict.fromkeys(each.group for each in settings.values() if each.group))
    count = len(spec.problems)
    return {
        "name": raw["connector.class"],
        "error_count": count,
        "groups": groups,
        "configs": configs,
    }
