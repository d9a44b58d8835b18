"""A recording replays an answer only for the same question to the same program."""

import pytest

from tests.interop.recording import Recording


@pytest.fixture
def pom(tmp_path):
    path = tmp_path / "pom.xml"
    path.write_text("<artifactId>oracle</artifactId> <version>1</version>")
    recording = Recording("r", path, folder=tmp_path)
    recording.answer("question", lambda: b"first")
    recording.compared("large", lambda: "first", "first")
    recording.save()
    return path


def reopened(pom):
    recording = Recording("r", pom, folder=pom.parent)
    recording.load()
    return recording


def test_only_an_unrecorded_request_reaches_the_program(pom):
    recording = reopened(pom)
    assert recording.answer("question", lambda: b"second") == b"first"
    assert recording.answer("another", lambda: b"second") == b"second"
    assert recording.asked == 1


def test_a_new_version_of_the_program_is_run_again(pom):
    pom.write_text(pom.read_text().replace("1", "2"))
    assert reopened(pom).answer("question", lambda: b"second") == b"second"


def test_a_result_that_differs_from_the_stored_hash_is_compared_with_real_output(pom):
    assert reopened(pom).compared("large", pytest.fail, "first") == "first"
    assert reopened(pom).compared("large", lambda: "first", "wrong") == "first"
