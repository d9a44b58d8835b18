"""The same samples reach a string, Prometheus and OpenTelemetry."""

import os
import pickle
import re
from decimal import Decimal

import pytest
from opentelemetry import metrics as otel
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader, Sum

import barnabas
from barnabas import sync
from barnabas.metrics import Metrics, Sample, collect, exporters, instrument, serve
from barnabas.metrics.names import DESCRIPTIONS
from tests.metrics.scraping import get, parsed, scrape
from tests.support.paths import REPOSITORY

PAGE = (REPOSITORY / "docs" / "monitoring.md").read_text("utf-8")
PROGRAMS = re.findall(r"(?s)```python\n(.*?)```", PAGE)
LAG = "kafka_consumer_consumer_fetch_manager_metrics_records_lag"
SENT = "kafka_producer_producer_metrics_record_send_total"


class Part:
    def __init__(self, *samples):
        self.samples, self.reads = samples, 0

    def metrics(self):
        self.reads += 1
        return Metrics(self.samples)


@pytest.fixture
def reader():
    return InMemoryMetricReader()


@pytest.fixture
def provider(reader, monkeypatch):
    monkeypatch.setattr(exporters, "_instruments", {})
    return MeterProvider([reader], shutdown_on_exit=False)


def exported(reader):
    data = reader.get_metrics_data()
    found = (
        [m for r in data.resource_metrics for s in r.scope_metrics for m in s.metrics]
        if data
        else []
    )
    assert all(isinstance(each.data, Sum) == each.name.endswith("_total") for each in found)
    points = ((each.name, point) for each in found for point in each.data.data_points)
    return in_order(Sample(name, dict(point.attributes), point.value) for name, point in points)


def in_order(samples):
    return sorted((name, sorted(labels.items()), value) for name, labels, value in samples)


def test_a_value_is_found_by_name_suffix_and_summed():
    found = Metrics([Sample("a_lag", {"p": p}, 10 + p) for p in (0, 1)] + [Sample("b_lag", {}, 1)])
    assert (found.value("a_lag"), found.value("lag", p=1), found.value("b_lag")) == (21, 11, 1)
    for name, text in [("lag", "a_lag or b_lag"), ("ag", "no sample")]:
        with pytest.raises(KeyError, match=text):
            found.value(name)
    assert pickle.loads(pickle.dumps(found)).samples == found.samples


@pytest.mark.parametrize("name", ['a"} 1\nfake{b="', "back\\n", "é ☃\r", ""])
def test_any_text_in_a_label_value_survives_export_and_parsing(name):
    found = barnabas.Consumer(client_id="c", group_id=name or None).metrics()
    assert parsed(found).samples == found.samples
    assert {each.labels["group_id"] for each in found.samples} == {name}


def test_a_lone_surrogate_does_not_break_a_scrape():
    assert b"udcff" in Metrics([Sample("a", {"file": "\udcff"}, 1)]).encode()


def test_clients_with_the_same_id_have_separate_series():
    found = parsed(collect(*(barnabas.Producer() for _ in range(3))))
    assert [each.labels.get("duplicate") for each in found.samples if each.name == SENT] == [
        None,
        "1",
        "2",
    ]
    assert collect(barnabas.Producer(), barnabas.Producer()).count(f"# TYPE {SENT} counter") == 1


@pytest.mark.parametrize(
    "wrong", [9400, [Part()], barnabas.Producer], ids=["port", "list", "class"]
)
def test_serve_refuses_an_object_without_metrics(wrong):
    with pytest.raises(TypeError, match="metrics"):
        serve(wrong, port=0)


def test_the_port_serves_current_values_and_refuses_other_paths_and_hosts(caplog):
    part = Part(Sample("a", {}, 1))
    with serve(part, port=0) as server:
        assert scrape(server.url).value("a") == 1
        part.samples = [Sample("a", {}, 2)]
        assert scrape(server.url).value("a") == 2
        assert get(server.url + "/more")[0] == 404
        assert get(server.url, Host="example.test")[0] == 403
        with pytest.raises(OSError, match=f"metrics on 127.0.0.1:{server.port}: Address already"):
            serve(part, port=server.port)
        part.samples = None
        assert get(server.url)[0] == 500
        assert "could not be read" in caplog.text
    server.close()


def test_opentelemetry_gets_what_prometheus_gets(settings, topic, reader, provider):
    with sync.Producer(settings) as producer, instrument(producer, meter_provider=provider):
        producer.send_many(topic, [b"x"] * 7).result()
    assert exported(reader) == []
    with instrument(producer, meter_provider=provider):
        assert exported(reader) == in_order(producer.metrics().samples)
        assert (SENT, [("client_id", "barnabas")], 7) in exported(reader)


def test_series_follow_the_samples_and_each_part_is_read_once_per_collection(reader, provider):
    first, second = Part(), Part(Sample("own_total", {}, 1))
    instrument(first, meter_provider=provider)
    assert exported(reader) == []
    instrument(second, meter_provider=provider)
    for partition in "012":
        first.samples, first.reads = [Sample(LAG, {"partition": partition}, 5)], 0
        assert exported(reader) == [(LAG, [("partition", partition)], 5), ("own_total", [], 1)]
        assert first.reads == 1


def test_a_counter_never_takes_over_the_series_of_another_part(reader, provider):
    first, second, third = (Part(Sample(SENT, {}, value)) for value in (1, 1000, 5000))
    leaving = instrument(first, meter_provider=provider)
    instrument(second, meter_provider=provider)
    assert exported(reader) == [(SENT, [], 1), (SENT, [("duplicate", "1")], 1000)]
    leaving.close()
    instrument(third, meter_provider=provider)
    assert exported(reader) == [
        (SENT, [("duplicate", "1")], 1000),
        (SENT, [("duplicate", "2")], 5000),
    ]


def test_a_part_that_is_given_twice_counts_once(reader, provider):
    part = Part(Sample(SENT, {}, 7))
    assert collect(part, part).value(SENT) == 7
    with instrument(part, meter_provider=provider):
        instrument(part, meter_provider=provider)
        assert exported(reader) == [(SENT, [], 7)]
    assert exported(reader) == [(SENT, [], 7)]


def test_a_part_that_fails_does_not_hide_the_others(reader, provider, caplog):
    failing = Part()
    instrument(failing, Part(Sample(SENT, {}, 7)), meter_provider=provider)
    failing.samples = None
    assert exported(reader) == [(SENT, [], 7)]
    assert "The metrics of a Part could not be read" in caplog.text


def test_any_kind_of_number_is_written_as_prometheus_reads_it():
    values = {"a": True, "b": Decimal("1.5"), "c": 2**63}
    lines = Metrics(Sample(name, {}, value) for name, value in values.items()).splitlines()
    assert lines[1::2] == ["a 1", "b 1.5", f"c {2**63}"]


@pytest.mark.parametrize(
    ("sample", "text"),
    [
        (Sample("my-lag", {}, 1), "'my-lag' cannot name"),
        (Sample("a", {"k8s.pod": "x"}, 1), "'k8s.pod' cannot name"),
        (Sample("a", {"__name__": "x"}, 1), "'__name__' cannot name"),
        (Sample("a", {}, None), "value of a must be a number"),
    ],
)
def test_a_sample_that_would_spoil_a_scrape_is_refused(sample, text):
    with pytest.raises(ValueError, match=text):
        Metrics([sample])


def test_a_forked_process_does_not_wait_for_its_parents_thread(monkeypatch):
    with serve(port=0) as server, monkeypatch.context() as forked:
        inner = server._server
        forked.setattr(inner, "_pid", os.getppid())
        forked.setattr(inner, "shutdown", lambda: pytest.fail("it would wait for ever"))
        forked.setattr(inner, "server_close", lambda: None)
        server.close()


def test_the_global_provider_may_be_set_between_two_calls(reader, provider, monkeypatch):
    proxy = otel._internal._ProxyMeterProvider()
    monkeypatch.setattr(otel, "get_meter_provider", lambda: proxy)
    instrument(Part(Sample(LAG, {"partition": 0}, 1)))
    proxy.on_set_meter_provider(provider)
    monkeypatch.setattr(otel, "get_meter_provider", lambda: provider)
    instrument(Part(Sample(LAG, {"partition": 1}, 2)))
    assert [value for *_, value in exported(reader)] == [1, 2]


@pytest.mark.parametrize("number", range(2))
def test_the_programs_in_the_docs_run(broker, topic, number, monkeypatch):
    monkeypatch.setattr(exporters, "_instruments", {})
    code = PROGRAMS[number].replace("localhost:9092", broker.bootstrap_servers)
    code = re.sub("orders|visits", topic, code)
    exec(code.replace("port=9400", "port=0"), {"__name__": "__main__"})


def test_the_docs_list_every_metric():
    page = (REPOSITORY / "docs" / "reference" / "metrics.md").read_text("utf-8")
    listed = dict(re.findall(r"(?m)^\| `(\w+)` \| (.*) \|$", page))
    assert listed == DESCRIPTIONS
    assert len(PROGRAMS) == 2
