"""What users of kcat and rpk reach for, and commands that refuse to delete too much."""

import json

import pytest

from barnabas.cli.main import run as run_here
from barnabas.operations.exits import Exit
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        yield running


@pytest.fixture
def cli(broker, capfd, monkeypatch, tmp_path):
    """Runs a command in this process; returns stdout, or stderr if `code` is given."""

    def run(line, stdin="", code=None):
        (tmp_path / "stdin").write_text(stdin)
        with (tmp_path / "stdin").open() as file:
            monkeypatch.setattr("sys.stdin", file)
            monkeypatch.setenv("BARNABAS_BOOTSTRAP", broker.bootstrap_servers)
            returned = run_here(line.split())
        out, err = capfd.readouterr()
        assert returned == (code or 0), err
        return out if code is None else err

    return run


def test_the_last_n_counts_records_not_markers(broker, cli):
    with Producer(bootstrap_servers=broker.bootstrap_servers, transactional_id="x") as producer:
        producer.init_transactions()
        for number in range(5):
            with producer.transaction():
                producer.send("marked", b"%d" % number)
    eventually(lambda: len(cli("consume marked --read-committed").split()) >= 5)
    assert cli("consume marked --from -4 --until -1").split() == ["1", "2", "3"]
    assert cli("groups reset-offsets g --topic marked --to -2 --export") == "marked,0,6\n"
    cli("topics purge marked --before -2")
    assert cli("consume marked --from -100").split() == ["3", "4"]


def test_nothing_is_deleted_or_skipped_up_to_a_position_beyond_the_end(cli):
    cli("produce kept", "a\nb\n")
    for position in ("20261224", "3", "2999-01-01"):
        for line in ("topics purge kept --before", "groups reset-offsets k --topic kept --to"):
            assert "Nothing was changed" in cli(f"{line} {position}", code=Exit.USAGE)
    assert "looks like seconds" in cli("topics purge kept --before @1798000000", code=0)
    assert cli("consume kept") == "a\nb\n"


def test_a_timestamp_in_seconds_gets_a_warning(cli):
    assert "like seconds" in cli("produce old -f json", '{"timestamp":1798000000}', code=0)


@pytest.mark.parametrize(
    "start",
    [b"\x89PNG\r\n\x1a\n", b"\xff\xd8\xff\xe0", b"%PDF-1.7\n", b"PK\3\4", b"\0\0\0 ftypheic"],
)
def test_a_binary_file_is_refused_and_goes_whole_as_advised(broker, cli, tmp_path, start):
    topic, content = f"file-{start.hex()}", start + bytes(range(256))
    (tmp_path / "file").write_bytes(content)
    assert "--whole" in cli(f"produce {topic} {tmp_path}/file", code=Exit.USAGE)
    cli(f"produce {topic} {tmp_path}/file --whole")
    assert "holds up to 1 record." in cli(f"topics describe {topic} --offsets", code=0)
    with Consumer(bootstrap_servers=broker.bootstrap_servers) as consumer:
        consumer.assign({(topic, 0): 0})
        assert [event.value for event in consumer.events(until_end=True)] == [content]


def test_a_wrong_encoding_names_the_option_that_mends_it(broker, cli, tmp_path):
    cli("topics create encoded -p 1")
    for encoding, line in (("cp1252", 2), ("utf-16-le", 1)):
        (tmp_path / "t.csv").write_text("id,name\n1,Zoë\n", encoding)
        command = f"produce encoded {tmp_path}/t.csv -f csv"
        told = cli(command, code=Exit.USAGE)
        assert f"line {line}:" in told
        assert "--encoding" in told
        cli(f"{command} --encoding {encoding}", code=0)
    with Consumer(bootstrap_servers=broker.bootstrap_servers) as consumer:
        consumer.assign({("encoded", 0): 0})
        values = [event.value.decode() for event in consumer.events(until_end=True)]
    assert values == ['{"id":"1","name":"Zoë"}'] * 2


def test_unknown_bytes_are_sent_with_a_word_of_whole_and_text_is_no_image(cli, tmp_path):
    (tmp_path / "file").write_bytes(b"\xfe\1\n\2")
    assert "--whole" in cli(f"produce unknown {tmp_path}/file", code=0)
    assert "--whole" not in cli("produce words", "GIF89a is a format\nID3 too\n", code=0)


def test_a_large_file_is_checked_before_anything_is_sent(cli):
    cli("topics create checked")
    told = cli("produce checked -k :", f"k:{'v' * 1000}\n" * 2000 + "bad\n", code=Exit.USAGE)
    assert "line 2001" in told
    assert cli("consume checked") == ""


def test_csv_several_topics_and_a_copy_into_fewer_partitions(cli):
    cli("topics create wide -p 4")
    cli("produce wide -f csv --key-field id -p 3", "id;name\n7;Ann\n")
    assert "no partition 3" in cli("produce narrow -f json", cli("consume wide -o json"), code=0)
    assert sorted(cli(r"consume wide narrow -f %t/%p/%k=%s\n").split()) == [
        'narrow/0/7={"id":"7","name":"Ann"}',
        'wide/3/7={"id":"7","name":"Ann"}',
    ]


def test_lag_of_all_groups_and_offsets_through_a_file(cli, tmp_path):
    cli("produce lagging", "a\nb\nc\n")
    cli("groups reset-offsets one --topic lagging --to 2 --execute")
    (tmp_path / "o.csv").write_text(cli("groups export-offsets one"))
    cli(f"groups reset-offsets two --file {tmp_path}/o.csv --execute")
    assert cli("consume lagging -X group.id=two --until 1") == ""
    found = json.loads(cli("groups lag -o json"))
    assert [(row["group"], row["lag"]) for row in found] == [("one", 1), ("two", 1)]


def test_client_settings(broker, cli, tmp_path):
    file = tmp_path / "client.properties"
    file.write_text("max.request.size=200\nkey.serializer=a.B\nfetch.min.bytes=1\nnope=1\n")
    assert "unknown setting 'nope'" in cli(f"topics list --command-config {file}", code=0)
    produce = f"produce set --command-config {file}"
    assert "-X max.request.size" in cli(produce, "x" * 300, code=Exit.USAGE)
    cli(f"{produce} -X max.request.size=1000", "x" * 300)
    assert "did you mean 'client.id'" in cli("topics list -X client.ib=x", code=Exit.USAGE)
    with Consumer(bootstrap_servers=broker.bootstrap_servers) as consumer:
        assert consumer.end_offsets(("set", 0)) == {("set", 0): 1}


@pytest.mark.parametrize(
    "line",
    [
        "produce t -z gzip --level 10",
        "produce t --level 1",
        "produce t --key-separator=",
        "produce t --encoding hex",
        "consume t -f %q",
        "topics create t -p 99999999999",
        "consume t -X fetch.min.bytes=x",
    ],
)
def test_bad_options_are_usage_errors(cli, line):
    assert cli(line, "a\n", code=Exit.USAGE).startswith("error: ")
