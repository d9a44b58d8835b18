"""The reference of Connect's built-in plugins, from the settings that they declare."""

import inspect
from collections.abc import Iterator

from barnabas.connect import connectors, converters, transforms
from barnabas.connect.config import REQUIRED, Setting, as_text
from barnabas.connect.plugin import Plugin
from tools.manual.markdown_text import anchor, blocks, escaped, table

OPENING = """# Connector settings

The settings of every connector, converter, transform and predicate that comes with
[Connect](../connect.md), as `barnabas connect plugins NAME --local` shows them."""
LONG_WORDS = 30
"""A description of this length stands once, and later plugins link to it."""
KINDS = {
    "source": "Sources",
    "sink": "Sinks",
    "converter": "Converters",
    "transformation": "Transforms",
    "predicate": "Predicates",
}


def page() -> str:
    """Every plugin with its names and settings. `X$Key` and `X$Value` share a section."""
    plugins = [*connectors.BUILT_IN, *converters.BUILT_IN, *transforms.BUILT_IN]
    parts, homes = [OPENING], dict[str, str]()
    for kind, title in KINDS.items():
        sections: dict[str, list[Plugin]] = {}
        for plugin in plugins:
            if plugin.kind == kind:
                name = plugin.name.rpartition(".")[2].partition("$")[0]
                sections.setdefault(name, []).append(plugin)
        parts.append(f"## {title}")
        for name, same in sections.items():
            parts += _section(name, same, homes)
    return blocks(parts)


def _section(title: str, plugins: list[Plugin], homes: dict[str, str]) -> Iterator[str]:
    kind = plugins[-1].load()  # `X$Value` has the docstring
    names = sorted({name for plugin in plugins for name in plugin.names}, key=lambda n: (len(n), n))
    yield f"### {title}"
    yield escaped(inspect.cleandoc(kind.__doc__ or ""))
    yield f"Names: {_codes(names)}"
    rows = [_row(each, title, homes.setdefault(each.doc, title)) for each in kind.settings]
    yield table(("Setting", "Type", "Default", "Meaning"), rows)


def _codes(texts: list[str]) -> str:
    return ", ".join(f"`{text}`" for text in texts)


def _row(setting: Setting, title: str, home: str) -> tuple[str, ...]:
    is_repeated = home != title and len(setting.doc.split()) >= LONG_WORDS
    notes = [f"As for [{home}](#{anchor(home)})." if is_repeated else escaped(setting.doc)]
    if setting.choices:
        notes.append(f"Values: {_codes(list(setting.choices))}.")
    if setting.aliases:
        notes.append(f"Also named {_codes(list(setting.aliases))}.")
    default = "" if setting.default is None else as_text(setting.default).replace("\n", "\\n")
    shown = "required" if setting.default is REQUIRED else default and f"`{default}`"
    return f"`{setting.name}`", setting.type, shown, " ".join(notes)
