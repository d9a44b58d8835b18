"""Tests the whole application in one process, with the fixtures of Barnabas's pytest plugin."""

import sqlite3
from contextlib import closing

import api
import invoices
import pytest
import revenue
from fastapi.testclient import TestClient

from barnabas.streams import KafkaStreams
from barnabas.sync import Admin

ORDERS = [
    {"shop": "harbour", "email": "kim@example.org", "amount": "19.99", "at": "09:30:05"},
    {"shop": "harbour", "email": "nobody", "amount": "5.01", "at": "09:30:40"},
    {"shop": "harbour", "email": "lee@example.org", "amount": "7", "at": "09:31:00"},
]


@pytest.fixture
def admin(kafka_application, monkeypatch, tmp_path):
    """A node with the topics and queues of barnabas.yaml, on which the API has stored the orders."""
    monkeypatch.chdir(tmp_path)
    with TestClient(api.app) as client:
        for each in ORDERS:
            order = each | {"placed": f"2026-11-02T{each['at']}Z"}
            assert client.post("/orders", json=order).status_code == 201
    with Admin(bootstrap_servers=kafka_application.bootstrap_servers) as admin:
        yield admin


def test_orders_with_an_address_get_an_invoice(admin, capsys):
    assert admin.group_lag("invoices").total == 3
    invoices.main(until_empty=True)
    sent = [line.split()[-1] for line in capsys.readouterr().out.splitlines()]
    assert sorted(sent) == ["kim@example.org", "lee@example.org"]


@pytest.mark.usefixtures("admin")
def test_each_minute_has_a_row_in_the_database(connect_worker, kafka_application_file):
    KafkaStreams(revenue.topology, application_id="revenue").run(until_drained=True)
    connect_worker.add(kafka_application_file)
    connect_worker.drain()
    with closing(sqlite3.connect("shop.db")) as database:
        rows = database.execute("select orders, amount from revenue order by minute").fetchall()
    assert rows == [(2, 25), (1, 7)]
