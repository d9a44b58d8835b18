"""What the page is given: no secret, no error code, and no unknown as zero."""

import pytest

from barnabas.admin import AdminError
from barnabas.client.admin.lag import Lag, partition_lag
from barnabas.connect import ConnectError
from barnabas.connect.runtime.shown_configs import masked, redacted, unmasked
from barnabas.console.wording import in_words
from barnabas.wire.errors import ErrorCode, KafkaError

SECRETS = {
    "declared": "hunter2",
    "database.password": "hunter2",
    "aws.secret.access.key": "hunter2",
    "producer.override.sasl.jaas.config": 'Module required username="a" password="hunter2";',
    "url": "postgresql://ada:p@ss/hunter2@db/shop",
    "jdbc": "jdbc:postgresql://db/shop?user=ada&password=hunter2&ssl=true",
    "odbc": "Server=db;Pwd=hunter2;",
    "tap.config": '{"host": "db", "api_key": "a \\" hunter2"}',
    "headers": "Authorization: Bearer hunter2",
    "producer.override.ssl.key.pem": "-----BEGIN PRIVATE KEY-----\nhunter2",
    "oracle": "jdbc:oracle:thin:ada/hunter2@db:1521/shop",
    "braces": "jdbc:sqlserver://db;password={a;hunter2};encrypt=true",
    "semicolon": "jdbc:postgresql://db/shop?password=a;hunter2",
    "space": "postgresql://ada:a hunter2@db/shop",
    "odbc.space": "Server=db;Pwd=a hunter2;",
    "bare": "ada:hunter2@search:9200",
    "git": "https://hunter2@example.com/shop",
    "db.pass": "hunter2",
    "json": '{"pass": "hunter2"}',
    "header": "X-Auth: hunter2",
}
OPEN = {"key.converter": "json", "pk.mode": "record_key", "a.password": "${env:PASSWORD}"}
OPEN |= {"kept": "jdbc:mysql://db/shop?password=${env:PASSWORD}", "replacement": "[hidden]"}


def test_secrets_are_masked_and_restored_on_saving():
    stored = SECRETS | OPEN
    shown = masked(stored, {"declared"})
    assert "hunter2" not in str(shown)
    assert shown["jdbc"] == "jdbc:postgresql://db/shop?user=ada&password=[hidden]&ssl=true"
    assert shown.items() >= OPEN.items()
    assert unmasked(shown | {"declared": "new"}, stored, {"declared"}) == stored | {
        "declared": "new"
    }
    with pytest.raises(ConnectError, match="url is new or changed"):
        unmasked(shown | {"url": shown["url"] + "2"}, stored, {"declared"})


def test_an_error_that_quotes_part_of_a_url_has_no_secret():
    config = {"url": "jdbc:postgresql://ada:hunter%32@db/shop"}
    text = "cannot reach postgresql://ada:hunter%32@db with 'hunter2'"
    assert redacted(text, config, ()) == "cannot reach postgresql://ada:[hidden]@db with '[hidden]'"


def test_no_error_code_reaches_the_page():
    for code in ErrorCode:
        error = KafkaError(code, f"the last error was {ErrorCode.NOT_ENOUGH_REPLICAS.name}")
        assert "_" not in in_words(AdminError({("orders", 0): error}, {}))


def test_unknown_lag_is_not_zero():
    offline, uncommitted, exact = (
        partition_lag(5, 0, None),
        partition_lag(None, 2, 9),
        partition_lag(5, 0, 6),
    )
    assert partition_lag(2, 9, 9) == (0, None)  # emptied
    assert partition_lag(50, 0, 9) == (None, None)  # cut, or made anew
    assert Lag.total([]) == Lag.total([offline]) == (None, None)
    assert Lag.total([exact, offline]) == (1, "at least")
    assert Lag.total([exact, uncommitted]) == (8, "at most")
    assert Lag.total([offline, uncommitted]) == (7, "about")
