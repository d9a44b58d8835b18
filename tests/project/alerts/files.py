"""The packaged rules and dashboard, and the metrics and labels that their queries name."""

import json
import re
from typing import NamedTuple

import yaml

from tests.support.paths import REPOSITORY

PROMETHEUS = REPOSITORY / "packaging" / "prometheus"
DASHBOARD = json.loads((REPOSITORY / "packaging" / "grafana" / "barnabas.json").read_text("utf-8"))
#: Prometheus adds these from the scrape config.
TARGET_LABELS = {"job", "instance", "cluster"}

_LIST = r"\b(by|on) \(([^)]*)\)"
_SELECTOR = re.compile(r"(?<![\w:.$])([a-zA-Z_][\w:]*+)(?!\s*\()(?:\{([^}]*)\})?")
_WORDS = {
    "and",
    "or",
    "unless",
    "offset",
    "group_left",
    "group_right",
    "sum",
    "min",
    "max",
    "count",
    "group",
}


def load(name):
    return yaml.safe_load((PROMETHEUS / name).read_text("utf-8"))


RULES = [rule for group in load("rules.yml")["groups"] for rule in group["rules"]]
ALERTS = {rule["alert"]: rule for rule in RULES if "alert" in rule}
RECORDS = {rule["record"]: rule["expr"] for rule in RULES if "record" in rule}
TARGETS = [target for panel in DASHBOARD["panels"] for target in panel.get("targets", ())]


class Selector(NamedTuple):
    name: str
    matchers: list[tuple[str, str, str]]
    """Label, operator and value."""

    def matches(self, labels):
        """Whether a series with these labels is selected, on a suitable target."""
        return all(
            bool(re.fullmatch(value if "~" in how else re.escape(value), labels.get(label, "")))
            != how.startswith("!")
            for label, how, value in self.matchers
            if label not in TARGET_LABELS
        )


def selectors(query):
    """Any word that is not a function or a known keyword counts as a metric."""
    bare = re.sub(rf"{_LIST}|\[[^]]*\]", "", query).replace(" (", " ;(")
    return [
        Selector(name, re.findall(r'(\w+)(=~|!~|!=|=)"([^"]*)"', matchers))
        for name, matchers in _SELECTOR.findall(bare)
        if name not in _WORDS
    ]


def groupings(query):
    """The labels of each `by` and `on`, and the part of the query whose metrics must have them."""
    for found in re.finditer(_LIST, query):
        labels = set(found[2].split(", "))
        if found[1] == "on":
            yield labels, query
            continue
        rest, depth = query[found.end() :].lstrip(), 0
        for at, character in enumerate(rest):
            depth += (character == "(") - (character == ")")
            if depth == 0:
                yield labels, rest[:at].rpartition("group_right")[2]  # whose labels the result has
                break


def problems(query, served, shown=()):
    """What a query names that is not among `served`, the label sets of each metric.

    `shown` are the labels that a summary or a legend takes from its result.
    """

    def labels_of(selector):
        if selector.name in RECORDS:
            return next(groupings(RECORDS[selector.name]))[0]
        found = [each for each in served.get(selector.name, ()) if selector.matches(each)]
        return TARGET_LABELS.union(*found) if found else None

    found = selectors(query)
    if absent := [f"no series for {each}" for each in found if labels_of(each) is None]:
        return absent
    wrong = []
    for labels, part in groupings(query):
        for each in selectors(part):
            wrong += [f"{each.name} lacks {label}" for label in labels - labels_of(each)]
    outer = re.search(r"\bby \(([^)]*)\)", query)
    result = set(outer[1].split(", ")) if outer else labels_of(found[0])
    return wrong + [f"the result lacks {label}" for label in set(shown) - result]
