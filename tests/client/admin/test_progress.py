"""What becomes of the items of an administrative call."""

import pytest

from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.admin.progress import COORDINATOR, LEADER, UNKNOWN_RETRIES, CallProgress
from barnabas.client.errors import ClientError, ConnectionLost, RequestTimedOut
from barnabas.wire.errors import ErrorCode, KafkaError, UnsupportedVersion

LOADING = KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
REFUSED = KafkaError(ErrorCode.GROUP_AUTHORIZATION_FAILED)
LATE = RequestTimedOut("no answer within 1 s")


def of(*items: str) -> CallProgress[str, int]:
    return CallProgress(items, COORDINATOR)


def test_results_are_in_request_order() -> None:
    progress = of("a", "b")
    progress.answered(["a", "b"], {"b": 2, "a": 1})
    assert progress.left == []
    assert list(progress.outcome().items()) == [("a", 1), ("b", 2)]


def test_a_duplicate_item_is_requested_once() -> None:
    assert of("a", "b", "a").left == ["a", "b"]


def test_a_retriable_error_keeps_an_item_pending_and_another_error_fails_it() -> None:
    progress = of("a", "b", "c")
    progress.answered(["a", "b", "c"], {"a": LOADING, "b": REFUSED, "c": 3})
    assert progress.left == ["a"]
    progress.answered(["a"], {"a": 1})
    with pytest.raises(AdminError) as caught:
        progress.outcome()
    assert caught.value.failures == {"b": REFUSED}
    assert caught.value.results == {"a": 1, "c": 3}
    assert str(caught.value) == "b: GROUP_AUTHORIZATION_FAILED"


def test_an_item_missing_from_the_response_fails() -> None:
    progress = of("a", "b")
    progress.answered(["a", "b"], {"b": 2})
    with pytest.raises(AdminError, match="a: the response omits a"):
        progress.outcome()


def test_a_result_for_an_item_that_was_not_requested_is_ignored() -> None:
    progress = of("a")
    progress.answered(["a"], {"a": 1, "z": 26})
    assert progress.outcome() == {"a": 1}


def test_a_lost_connection_keeps_items_pending_and_an_unsupported_version_fails_them() -> None:
    progress = of("a", "b")
    progress.failed(["a"], ConnectionLost("gone"))
    progress.failed(["b"], UnsupportedVersion("too old"))
    assert progress.left == ["a"]


def test_an_item_that_times_out_fails_with_its_last_error() -> None:
    progress = of("a", "b")
    progress.failed(["a"], ConnectionLost("gone"))
    progress.failed(["a"], LOADING)
    progress.give_up(LATE)
    assert progress.failures == {"a": LOADING, "b": LATE}
    assert progress.left == []


def test_an_unknown_topic_is_retried_only_a_few_times() -> None:
    progress: CallProgress[str, int] = CallProgress(["t", "u"], LEADER)
    unknown = KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    for _ in range(UNKNOWN_RETRIES):
        progress.answered(
            ["t", "u"], {"t": unknown, "u": KafkaError(ErrorCode.LEADER_NOT_AVAILABLE)}
        )
        assert progress.left == ["t", "u"]
    progress.answered(["t", "u"], {"t": unknown, "u": KafkaError(ErrorCode.LEADER_NOT_AVAILABLE)})
    assert progress.left == ["u"]
    assert progress.failures == {"t": unknown}


def test_an_error_names_its_items_readably_and_truncates_a_long_list() -> None:
    assert item_text(("orders", 3)) == "orders-3"
    assert item_text(bytes(16)) == "AAAAAAAAAAAAAAAAAAAAAA"
    many: dict[str, KafkaError | ClientError] = {f"g{n:03}": REFUSED for n in range(1000)}
    text = str(AdminError(many, {}))
    assert "g019" in text
    assert "g020" not in text
    assert text.endswith("and 980 more")
