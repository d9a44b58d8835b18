"""`Json` with a scalar as its class."""

from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import pytest

from barnabas.serialization import Json, SerializationError

VALUES = [
    Decimal("1.10"),
    7,
    0.5,
    True,
    "7",
    UUID(int=1),
    date.max,
    datetime(2026, 1, 1, tzinfo=UTC),
]


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_a_scalar_comes_back_as_it_was(value):
    serde = Json(type(value))
    assert repr(serde.loads(serde.dumps(value))) == repr(value)
    with pytest.raises(SerializationError):
        serde.dumps([value])


def test_a_decimal_is_read_from_a_number_with_all_its_digits():
    assert str(Json(Decimal).loads(b"0.12345678901234567890")) == "0.12345678901234567890"
