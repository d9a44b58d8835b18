"""What an operator deploys: the files of `cluster init`, and connectors with client overrides."""

import re
import subprocess
from pathlib import Path

from tests.compare.observations import steady
from tests.compare.processes import BARNABAS, Node, Worker

GATEWAY = (
    *(f"machines/d/gateway/{each}" for each in ("client.properties", "environment", "tls.pem")),
    "machines/d/systemd/barnabas-gateway.service",
)
"""A release without these files has an error for each, so a later one may add them."""
SCRAM = 'ScramLoginModule required username="own" password="mine";'
OVERRIDES = {
    "tuning": {"linger.ms": "50"},
    "the worker's protocol": {"security.protocol": "PLAINTEXT"},
    "another address": {"bootstrap.servers": "ALIAS"},
    "a login without users": {"sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": SCRAM},
}


def services_files(seen):
    for words in ("a b c", "d --controller", "--remove a"):
        init = [*BARNABAS, "cluster", "init", "prod", *words.split()]
        seen.result(words, subprocess.run(init, capture_output=True, text=True, check=True).stdout)
    secrets = (*Path("prod/passwords").iterdir(), *Path("prod").glob("backup.key"))
    passwords = {path.read_text().strip(): path.name for path in secrets}
    secret, home = re.compile("|".join(map(re.escape, passwords))), Path("prod")
    found = (each for each in (*home.glob("*"), *home.glob("machines/d/**/*")) if each.is_file())
    for file in {*(each.relative_to(home).as_posix() for each in found), *GATEWAY}:
        with seen.attempt(name := f"files/{file}", FileNotFoundError):
            text = "a PEM file" if "-----BEGIN" in (text := (home / file).read_text()) else text
            text = re.sub(r'(salt|saltedpassword)="[^"]+"', r"\1", text)
            lines = secret.sub(lambda found: passwords[found[0]], text).splitlines()
            seen.result(name, list(map(steady, lines)))


def files_and_overrides(seen, _chance):
    services_files(seen)
    with Node() as node, Worker(node) as worker:
        for label, overrides in OVERRIDES.items():
            config = {"connector.class": "FileStreamSource", "topic": "t", "file": "idle.txt"}
            for name, each in overrides.items():
                alias = node.address.replace("127.0.0.1", "localhost")
                config[f"producer.override.{name}"] = each.replace("ALIAS", alias)
            try:
                worker.create("source", config)
                seen.result(label, "accepted")
            except ValueError as error:
                seen.refusal(label, str(error))
