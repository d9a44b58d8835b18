"""All targets, and the module of each: a process loads and instruments no more than its target needs."""

from typing import Final

MODULES: Final = {
    "frame": "tests.fuzz.targets",
    "request": "tests.fuzz.targets",
    "batch": "tests.fuzz.targets",
    "records": "tests.fuzz.targets",
    "kernels": "tests.fuzz.kernels",
    "avro": "tests.fuzz.avro",
    "recovery": "tests.fuzz.targets",
    "follower": "tests.fuzz.targets",
    "framing": "tests.fuzz.serving",
    **dict.fromkeys(("sasl", "jaas", "jks"), "tests.fuzz.security"),
    "short ways": "tests.fuzz.serving",
    "forms": "tests.fuzz.serving",
    "between nodes": "tests.fuzz.controller",
    "quorum": "tests.fuzz.quorum",
}
