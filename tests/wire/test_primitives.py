"""Variable-length integers."""

import pytest

from barnabas.wire import primitives
from barnabas.wire.errors import ProtocolError


@pytest.mark.parametrize(
    ("value", "data"),
    [
        (0, "00"),
        (1, "01"),
        (127, "7f"),
        (128, "8001"),
        (16383, "ff7f"),
        (16384, "808001"),
        (2**31 - 1, "ffffffff07"),
        (2**32 - 1, "ffffffff0f"),
    ],
)
def test_unsigned_varints_encode_to_the_expected_bytes(value: int, data: str) -> None:
    out = bytearray(b"x")
    primitives.write_uvarint(out, value)
    assert out == b"x" + bytes.fromhex(data)
    assert primitives.read_uvarint(out, 1) == (value, len(out))
    assert primitives.uvarint_size(value) == len(out) - 1


@pytest.mark.parametrize("data", ["", "80", "ffffff"])
def test_a_truncated_varint_is_refused(data: str) -> None:
    with pytest.raises(ProtocolError, match="cut off"):
        primitives.read_uvarint(bytes.fromhex(data), 0)


@pytest.mark.parametrize("data", ["ffffffff10", "808080808000", "ffffffffff01"])
def test_an_oversized_varint_is_refused(data: str) -> None:
    with pytest.raises(ProtocolError):
        primitives.read_uvarint(bytes.fromhex(data), 0)


def test_longer_forms_are_read() -> None:
    """Kafka reads them, though nothing writes them."""
    assert primitives.read_uvarint(bytes.fromhex("8000"), 0) == (0, 2)


def test_negative_values_have_no_unsigned_form() -> None:
    with pytest.raises(ValueError, match="-1"):
        primitives.write_uvarint(bytearray(), -1)
