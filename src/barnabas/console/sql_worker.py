"""The process that runs the page's SQL. It reads and writes one line of JSON per query.

DuckDB's own limits miss some allocations and loops, so the limits are enforced on this whole
process. It exits when it uses too much memory, and the console kills it when a query takes too
long.
"""

import json
import os
import shutil
import sys
import threading
import time
from decimal import Decimal
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from barnabas.host.subprocesses.parents import Parent
from barnabas.host.system.machine import memory_in_use

if TYPE_CHECKING:
    from barnabas.sql import Result

OUT_OF_MEMORY: Final = 3
MAX_RESPONSE_BYTES: Final = 32 << 20
_PAGE_ROWS: Final = 2_000
_CSV_ROWS: Final = 100_000


def _watch(limit_bytes: int, directory: str, parent: Parent) -> None:
    """Exit the process when it exceeds the memory limit, or when the console has ended."""
    while parent.is_alive():
        if memory_in_use()[1] > limit_bytes:
            os._exit(OUT_OF_MEMORY)
        time.sleep(0.02)
    shutil.rmtree(directory, ignore_errors=True)
    os._exit(0)


def _is_exact_in_javascript(number: str) -> bool:
    """Whether a JavaScript number keeps every digit of `number`. If not, it is sent as text."""
    exact = Decimal(number)
    return exact.is_finite() and abs(exact) < 2**53 and Decimal(repr(float(exact))) == exact


def _response(result: Result, as_csv: bool) -> dict[str, Any]:
    from barnabas.sql.output import as_text, column_names, csv_lines, rows

    def cell(value: object, is_number: bool) -> object:
        if value is None or isinstance(value, bool):
            return value
        if isinstance(value, Decimal) and "." in (digits := f"{value:f}"):
            return digits  # A JavaScript number would lose the zeros at the end.
        text = as_text(value)
        return value if is_number and _is_exact_in_javascript(text) else text

    names, most = column_names(result), _CSV_ROWS if as_csv else _PAGE_ROWS
    found = list(islice(rows(result), most + 1))
    warnings = result.warnings + [f"Only the first {most:,} rows are included."] * (
        len(found) > most
    )
    if as_csv:
        return {"csv": "".join(csv_lines(names, found[:most])), "warnings": warnings}
    kinds = [_kind(str(kind)) for kind in result.reader.schema.types]
    return {
        "columns": [{"name": name, "type": kind} for name, kind in zip(names, kinds, strict=True)],
        "rows": [
            [cell(v, k == "number") for v, k in zip(row, kinds, strict=True)]
            for row in found[:most]
        ],
        "warnings": warnings,
    }


def _kind(arrow_type: str) -> str:
    if arrow_type.startswith(("int", "uint", "float", "double", "decimal")):
        return "number"
    return "time" if arrow_type.startswith(("timestamp", "date")) else "text"


def main() -> None:
    """Read the settings from the first line of stdin, then run a query for each further line."""
    setup = json.loads(sys.stdin.buffer.readline())
    limits = setup["memory_mb"] << 20, setup["directory"], Parent(setup["parent"])
    threading.Thread(target=_watch, args=limits, daemon=True).start()
    from barnabas.client.known_nodes import known_nodes
    from barnabas.console.monitor import CLIENT_ERRORS
    from barnabas.console.wording import explained
    from barnabas.sql import NoFields, Session, SqlError
    from barnabas.sql.output import as_json

    # The bootstrap node may have died before this process began.
    addresses, cluster_id, nodes = setup["nodes"]
    known = known_nodes((host, port) for host, port in addresses)
    known.cluster = cluster_id, tuple((host, port) for host, port in nodes)
    session = None
    for line in sys.stdin.buffer:
        request = json.loads(line)
        try:
            session = session or Session(
                setup["settings"],
                schema_registry=setup["schema_registry"],
                memory_limit=f"{setup['memory_mb'] // 2}MB",
                external_access=False,
                directory=setup["directory"],
            )
            result = session.execute(request["sql"], **request["options"])
            response = as_json(_response(result, request["csv"])).encode()
            if len(response) > MAX_RESPONSE_BYTES:
                raise SqlError("The result is too large for the page; select less, or use a limit.")
        except NoFields as error:
            empty = {"columns": [], "rows": [], "csv": "", "warnings": [str(error)]}
            response = json.dumps(empty).encode()
        except (SqlError, UnicodeError, *CLIENT_ERRORS) as error:
            failure = explained(error)
            body = {"error": str(failure)[:10_000], "status": failure.status}
            response = json.dumps(body).encode()
        sys.stdout.buffer.write(response + b"\n")
        sys.stdout.buffer.flush()
    if session is not None:
        session.close()


if __name__ == "__main__":
    main()
