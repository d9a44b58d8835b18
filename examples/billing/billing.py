"""A billing service: members of one group share the orders, and each keeps accounts of its own."""

import json
from collections import Counter

from barnabas.sync import Consumer, Producer

TEN_MINUTES_MS = 600_000


class Shop:
    """Puts orders into a topic, by customer."""

    def __init__(self, bootstrap_servers: str, topic: str) -> None:
        self._topic = topic
        self._producer = Producer({"bootstrap.servers": bootstrap_servers, "linger.ms": 0})

    def order(self, customer: str, cents: int, partition: int | None = None) -> None:
        """A customer orders something. Returns when the order is safe."""
        value = json.dumps({"customer": customer, "cents": cents}).encode()
        self._producer.send(self._topic, value, key=customer.encode(), partition=partition).result()

    def close(self) -> None:
        """The shop closes."""
        self._producer.close()


class Biller:
    """One of those who write bills. A bill may take long: its session lasts ten minutes."""

    def __init__(self, bootstrap_servers: str, topic: str, group: str = "billing") -> None:
        self.bills: Counter[str] = Counter()
        self.consumer = Consumer(
            topic,
            bootstrap_servers=bootstrap_servers,
            group_id=group,
            enable_auto_commit=False,
            session_timeout_ms=TEN_MINUTES_MS,
            heartbeat_interval_ms=TEN_MINUTES_MS // 10,
        )

    @property
    def desks(self) -> list[int]:
        """The partitions that it works on."""
        return [partition for _, partition in self.consumer.assignment()]

    def work(self, orders: int) -> None:
        """Bill so many orders, and commit."""
        while orders > 0:
            events = self.consumer.get_many(orders, timeout_ms=10_000)
            if not events:
                raise TimeoutError(f"{orders} orders did not come")
            for event in events:
                order = json.loads(event.value or b"")
                self.bills[order["customer"]] += order["cents"]
            orders -= len(events)
        self.consumer.commit()

    def close(self) -> None:
        """Go home in an orderly way."""
        self.consumer.close()
