"""What queries should answer, from the written values and plain DuckDB. This module holds no scenario."""

import json
import operator
import re
from base64 import b64encode
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import duckdb
import pyarrow as pa

SIGNS = {"=": operator.eq, ">": operator.gt}
_DUCKDB = duckdb.connect(config={"threads": 1})
_DUCKDB.execute("set TimeZone = 'UTC'")


def _number(value):
    with suppress(ArithmeticError):
        return Decimal(str(value))
    return None


def _is_quantity(text):
    return _number(text) is not None and not re.match(r"0\d|\+", text)


def _time(value):
    with suppress(ValueError):
        moment = datetime.fromisoformat(str(value))
        return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    return None


def _is_json(value):
    """Whether this is from a `JSON` column. No plain text of the scenarios begins like that."""
    return isinstance(value, str) and value.startswith(('"', "{"))


def is_kept(written, found):
    """Whether `found` is the written value in some notation. A column of several types is text."""
    if written is not None and _is_json(found):
        return is_kept(written, json.loads(found))
    match written:
        case dict() if isinstance(found, dict):
            return all(is_kept(written.get(key), found.get(key)) for key in written | found)
        case bool():
            return found is written or found == str(written).lower()
        case bytes():
            return found in (b64encode(written).decode(), written.decode(errors="replace"))
        case int() | float() | Decimal():
            return _number(found) == _number(written)
        case str() if isinstance(found, str) and found == written:
            return True
    if _time(written) and not _number(written):
        return _time(found) == _time(written)
    return found == written or (written is not None and found == str(written))


def kept(written, found):
    """The written values, each in the notation of the found one if that has the same value."""
    if len(written) != len(found):
        return written
    return [f if is_kept(w, f) else w for w, f in zip(written, found, strict=True)]


def as_times(written):
    """The values of a field whose integers have become times. They count milliseconds, or days."""
    if any(isinstance(each, datetime) for each in written):
        epoch, unit = datetime.fromtimestamp(0, UTC), timedelta(milliseconds=1)
    else:
        epoch, unit = date(1970, 1, 1), timedelta(days=1)
    return [epoch + each * unit if isinstance(each, int) else each for each in written]


def by_price(condition, objects):
    """The offsets that meet a condition which orders the text `price` by a text, or else None."""
    if not re.match(r"price [<>]=? '", condition):
        return None
    rows = [
        {"_offset": at, "price": e.get("price"), "n": e.get("n")} for at, e in enumerate(objects)
    ]
    text = f"select _offset from {{}} where price::double{condition[5:]} order by 1"
    return duckdb_result(text, pa.Table.from_pylist(rows))


def duckdb_result(text, table):
    """DuckDB's result for a query in which `{}` stands for this table."""
    _DUCKDB.register("t", table)
    return _DUCKDB.sql(text.format("t")).to_arrow_table()


def plain_result(text, column, *, needs_number):
    """DuckDB's result for a query on the table `{}`, whose column `x` is given. None if it has none.

    As the manual says, a column of digits is a number in a query that needs one, and is ordered as
    numbers. JSON and times in text have too many rules of their own.
    """
    if pa.types.is_string(column.type):
        values = column.drop_null().to_pylist()
        if any(_is_json(each) or (_time(each) and _number(each) is None) for each in values):
            return None
        if needs_number:
            if None in (numbers := list(map(_number, values))) or not numbers:
                return None
            scale = max(0, *(-each.as_tuple().exponent for each in numbers))
            column = column.cast(pa.decimal128(38, scale))
        elif all(map(_is_quantity, values)):
            text = re.sub(r"max\((\w)\)", r"arg_max(\1, \1::decimal(38, 9))", text)
            text = re.sub(r"(?<=order by )x|x(?= >)", "x::decimal(38, 9)", text)
    table = pa.table({"x": column, "_offset": range(len(column))})
    with suppress(duckdb.Error):
        return duckdb_result(text, table)
    return None


def filtered(written, sign, literal):
    """The offsets at which a written value passes the console's filter, or None if unknown."""
    wanted, is_text = literal.strip("'"), literal.startswith("'")
    if all(isinstance(each, date) for each in written) and _time(wanted):
        return [at for at, each in enumerate(written) if SIGNS[sign](_time(each), _time(wanted))]
    if (is_text and _time(wanted)) or any(isinstance(each, dict) for each in written):
        return None

    def passes(value):
        value = b64encode(value).decode() if isinstance(value, bytes) else value
        are_ordered = sign == ">" and _is_quantity(str(value)) and _is_quantity(wanted)
        if is_text and isinstance(value, str) and not are_ordered:
            return SIGNS[sign](value, wanted)
        numbers = _number(value), _number(wanted)
        return None not in numbers and SIGNS[sign](*numbers)

    return [offset for offset, value in enumerate(written) if passes(value)]
