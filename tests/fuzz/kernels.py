"""The compiled and the plain kernels and a naive decoder, on the same bytes."""

from collections.abc import Iterator
from types import SimpleNamespace

import atheris

from tests.records.kernel_forms import FORMS, RUNNING, assert_readers_agree

if len(FORMS) > 1:  # native code shows no coverage, so the plain form guides the search
    _PLAIN = FORMS[1].decoding
    for _function in (_PLAIN._varint, _PLAIN._long_varint, *vars(_PLAIN.Cursor).values()):
        if hasattr(_function, "__code__"):
            atheris.instrument_func(_function)


def kernels(data: bytes) -> None:
    """The first byte is the count of records."""
    assert_readers_agree(data[1:], data[0] % 8 if data else 0)
    assert len({(form.hashing.murmur2(data), form.hashing.fnv1a(data)) for form in FORMS}) == 1


def seeds() -> Iterator[bytes]:
    """Records with each kind of field, and numbers of each length."""
    for bits in (0, 7, 14, 31, 62, 63):
        writer = RUNNING.encoding.RecordWriter(0, 2 ** min(bits, 30) - 1)
        writer.append(b"k", b"value" * (bits + 1), 2**bits - 1, ())
        writer.append(None, None, -(2**bits), (("h", b"\0"), ("", None)))
        yield b"\x02" + writer.getvalue()


TARGETS = {"kernels": SimpleNamespace(run=kernels, seeds=seeds)}
