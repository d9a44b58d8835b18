"""`barnabas.sync.Consumer` as a member of a group."""

import sys

from barnabas import CommitRefused
from barnabas.sync import Consumer
from tests.interop.clients.barnabas_client import POLL_MS, Ears, by_partition, settings_of
from tests.interop.clients.member import Notes, now


def member(address: str, text: str) -> None:
    """See `clients.member`."""
    notes = Notes(text)
    topic, ears = notes.settings.topic, Ears(notes)
    with Consumer(listener=ears, **settings_of(notes, address)) as consumer:
        ears.consumer = consumer
        consumer.subscribe([topic])
        while not notes.leaving.is_set():
            events = consumer.get_many(timeout_ms=POLL_MS)
            if not events:
                continue
            offsets = notes.consumed(by_partition(events))
            begun = now()
            try:
                consumer.commit({(topic, each): to for each, to in offsets.items()})
            except CommitRefused:
                continue
            notes.committed(begun, offsets)


def main() -> None:
    """`member ADDRESS SETTINGS`, or `loop ADDRESS SETTINGS`."""
    verb, address, text = sys.argv[1:]
    if verb == "member":
        member(address, text)
        return
    from tests.interop.clients.barnabas_loop import blocking_loop

    blocking_loop(address, text)


if __name__ == "__main__":
    main()
