"""URLs that Java's drivers refuse, and passwords in the worker's messages."""

import re
from itertools import product

import pytest

from barnabas.connect import ConnectError, Context
from barnabas.connect.connectors.sql.parameters import attempts
from barnabas.connect.connectors.sql.urls import parse_url
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.connector_config import load
from barnabas.connect.runtime.secrets import Secrets, without_url_passwords
from barnabas.connect.runtime.worker_config import WorkerConfig

PARTS = ("Zqxj", "Wvkz", "Jqzx")
PASSWORDS = [
    f"Zqxj{first}Wvkz{second}Jqzx"
    for first, second in product("@:/?#&=;+%, ()[]", repeat=2)
    if first + second != "&="  # that is another parameter
]
PLACES = (
    "//db:1/shop?user=ada&password={}",
    "//db/shop?password={}&user=ada",
    "//ada:{}@db:1/shop",
    "//ada:{}@db/shop?connectTimeout=1",
    "//db/shop;user=ada;password={}",
    "//db/shop&password={}",
    "//db/shop?user=ada;password={}",
    "//db/shop?user=ada?password={}",
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("postgresql+psycopg2://ada:p%40+s@db:1/shop", ("ada", "p@+s", "db", "shop")),
        ("postgres://ada:a#b@db/shop", ("ada", "a#b", "db", "shop")),
        ("postgresql://ada:12/3?x@db/shop", ("ada", "12/3?x", "db", "shop")),
        ("mysql://db:1/shop?user=ada&password=p@ss", ("ada", "p@ss", "db", "shop")),
        ("jdbc:postgresql://ada:p@s/s@db/shop", ("ada", "p@s/s", "db", "shop")),
        ("jdbc:mariadb://ada:a?b=c@db/shop", ("ada", "a?b=c", "db", "shop")),
        ("jdbc:mysql://db/shop?password=a#b%", (None, "a#b%", "db", "shop")),
        ("jdbc:postgresql://db", (None, None, "db", None)),
    ],
)
def test_urls_that_javas_drivers_refuse_are_parsed(text, expected):
    url = parse_url(text)
    assert (url.user, url.password, url.servers[0].host, url.database) == expected


@pytest.mark.parametrize("text", ["a b.db", "file:a%20b.db", "///a b.db?busy_timeout=1"])
def test_a_sqlite_url_gives_the_file_name(text):
    assert parse_url(f"jdbc:sqlite:{text}").database == "a b.db"


@pytest.mark.parametrize("start", ["12/", "12,", "/", "5432/shop/"])
def test_a_password_that_begins_like_a_port_is_hidden(start):
    text, secrets = f"postgresql://ada:{start}Zqxj=Wvkz@db/shop", Secrets({})
    secrets.resolve({"connection.url": text})
    assert "Zqxj" not in secrets.redact(f"can't connect to {text}") + without_url_passwords(text)


def test_an_at_sign_in_a_parameter_is_not_masked_as_a_password():
    text = "jdbc:postgresql://db:5432/shop?user=ada@server"
    assert without_url_passwords(text) == text


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["jdbc:postgresql:", "jdbc:mysql:", "jdbc:mariadb:", "mysql:"])
def test_no_part_of_a_password_is_in_a_message_or_taken_for_a_name(scheme):
    """A driver's errors quote the host, the user and the database."""
    leaks = []
    for place, password in product(PLACES, PASSWORDS):
        text, secrets = scheme + place.format(password), Secrets({})
        secrets.resolve({"connection.url": text})
        shown = [secrets.redact(f"can't connect to {text} now"), without_url_passwords(text)]
        try:
            url = parse_url(text)
            attempts(url, Context("test"))
            shown += [url.servers, url.user, url.database]
        except (ValueError, ConnectError) as error:
            shown.append(error)
        leaks += [(text, each) for each in shown if re.search("|".join(PARTS), str(each))]
    assert not leaks


def test_the_password_goes_to_mysql_in_utf_8():
    (options,) = attempts(parse_url("jdbc:mysql://db/shop", "ada", "é€"), Context("test"))
    assert options["password"] == "é€".encode()


def test_a_login_that_the_url_overrides_is_reported():
    config = {"name": "s", "connector.class": "JdbcSink", "topics": "t", "connection.user": "bob"}
    for scheme, reported in (("postgresql", True), ("mariadb", True), ("mysql", False)):
        url = {"connection.url": f"jdbc:{scheme}://db/shop?user=ada"}
        spec = load(config | url, WorkerConfig({}), Plugins()).checked()
        assert ("connection.user" in str(spec.without_effect())) == reported
