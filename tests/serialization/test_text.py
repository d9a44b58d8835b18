"""Bytes become text by a mark or a stated encoding, or else as UTF-8, and never by a guess."""

import gzip
import io
import sys

import pytest

from barnabas import load_properties
from barnabas.cli.admin.users import _password
from barnabas.cli.connect.files import read_documents
from barnabas.connect.errors import ConnectError
from barnabas.connect.runtime.secrets import read_properties, read_small_file
from barnabas.operations.exits import Failure
from barnabas.serialization.text import TextError, Transcoder, decode_text

UNMARKED = ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"]


@pytest.mark.parametrize("encoding", ["utf-8", *UNMARKED])
def test_a_mark_wins_over_the_stated_encoding(encoding):
    assert decode_text("\ufeffZoë\r\n".encode(encoding), encoding="cp1252") == "Zoë\n"


@pytest.mark.parametrize("encoding", UNMARKED)
@pytest.mark.parametrize("text", ["a=b\n", "\na=b", "Zoë\n"])
def test_wide_text_without_a_mark_needs_its_encoding_stated(encoding, text):
    data = text.encode(encoding)
    assert decode_text(data, encoding=encoding) == text
    with pytest.raises(TextError, match="without a byte order mark"):
        decode_text(data, fallback="latin-1")
    feed = Transcoder().feed
    with pytest.raises(TextError, match="without a byte order mark"):
        [feed(bytes([byte])) for byte in data]


def test_a_nul_is_kept_within_text():
    for text in ("a\nb\0c", "one\0two", "started\n\0\0\0more", "ab\0" + "é" * 5000):
        assert decode_text(text.encode()) == text
    assert decode_text(b"a\0b", encoding="utf-8") == "a\0b"


@pytest.mark.parametrize("encoding", [None, "utf-8", "latin-1"])
@pytest.mark.parametrize(
    "data", [gzip.compress(b"a\n"), b"\x89PNG\r\n\x1a\n\0\0\0\r", b"%PDF-1.7\n%\xe2\xe3\nx\0"]
)
def test_a_binary_file_is_refused_whatever_encoding_is_stated(data, encoding):
    with pytest.raises(TextError, match="an archive"):
        Transcoder(encoding).feed(data, final=True)


@pytest.mark.parametrize(
    ("data", "encoding"),
    [
        (b"a\nb\n\xe9", None),
        (b"a\nb\n\x81", "cp1252"),
        ("a\nb\n\ud800c".encode("utf-16", "surrogatepass"), None),
    ],
)
def test_a_failure_names_the_line(data, encoding):
    with pytest.raises(TextError, match="line 3: "):
        decode_text(data, encoding=encoding)


def test_only_properties_may_be_latin_1(tmp_path):
    for name, text in (("a.properties", "a=é"), ("a", "a=é"), ("a.yaml", "a: é")):
        (tmp_path / name).write_text(text, "latin-1")
    assert read_documents(str(tmp_path / "a.properties")) == [{"a": "é"}]
    assert load_properties(tmp_path / "a") == read_properties(tmp_path / "a") == {"a": "é"}
    with pytest.raises(Failure, match=r"line 1: .* save the file as UTF-8"):
        read_documents(str(tmp_path / "a.yaml"))
    with pytest.raises(ConnectError, match="save it as UTF-8"):
        read_small_file(tmp_path / "a")


def test_a_stray_line_among_settings_is_one_warning_without_its_text(tmp_path, caplog):
    (file := tmp_path / "client").write_text("sasl.password=first\nS3cret\n")
    assert load_properties(file) == load_properties(file) == {"sasl.password": "first"}
    assert caplog.text.count("line 2 is not NAME=VALUE") == 1
    assert "S3cret" not in caplog.text


def test_a_piped_password_is_read_right_or_refused(monkeypatch):
    def piped(encoding):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO("Zoe\r\n".encode(encoding))))
        return _password()

    assert {piped(each) for each in ("utf-8", "utf-8-sig", "utf-16", "utf-32")} == {"Zoe"}
    with pytest.raises(Failure, match="save it as UTF-8"):
        piped("utf-16-le")
