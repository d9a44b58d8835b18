"""The name of a broker resource in the config APIs."""

from types import SimpleNamespace

from hypothesis import example, given
from hypothesis import strategies as st

from barnabas.server.handlers.common.config_access import check_node_id
from barnabas.wire.errors import ErrorCode, KafkaError


@given(st.text("+-01 _\n٣", max_size=4))
@example("-+1")
@example("9" * 5_000)
def test_any_name_but_the_node_id_is_an_invalid_request(name):
    try:
        check_node_id(SimpleNamespace(node_id=1), name)
        code = ErrorCode.NONE
    except KafkaError as error:
        code = error.code
    own = name.removeprefix("+").lstrip("0") == "1"
    assert code == (ErrorCode.NONE if own else ErrorCode.INVALID_REQUEST)
