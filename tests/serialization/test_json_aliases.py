"""`Json` follows `type` aliases and `Annotated`, and obeys pydantic's discriminators."""

import pickle
from dataclasses import dataclass
from typing import Annotated, Literal

import pytest
from pydantic import BaseModel, Discriminator, Field, Tag

from barnabas.serialization import Json


class Paid(BaseModel):
    type: Literal["paid"] = "paid"


class Refunded(BaseModel):
    type: Literal["refunded"] = "refunded"


class Small(BaseModel):
    n: int


class Large(BaseModel):
    n: int


@dataclass
class Opened:
    id: int


@dataclass
class Closed:
    id: int
    reason: str


type Event = Paid | Refunded
type Tagged = Annotated[Event, Field(discriminator="type")]
type Early = Opened | Paid
type Late = Early | Closed
type Pence = int
type One = Small
type Page[T] = list[T]
type Tree = dict[str, Tree | int]


def size(value):
    return "large" if (value["n"] if isinstance(value, dict) else value.n) > 9 else "small"


type Sized = Annotated[
    Annotated[Small, Tag("small")] | Annotated[Large, Tag("large")], Discriminator(size)
]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Event, Refunded()),
        (Tagged, Refunded()),
        (list[Tagged], [Refunded(), Paid()]),
        (Late, Closed(1, "sold")),
        (Pence, 5),
        (One, Small(n=1)),
        (Page[Event], [Refunded()]),
        (Tree, {"a": {"b": 1}}),
        (Sized, Large(n=10)),
    ],
    ids=str,
)
def test_a_value_comes_back_as_its_own_class(kind, value):
    serde = pickle.loads(pickle.dumps(Json(kind)))
    assert repr(serde.loads(serde.dumps(value))) == repr(value)


@pytest.mark.parametrize("data", [b"{}", b'{"type":"lost"}'])
def test_a_record_without_a_known_discriminator_is_refused(data):
    with pytest.raises(ValueError, match=r"discriminator|tag"):
        Json(Tagged).loads(data)
