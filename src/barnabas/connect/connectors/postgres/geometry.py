"""Converts geometric types, PostGIS types and pgvector's vectors to Debezium's types. Pure."""

import re
import struct
from collections.abc import Sequence
from typing import Any, Final

from barnabas.connect.connectors.capture.kinds import GEOMETRY, POINT, SHAPE, Kind, data_struct
from barnabas.connect.schema import Schema

_NUMBER: Final = re.compile(r"[^][(){}<>,:/]+")
_HAS_SRID: Final = 0x20000000
_NO_SHAPES: Final = "010700000000000000"
_DOUBLE: Final = Schema.FLOAT64
_LINE: Final = data_struct(
    "geometry.Line", "Geometry (LINE)", dict.fromkeys("abc", _DOUBLE), optional=True
)
_CIRCLE: Final = data_struct(
    "geometry.Circle", "Geometry (CIRCLE)", {"center": POINT, "radius": _DOUBLE}, optional=True
)
_SPARSE: Final = data_struct(
    "SparseDoubleVector",
    "Sparse double vector",
    {"dimensions": Schema.INT16, "vector": Schema.map(Schema.INT16, _DOUBLE)},
)


def _numbers(text: str) -> list[float]:
    return list(map(float, _NUMBER.findall(text)))


def _wkb(header: Sequence[int], numbers: Sequence[float]) -> bytes:
    """Encode a shape as little-endian well-known binary (WKB).

    `header` has the geometry type and the counts, and `numbers` has the coordinates.
    """
    return struct.pack(f"<B{len(header)}I{len(numbers)}d", 1, *header, *numbers)


def _point(text: str) -> dict[str, Any]:
    x, y, *_ = _numbers(text)
    return {"x": x, "y": y, "wkb": _wkb([1], [x, y]), "srid": None}


def _shape(kind: str, numbers: list[float], **more: str) -> dict[str, Any]:
    is_area = kind in ("box", "polygon")
    if is_area and numbers[:2] != numbers[-2:]:
        numbers = [*numbers, *numbers[:2]]
    data = _wkb([*((3, 1) if is_area else (2,)), len(numbers) // 2], numbers)
    return {"wkb": data, "srid": None, "extensions": {"type": kind, **more}}


def _box(text: str) -> dict[str, Any]:
    x, y, u, v = _numbers(text)
    return _shape("box", [x, y, x, v, u, v, u, y, x, y])


def _path(text: str) -> dict[str, Any]:
    return _shape("path", _numbers(text), closed=str(text[0] == "(").lower())


def _circle(text: str) -> dict[str, Any]:
    return {"center": _point(text), "radius": _numbers(text)[2]}


def _postgis(text: str) -> dict[str, Any]:
    data = bytes.fromhex(text)
    kind, srid = struct.unpack_from("<Ii" if data[0] else ">Ii", data, 1)
    return {"wkb": data, "srid": srid if kind & _HAS_SRID else None}


def _sparse(text: str) -> dict[str, Any]:
    *pairs, size = _numbers(text)
    return {
        "dimensions": int(size),
        "vector": dict(zip(map(int, pairs[::2]), pairs[1::2], strict=True)),
    }


def _vector(name: str, item: Schema) -> Kind:
    return Kind(Schema.array(item, name=f"io.debezium.data.{name}Vector", version=1), _numbers)


KINDS: Final = {
    "point": Kind(POINT, _point, _point("0,0")),
    "box": Kind(GEOMETRY, _box, _box("0,0,1,1")),
    "lseg": Kind(GEOMETRY, lambda t: _shape("lseg", _numbers(t)), _shape("lseg", [0, 0, 1, 0])),
    "path": Kind(GEOMETRY, _path, _shape("path", [0, 0, 1, 0])),
    "polygon": Kind(
        GEOMETRY, lambda t: _shape("polygon", _numbers(t)), _shape("polygon", [0, 0, 1, 0, 0, 1])
    ),
    "line": Kind(
        _LINE, lambda t: dict(zip("abc", _numbers(t), strict=True)), {"a": 0, "b": 1, "c": 0}
    ),
    "circle": Kind(_CIRCLE, _circle, _circle("0,0,0")),
    "geometry": Kind(GEOMETRY, _postgis, _postgis(_NO_SHAPES)),
    "geography": Kind(
        data_struct("geometry.Geography", "Geography", SHAPE), _postgis, _postgis(_NO_SHAPES)
    ),
    "vector": _vector("Double", _DOUBLE),
    "halfvec": _vector("Float", Schema.FLOAT32),
    "sparsevec": Kind(_SPARSE, _sparse, _sparse("{}/0")),
}
"""The `Kind` of each type, by its name in PostgreSQL."""
