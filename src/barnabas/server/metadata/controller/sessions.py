"""The active controller's record of each broker's last heartbeat and applied metadata offset.

A broker's *session* lasts for a timeout after its last heartbeat, and the broker is fenced when it
expires. A broker can announce in its registration that it sends *short heartbeats*, which means
more frequent ones. It then gets a *short* session, so that it is replaced sooner.

This state is not in the log. A new active controller starts from the registrations in its image,
and gives every unfenced broker a fresh session.
"""

from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.features import SHORT_HEARTBEATS
from barnabas.server.metadata.image import BrokerRegistration, MetadataImage

UNKNOWN_OFFSET = (1 << 63) - 1
FORMER_CONTROLLER_MS = 500
"""The time left in the short session of the former controller's broker, after a failover. That
node's silence caused the election, so it does not get a full session.
"""


class _Session:
    __slots__ = (
        "contact_ms",
        "epoch",
        "heartbeats",
        "metadata_offset",
        "registered_at",
        "short",
        "shutdown_at",
    )

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch
        self.contact_ms: int | None = None
        self.heartbeats = 0
        self.metadata_offset = -1
        self.registered_at = UNKNOWN_OFFSET
        self.short = False
        self.shutdown_at = -1


class BrokerSessions:
    """The sessions of all brokers, by broker id. Times are on the monotonic clock.

    `timeout_ms` is broker.session.timeout.ms. `short_ms`, if given, is the timeout for brokers that
    registered with short heartbeats. `expired` adds `grace_ms` to either.
    """

    __slots__ = ("_sessions", "grace_ms", "short_ms", "timeout_ms")

    def __init__(self, timeout_ms: int, short_ms: int | None = None) -> None:
        self.timeout_ms = timeout_ms
        self.short_ms = short_ms
        self.grace_ms = 0
        self._sessions: dict[int, _Session] = {}

    def activate(
        self,
        image: MetadataImage,
        now_ms: int,
        *,
        own_broker_id: int | None = None,
        former_controller: int | None = None,
    ) -> None:
        """Start the sessions afresh, because this node has become the active controller on `image`.

        `own_broker_id` is the broker in this process, if it has not registered yet. The previous
        process with that id must be dead, or its directories would still be locked. So it gets no
        session, and the new process can register without waiting for one to expire. (Kafka does
        wait.)
        """
        self._sessions.clear()
        for broker in image.cluster.brokers.values():
            session = self._sessions[broker.id] = _Session(broker.epoch)
            session.registered_at = image.provenance.offset
            if broker.in_controlled_shutdown and not broker.fenced:
                session.shutdown_at = image.provenance.offset
            if not broker.fenced and broker.id != own_broker_id:
                session.contact_ms = now_ms
            self._adopt(session, broker)
            if session.contact_ms is not None and session.short:
                if broker.id == former_controller:
                    session.contact_ms -= self._timeout(session) - FORMER_CONTROLLER_MS
                elif broker.id not in image.cluster.controllers:
                    # This broker took no part in the election, and needs time to find the new
                    # controller.
                    session.contact_ms += self._timeout(session)

    def _adopt(self, session: _Session, broker: BrokerRegistration) -> None:
        session.short = self.short_ms is not None and SHORT_HEARTBEATS in broker.features

    def _timeout(self, session: _Session | None) -> int:
        short = session is not None and session.short
        return self.short_ms if short and self.short_ms is not None else self.timeout_ms

    def timeout_of(self, broker_id: int) -> int:
        """How many milliseconds a broker may be silent before its session expires."""
        return self._timeout(self._sessions.get(broker_id))

    def lease_ms(self, broker_id: int, lead_ms: int | None, *, own: bool) -> int:
        """For how long neither this controller nor the next will fence a broker for silence.

        The time counts from the heartbeat that has just arrived. `lead_ms` is how long this
        controller is sure to stay active, or None for ever. `own` is true if the broker runs in
        this controller's process.
        """
        session = self._sessions.get(broker_id)
        if session is None or lead_ms == 0:
            return 0
        if own and session.short and lead_ms is not None:
            return min(self._timeout(session), lead_ms + FORMER_CONTROLLER_MS)
        return self._timeout(session)

    def committed(self, new: MetadataImage, delta: MetadataDelta) -> None:
        """Update the sessions from committed changes to registrations.

        This records the offsets for `registered_at` and `shutdown_at`.
        """
        if delta.cluster is None:
            return
        offset = new.provenance.offset
        for broker_id, broker in delta.cluster.brokers.changes.items():
            if broker is None:
                self._sessions.pop(broker_id, None)
                continue
            before = delta.image.cluster.brokers.get(broker_id)
            session = self._sessions.get(broker_id)
            if session is None or session.epoch != broker.epoch:
                session = self._sessions[broker_id] = _Session(broker.epoch)
            self._adopt(session, broker)
            # Only a new registration changes the first six fields: id, epoch, incarnation,
            # endpoints, features and rack.
            if before is None or before[:6] != broker[:6]:
                session.registered_at = offset
            if broker.fenced or not broker.in_controlled_shutdown:
                session.shutdown_at = -1
            elif session.shutdown_at < 0:
                session.shutdown_at = offset

    def touch(self, broker_id: int, epoch: int, metadata_offset: int, now_ms: int) -> None:
        """Record a heartbeat, which starts or renews the broker's session."""
        session = self._sessions.get(broker_id)
        if session is None or session.epoch != epoch:
            session = self._sessions[broker_id] = _Session(epoch)
        session.contact_ms = now_ms
        session.heartbeats += 1
        session.metadata_offset = metadata_offset

    def applied(self, broker_id: int, metadata_offset: int) -> None:
        """Record how far a broker has applied the metadata, when that is known without a heartbeat."""
        session = self._sessions.get(broker_id)
        if session is not None:
            session.metadata_offset = max(session.metadata_offset, metadata_offset)

    def keep_alive(self, broker_id: int, now_ms: int) -> None:
        """Renew a running session, when the broker is known to be alive without a heartbeat."""
        session = self._sessions.get(broker_id)
        if session is not None and session.contact_ms is not None:
            session.contact_ms = max(session.contact_ms, now_ms)

    def extend(self, now_ms: int) -> None:
        """Renew every running session."""
        for broker_id in self._sessions:
            self.keep_alive(broker_id, now_ms)

    def heartbeats(self, broker_id: int) -> int:
        """How many heartbeats this controller has received from a broker in its current epoch."""
        session = self._sessions.get(broker_id)
        return 0 if session is None else session.heartbeats

    def end(self, broker_id: int) -> None:
        """End the session of a broker that was fenced or is gone."""
        session = self._sessions.get(broker_id)
        if session is not None:
            session.contact_ms = None

    def valid(self, broker_id: int, epoch: int, now_ms: int) -> bool:
        """Whether a broker has an unexpired session in this epoch."""
        session = self._sessions.get(broker_id)
        return (
            session is not None
            and session.epoch == epoch
            and session.contact_ms is not None
            and now_ms - session.contact_ms < self._timeout(session)
        )

    def registered_at(self, broker_id: int) -> int:
        """The metadata offset that a broker must reach to have applied its own registration.

        It is `UNKNOWN_OFFSET`, which no broker reaches, until the registration is committed.
        """
        session = self._sessions.get(broker_id)
        return UNKNOWN_OFFSET if session is None else session.registered_at

    def shutdown_at(self, broker_id: int) -> int:
        """The metadata offset that all active brokers must reach before this one may shut down."""
        session = self._sessions.get(broker_id)
        if session is None or session.shutdown_at < 0:
            return UNKNOWN_OFFSET
        return session.shutdown_at

    def lowest_active_offset(self, image: MetadataImage) -> int:
        """The lowest metadata offset of any active broker; `UNKNOWN_OFFSET` if none is active."""
        offsets = [
            session.metadata_offset
            for broker_id, session in self._sessions.items()
            if image.cluster.active(broker_id)
        ]
        return min(offsets, default=UNKNOWN_OFFSET)

    def expired(self, now_ms: int) -> list[int]:
        """Brokers whose session ran out, in order of their ids."""
        return sorted(
            broker_id
            for broker_id, session in self._sessions.items()
            if session.contact_ms is not None
            and now_ms - session.contact_ms >= self._timeout(session) + self.grace_ms
        )
