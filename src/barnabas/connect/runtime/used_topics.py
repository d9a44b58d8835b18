"""Asks a connector's plugins which topics it uses, without a worker. `barnabas apply` needs that.

A topic is a name, or a prefix that ends in `*`. A `*` alone stands for topics that the config does
not tell. That is also the answer if a plugin is not installed here, or needs a setting that is
invalid or comes from a secret of the worker.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, Literal, NamedTuple

from barnabas.connect.config import BARNABAS, JAVA, OUTPUT_FORM, Config, Setting, parse
from barnabas.connect.connector import Source
from barnabas.connect.errors import ConnectError
from barnabas.connect.plugin import Plugin
from barnabas.connect.plugins import CONNECTORS, Plugins
from barnabas.connect.runtime.connector_config import BY_KIND, COMMON, DEAD_LETTER_TOPIC
from barnabas.connect.transforms.base import KeepsTopic, Transform

_UNKNOWN: Final = ("*",)
_SECRET: Final = re.compile(r"\$\{[^}]*:")


class UsedTopics(NamedTuple):
    """The topics that a connector uses on its worker's cluster."""

    kind: Literal["sink", "source", "mirror"]
    """A mirror is a source that also alters its topics' partitions and configs."""
    reads: Sequence[str]
    writes: Sequence[str]


def used_topics(raw: Mapping[str, str]) -> UsedTopics:
    """Return the topics that a connector with this config reads and writes."""
    plugins, plugin = Plugins(), None
    with suppress(ConnectError):
        plugin = plugins.find(raw["connector.class"], *CONNECTORS)
    is_sink = plugin.kind == "sink" if plugin else "topics" in raw or "topics.regex" in raw
    config = _known((*COMMON, *BY_KIND["sink"], *BY_KIND["source"]), raw)
    letters = [*filter(None, [config.get(DEAD_LETTER_TOPIC, "*")])]
    if is_sink:
        return UsedTopics("sink", config.get("topics") or _UNKNOWN, letters)
    topics: Sequence[str] = _UNKNOWN
    with suppress(ConnectError, KeyError):
        topics = _transformed(_written(plugin, raw) if plugin else topics, config, plugins)
    offsets = [*filter(None, [config.get("offsets.storage.topic", "*")])]
    is_mirror = plugin is not None and plugin.attribute == "MirrorSource"
    return UsedTopics("mirror" if is_mirror else "source", offsets, [*topics, *letters, *offsets])


def _written(plugin: Plugin, raw: Mapping[str, str]) -> Sequence[str]:
    if plugin.without_driver:
        plugin = replace(plugin, target=plugin.without_driver, attribute="SourceBase")
    cls = plugin.load()
    assert issubclass(cls, Source)
    by_name = JAVA if plugin.is_java_name(raw["connector.class"]) else BARNABAS
    form = cls.only_form or raw.get(OUTPUT_FORM.name, "").strip().lower() or by_name
    settings = [OUTPUT_FORM, *(each.in_form(form) for each in cls.settings)]
    return cls.topics_written(_known(settings, {**raw, OUTPUT_FORM.name: form}))


def _transformed(topics: Sequence[str], config: Config, plugins: Plugins) -> Sequence[str]:
    for alias in config["transforms"]:
        raw = config.prefixed(f"transforms.{alias}.")
        cls = plugins.find(raw["type"], "transformation").load()
        assert issubclass(cls, Transform)
        if cls.topics_written is Transform.topics_written:
            topics = _UNKNOWN
        # Most transforms keep the topic whatever their settings, which may then come from secrets.
        elif cls.topics_written is not KeepsTopic.topics_written:
            step = cls(_known(cls.settings, raw))
            untouched = topics if raw.get("predicate") else ()
            topics = [*untouched, *(new for old in topics for new in step.topics_written(old))]
    return topics


def _known(settings: Sequence[Setting], raw: Mapping[str, str]) -> Config:
    """Parse `raw`, and leave out the settings that are invalid or come from a secret."""
    config, problems = parse(settings, raw)
    unknown = {each.setting for each in problems}
    unknown |= {each.name for each in settings if _SECRET.search(each.text_in(raw) or "")}
    return Config({name: value for name, value in config.items() if name not in unknown}, raw)
