"""Time and memory of a group-by over 150-byte JSON records: `python -m benchmarks.sql [RECORDS]`."""

import json
import os
import subprocess
import sys
import tempfile
import time

from barnabas.sync import Producer
from barnabas.testing import Broker

QUERY = "select country, sum(amount) as total from orders group by 1"
ROUND = 100_000


def order(number):
    fields = {
        "id": 10**7 + number,
        "country": f"C{number % 40:02}",
        "amount": number % 1000,
        "customer": f"customer-{number * 7919 % 10**6:06}",
        "paid": number % 3 > 0,
        "note": "",
    }
    fields["note"] = os.urandom(75).hex()[: 150 - len(json.dumps(fields))]
    return json.dumps(fields).encode()


def main(records):
    values = [order(number) for number in range(min(records, ROUND))]
    rounds = records // len(values)
    with (
        tempfile.TemporaryDirectory() as data,
        Broker({"barnabas.ack.mode": "page-cache"}, directory=data) as broker,
    ):
        broker.create_topic("orders", 6)
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            for _ in range(rounds):
                producer.send_many("orders", values).result()
        command = ["-m", "barnabas", "sql", QUERY, "-o", "json", "-b", broker.bootstrap_servers]
        began = time.monotonic()
        with subprocess.Popen([sys.executable, *command], stdout=subprocess.PIPE) as process:
            output = process.stdout.read()
            _, _, usage = os.wait4(process.pid, 0)
        seconds = time.monotonic() - began
    expected = rounds * sum(number % 1000 for number in range(len(values)))
    assert sum(row["total"] for row in json.loads(output)) == expected
    print(
        f"{rounds * len(values)} records: {seconds:.1f} s, {usage.ru_utime + usage.ru_stime:.1f} CPU-s, "
        f"{usage.ru_maxrss / 1024:.0f} MB, load {os.getloadavg()[0]:.0f}"
    )


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 10_000_000)
