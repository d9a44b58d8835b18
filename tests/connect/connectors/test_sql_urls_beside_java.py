"""Generated URLs and logins, against pgjdbc, Connector/J and MariaDB's driver."""

import re
import subprocess
from random import Random
from urllib.parse import quote, quote_plus

import pytest

from barnabas.connect.connectors.sql.urls import parse_url
from tests.interop import outside
from tests.interop.recording import Recording
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.interop
SOURCE = REPOSITORY / "tests/interop/sinks/JdbcUrls.java"
RECORDING = Recording("jdbc-urls", SOURCE, SOURCE.with_name("pom.xml"))
live = RECORDING.fixture()
MODES = {
    "postgresql": [""],
    "mysql": ["", "", "loadbalance:", "replication:"],
    "mariadb": ["", "", "loadbalance:", "replication:", "sequential:", "failover:"],
}


def word(chance, symbols):
    return "".join(chance.choices(f"abcXYZ019_é{symbols}", k=chance.randint(1, 8))).strip() or "a"


def spelled(chance, text):
    return chance.choice([str, str, quote_plus, lambda text: quote(text, safe="")])(text)


def host(chance, scheme):
    name = chance.choice(["db", "db-1.example", "my_db", "127.0.0.1", "[::1]"])
    port = chance.randint(1, 65535)
    forms = [name, f"{name}:{port}"]
    if scheme != "postgresql" and "[" not in name:
        forms.append(f"address=(host={name})(port={port})")
    if scheme == "mysql" and "[" not in name:
        forms.append(f"(host={name},port={port})")
    return chance.choice(forms)


def case(chance, scheme):
    """A URL, and the user and the password beside it."""
    # Connector/J drops all that follows a #, even a demand for TLS. We keep it.
    symbols = "@:/?=;+%!$'(), \\" + ("" if scheme == "mysql" else "#")
    given = [f"{name}={spelled(chance, word(chance, symbols))}" for name in ("user", "password")]
    given += ["connectTimeout=5", f"password={spelled(chance, word(chance, symbols))}"]
    query = "&".join(chance.sample(given, chance.randint(0, 4)))
    hosts = [host(chance, scheme) for _ in range(chance.choice([1, 1, 2, 3]))]
    if scheme == "mysql" and len(hosts) == 1 and "(" not in hosts[0] and chance.random() < 0.4:
        hosts[0] = f"{word(chance, '')}:{quote_plus(word(chance, symbols))}@{hosts[0]}"
    database = spelled(chance, word(chance, "@+-. ;"))
    url = f"jdbc:{scheme}:{chance.choice(MODES[scheme])}//{','.join(hosts)}/{database}"
    if scheme == "postgresql" and chance.random() < 0.1:
        url = f"jdbc:postgresql:{database}"
    beside = [chance.choice([None, word(chance, f"{symbols}&#")]) for _ in range(2)]
    return [f"{url}?{query}" if query else url, *beside]


def ask_java(cases):
    jars = outside.JAVA_SINKS.need() / "libs"
    lines = [" ".join("-" if x is None else x.encode().hex() for x in each) for each in cases]
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*", SOURCE]
    done = subprocess.run(
        command, input="\n".join(lines), text=True, capture_output=True, check=True
    )
    return [
        None
        if line == "refused"
        else [bytes.fromhex(x.strip("-")).decode() or None for x in line.split(" ")]
        for line in done.stdout.splitlines()
    ]


@pytest.mark.parametrize("scheme", MODES)
def test_a_url_that_javas_driver_takes_means_the_same(scheme, live):
    chance = Random(1)
    cases = [case(chance, scheme) for _ in range(20_000 if live else 400)]
    answers = RECORDING.answer(cases, lambda: ask_java(cases))
    taken = [(given, java) for given, java in zip(cases, answers, strict=True) if java]
    # Java's decoder takes "%+b" for a number with a sign, and makes a control character of it.
    taken = [(given, java) for given, java in taken if not re.search("%[+-]", given[0])]
    assert len(taken) > len(cases) * 0.7
    for given, (user, password, database, *places) in taken:
        url = parse_url(*given)
        assert (url.user, url.password, url.database) == (user, password, database), given
        servers = [text for each in url.servers for text in (each.host, str(each.port))]
        assert servers == [each.strip("[]") for each in places], given
