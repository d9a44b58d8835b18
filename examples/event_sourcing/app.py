"""Customer accounts whose truth is a topic of events: `python app.py HOST:PORT`."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any

from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, Processor, Record, Stores, StreamsBuilder, Topology

NEW = {"version": 0, "cents": 0}
SNAPSHOT_EVERY = 20


def decide(account: Any, command: Any) -> Any:
    """The event that a command causes, or the reason why it is refused."""
    if command["expected_version"] != account["version"]:
        return command | {"refused": "another writer came first"}
    if account["cents"] + command["cents"] < 0:
        return command | {"refused": "the refund exceeds all purchases"}
    return {
        "type": "refunded" if command["cents"] < 0 else "purchased",
        "version": account["version"] + 1,
        **{name: command[name] for name in ("item", "cents", "time")},
    }


def fold(events: Iterable[Any], account: Any = NEW) -> Any:
    """The state after these events. Those that a snapshot already includes are skipped."""
    for event in events:
        if event["version"] > account["version"]:
            account = {"version": event["version"], "cents": account["cents"] + event["cents"]}
    return account


class Handler(Processor[str, Any, str, Any]):
    """The only writer of events. All commands of an account reach the same task, in order."""

    def init(self, context: Any) -> None:
        """Open the store of accounts."""
        self.accounts = context.store("accounts")

    def process(self, record: Any) -> None:
        """Decide, and forward the outcome with the state after it."""
        account = self.accounts.get(record.key) or NEW
        outcome = {"account": record.key} | decide(account, record.value)
        if "refused" not in outcome:
            account = fold([outcome], account)
            self.accounts.put(record.key, account)
        self.context.forward(Record(record.key, (outcome, account), record.timestamp))


def topology() -> Topology:
    """commands → events, refusals, snapshots."""
    builder = StreamsBuilder()
    accounts = Stores.key_value("accounts", key=String(), value=Json(), caching=True)
    commands = builder.stream("commands", key=String(), value=Json())
    outcomes = commands.process(Handler, stores=[accounts]).split()
    refused = outcomes.branch(lambda _key, pair: "refused" in pair[0])
    accepted = outcomes.default_branch()
    refused.map_values(lambda pair: pair[0]).to("refusals")
    accepted.map_values(lambda pair: pair[0]).to("events")
    (
        accepted.map_values(lambda pair: pair[1])
        .filter(lambda _key, account: account["version"] % SNAPSHOT_EVERY == 0)
        .to("snapshots")
    )
    return builder.build()


if __name__ == "__main__":
    KafkaStreams(
        topology(),
        application_id="accounts",
        bootstrap_servers=sys.argv[1],
        processing_guarantee="exactly_once_v2",
        state_dir="state",
        http_listener=sys.argv[2] if sys.argv[2:] else None,  # a port for the console's --streams
    ).run()
