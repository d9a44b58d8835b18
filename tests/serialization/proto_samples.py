"""Classes of Protobuf messages as protoc would make them, without protoc."""

from functools import cache
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

TEXT, INT32, MESSAGE = 9, 5, 11


def _message(into: Any, name: str, **fields: tuple[int, str]) -> Any:
    made = into.add(name=name)
    for number, (field, (kind, type_name)) in enumerate(fields.items(), 1):
        added = made.field.add(name=field, number=number, type=kind, label=1)
        if type_name:
            added.type_name = type_name
    return made


@cache
def classes() -> dict[str, Any]:
    """`Zebra`, `Order` and `Order.Line` of shop/order.proto; `Money` of shop/money.proto, which it
    imports."""
    money = FileDescriptorProto(name="shop/money.proto", package="shop", syntax="proto3")
    _message(money.message_type, "Money", cents=(INT32, ""))
    order = FileDescriptorProto(name="shop/order.proto", package="shop", syntax="proto3")
    order.dependency.extend(["shop/money.proto", "google/protobuf/timestamp.proto"])
    _message(order.message_type, "Zebra", stripes=(INT32, ""))
    made = _message(
        order.message_type,
        "Order",
        number=(INT32, ""),
        goods=(TEXT, ""),
        price=(MESSAGE, ".shop.Money"),
        at=(MESSAGE, ".google.protobuf.Timestamp"),
    )
    _message(made.nested_type, "Other", x=(INT32, ""))
    _message(made.nested_type, "Line", goods=(TEXT, ""))
    pool = DescriptorPool()
    from google.protobuf import timestamp_pb2

    timestamp = FileDescriptorProto()
    timestamp_pb2.DESCRIPTOR.CopyToProto(timestamp)
    for file in (timestamp, money, order):
        pool.Add(file)
    names = ("Money", "Zebra", "Order", "Order.Line")
    return {name: GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}")) for name in names}
