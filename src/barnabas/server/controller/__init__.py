"""The active controller's runtime, and each broker's side of its dealings with the controller.

The decisions are pure functions in `server/metadata/controller/`. This package supplies their
timers, connections and in-memory state. Begin with `lifecycle.py` (a broker's side) and
`controller.py` (the controller's side).

How a leader is replaced after a crash:

1. The broker's heartbeats stop. The controller fences it when its session expires (`timeouts.py`),
   or sooner if its port refuses connections (`fast_fencing.py`). The session timeout is 2 s by
   default. It is Kafka's 9 s for Kafka's own brokers, and for a broker that sets only
   `broker.heartbeat.interval.ms`.
2. Fencing removes the broker from its ISRs. Each partition that it led gets a new leader from the
   ISR or, if the ISR is empty, from the eligible leader replicas (ELR, KIP-966).
3. The brokers apply the committed records. The new leader starts a leader epoch, and its followers
   truncate their logs to match (`server/replicas/`).
4. If no replica in the ISR or the ELR is available, the partition has no leader. A broker that
   restarts is not trusted to lead, because its disk may be an old copy. Instead the replicas report
   where their logs end (`log_ends.py`), and the controller elects the longest log
   (`leader_recovery.py`).

A fenced broker may in fact be alive, and still believe that it leads. So each heartbeat response
grants a *lease*: a time during which no controller will fence the broker for silence (`lease.py`).
A leader without a lease acknowledges only committed records, even with acks=1. Any cleanly elected
successor has those records, so failover never waits for a lease to end.

Fencing on a refused port does not wait for the lease either. That is safe because the lease only
protects what a running leader acknowledges. The controller counts a refusal only at an address that
has accepted a connection in the broker's current epoch, so the refusal shows that the process is
gone and can acknowledge nothing more. It also drops the fencing if a heartbeat arrives during the
probe. If the broker is alive after all, as behind a new firewall rule, acks=all is still safe: this
fencing elects cleanly, and an unclean election waits for the session timeout. But the broker may
then acknowledge acks=1 writes that are lost, until it learns of the fencing or its lease ends.

How a leader is replaced by plan:

- For a preferred election or a reassignment, the controller first warns the leader in a heartbeat
  response. It elects the successor once the leader has confirmed that it acknowledges only
  committed records (`handover.py`).
- In a controlled shutdown, the broker gives up its lease and asks to stop. The controller moves its
  leaderships, and lets it stop when the other brokers have seen the new leaders (`lifecycle.py`).

The other modules:

- Reaching the controller: `channel.py` for a node's requests, and `forwarding.py` for a client's.
- Restarts and restores: `restart.py`, `restored_metadata.py` and `seen_metadata.py`.
- Moving replicas when brokers come and go: `balancer.py`.
- Topics: `topic_creation.py`, `auto_creation.py`, `internal_topics.py` and `topics.py`.
- Configs: `config_schema.py` and `config_size_limit.py`.
- Smaller services: `late_heartbeats.py`, `producer_ids.py`, `token_expiry.py` and
  `zookeeper_mode.py`.
"""
