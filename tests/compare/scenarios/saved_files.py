"""Files as people save them, and files that are no text, given to `produce`."""

import gzip
import io
import zipfile

from tests.compare.processes import Node, command

TEXT = "Zoë,1\nAnn,2\n"


def _zipped(text):
    with zipfile.ZipFile(data := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr(zipfile.ZipInfo("a.csv"), text * 50, zipfile.ZIP_DEFLATED)
    return data.getvalue()


TEXTS = {
    **{each: (TEXT.encode(each), None) for each in ("utf-8", "utf-8-sig", "utf-16", "utf-32")},
    **{f"stated {each}": (TEXT.encode(each), each) for each in ("cp1252", "utf-16-be")},
    "unstated utf-16-le": (TEXT.encode("utf-16-le"), None),
    "NULs after a power cut": (b"started\n" + bytes(40) + b"again\n", None),
    "a NUL in the first line": (b"one\0two\n", None),
    "a stray byte": (b"caf\xe9\nsecond\n", None),
}
BINARIES = {
    "gzip": gzip.compress(TEXT.encode() * 50, mtime=0),
    "zip": _zipped(TEXT),
    "png": b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\n",
    "pdf": b"%PDF-1.7\n%\xe2\xe3\xcf\xd3\nstream\n\x78\x9c\0\1\nendstream\n",
}


def produced(seen, chance):
    cases = dict(TEXTS)
    for name, data in BINARIES.items():
        for stated in chance.some([None, "utf-8", "latin-1"], 2):
            cases[f"{name}/stated {stated}"] = data, stated
    with Node() as node:
        node.create("lines")
        before = 0
        for name, (data, stated) in cases.items():
            option = f"--encoding {stated}" if stated else ""
            done = command(node.address, f"produce lines {option}", data)
            values = [each.value for each in node.records("lines")[before:]]
            before += len(values)
            seen.result(name, [done.returncode, values])
