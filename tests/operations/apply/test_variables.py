"""Values from `.env`, defaults for variables, and the name barnabas.yml."""

import shutil
import subprocess

import pytest

from barnabas.operations.apply.application import read_application
from barnabas.operations.apply.variables import default_file, read_dotenv
from barnabas.operations.exits import Failure

AS_IN_A_SHELL = """
# A comment
export A=1
  B=two#2   # and a comment
C='$A "as it is" # \\n'
D="${A}/${MISSING:-else} 'q' \\"q\\" \\\\ #"
E="two
lines"
F=
G=jdbc:sqlite:a.db?x=y
H= # nothing
A=again
"""


@pytest.mark.skipif(not shutil.which("sh"), reason="the shell is the oracle")
@pytest.mark.parametrize(("ending", "encoding"), [("\n", "utf-8"), ("\r\n", "utf-8-sig")])
def test_dotenv_means_what_it_means_to_a_shell(tmp_path, ending, encoding):
    (tmp_path / ".env").write_text(AS_IN_A_SHELL, encoding, newline=ending)
    script = AS_IN_A_SHELL + "printf '%s\\0' " + " ".join(f'"${name}"' for name in "ABCDEFGH")
    values = subprocess.check_output([shutil.which("sh"), "-c", script], env={}, text=True)
    assert read_dotenv(tmp_path) == dict(zip("ABCDEFGH", values.split("\0"), strict=False))


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (r"'Ann\'s'", "Ann's"),
        ("pa$$w0rd$A", "pa$$w0rd$A"),
        ("'${A}'", "file"),
        ("${IN_BOTH}", "shell"),
        ("'${:-$}{A}'", "${A}"),
    ],
)
def test_dotenv_means_what_it_means_to_python_dotenv(tmp_path, monkeypatch, text, value):
    monkeypatch.setenv("IN_BOTH", "shell")
    monkeypatch.delenv("A", raising=False)
    (tmp_path / ".env").write_text(f"A=file\nIN_BOTH=file\nBARE\nB={text}\n", "utf-16")
    assert read_dotenv(tmp_path) == {"A": "file", "IN_BOTH": "file", "B": value}


@pytest.mark.parametrize(
    "line",
    ['B="hunter', "B='hunter' x", "hunter two", "=hunter", "B=\0", "B:hunter", "'B='=hunter"],
)
def test_a_mistake_in_dotenv_names_its_line_and_no_value(tmp_path, line):
    (tmp_path / ".env").write_text(f"A=a\n\n{line}\n")
    with pytest.raises(Failure, match=r"\.env, line 3: ") as raised:
        read_dotenv(tmp_path)
    assert "hunter" not in str(raised.value)


def test_the_environment_wins_over_dotenv_and_that_over_the_default(tmp_path, monkeypatch):
    file, dotenv = tmp_path / "barnabas.yaml", tmp_path / ".env"
    file.write_text("connectors: {a: {connector.class: X, url: {env: URL, default: third}}}")

    def read():
        application = read_application(str(file))
        return application.connectors[0].config["url"], list(application.fallbacks.values())

    monkeypatch.delenv("URL", raising=False)
    dotenv.mkdir()
    assert read() == ("third", ["its default"])
    dotenv.rmdir()
    dotenv.write_text("URL = second")
    assert read() == ("second", ["its value in .env"])
    dotenv.write_text("It is not even read.")
    monkeypatch.setenv("URL", "first")
    assert read() == ("first", [])


def test_a_password_has_no_default(tmp_path):
    (file := tmp_path / "a.yaml").write_text("users: {a: {password: {env: A, default: b}}}")
    with pytest.raises(Failure, match="line 1: a secret can't have a default"):
        read_application(str(file))


def test_the_other_ending_is_found(tmp_path):
    found = [default_file(tmp_path).name]
    for name in ("barnabas.yml", "barnabas.yaml"):
        (tmp_path / name).touch()
        found.append(default_file(tmp_path).name)
    assert found == ["barnabas.yaml", "barnabas.yml", "barnabas.yaml"]


def test_values_that_double_on_each_line_are_refused_before_they_are_expanded(tmp_path):
    (tmp_path / ".env").write_text("A=a\n" + "A=${A}${A}\n" * 24)
    with pytest.raises(Failure, match=r"line 1\d: the value is too long"):
        read_dotenv(tmp_path)
