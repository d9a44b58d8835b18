"""The quorum-state file, which keeps a node's epoch, leader and vote over a restart.

The file is one line of JSON in Kafka's format. Data version 0 is used with static voters, and
version 1 with dynamic voters (kraft.version 1).
"""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

from barnabas.server.metadata_store.raft.errors import QuorumError
from barnabas.server.metadata_store.raft.types import NO_NODE, ReplicaKey
from barnabas.wire import uuids

LATEST_DATA_VERSION = 1

EMPTY = "empty"
"""A value of `catching_up`: the node started on an empty disk. It is either new, or has lost its
votes and its log.
"""
DAMAGED = "damaged"
"""A value of `catching_up`: the node has lost a part of its log."""


class ElectionState(NamedTuple):
    """The state that a node must not forget: its epoch, that epoch's leader, and its vote.

    `catching_up` is EMPTY or DAMAGED while the node may lack committed records that it once
    acknowledged, and "" otherwise. It restricts voting (see `QuorumNode.may_vote_for`), and is
    stored so that a restart does not lift the restriction. Apache Kafka ignores that field.
    """

    epoch: int
    leader_id: int = NO_NODE
    voted: ReplicaKey | None = None
    catching_up: str = ""

    def voted_for(self, key: ReplicaKey) -> bool:
        """Whether this node voted for `key`.

        A vote from data version 0 has no directory id, so only the node ids are compared.
        """
        if self.voted is None or self.voted.id != key.id:
            return False
        return self.voted.directory_id in (uuids.ZERO, key.directory_id)


def encode_election(
    state: ElectionState, *, kraft_version: int, voter_ids: Sequence[int] = ()
) -> bytes:
    """Encode the quorum-state file.

    With kraft.version 0 the file lists the static voters. With version 1 it has instead the
    directory id of the candidate that got the vote.
    """
    voted = state.voted
    data: dict[str, Any]
    if kraft_version == 0:
        data = {
            "clusterId": "",
            "leaderId": state.leader_id,
            "leaderEpoch": state.epoch,
            "votedId": NO_NODE if voted is None else voted.id,
            "appliedOffset": 0,
            "currentVoters": [{"voterId": voter_id} for voter_id in voter_ids],
            "data_version": 0,
        }
    else:
        directory = uuids.ZERO if voted is None else voted.directory_id
        data = {
            "leaderId": state.leader_id,
            "leaderEpoch": state.epoch,
            "votedId": NO_NODE if voted is None else voted.id,
            "votedDirectoryId": uuids.to_text(directory),
            "data_version": 1,
        }
    if state.catching_up:
        data["catchingUp"] = state.catching_up
    return json.dumps(data, separators=(",", ":")).encode()


def decode_election(content: bytes) -> ElectionState:
    """Decode the quorum-state file.

    Raises QuorumError if it is unreadable. A default state would be unsafe, because the file may
    hold a vote, and the node could then vote twice in one epoch.
    """
    try:
        data = json.loads(content)
        version = data["data_version"]
        if version not in (0, 1):
            raise QuorumError(
                f"quorum-state has data_version {version}; 0 to {LATEST_DATA_VERSION} are known"
            )
        directory = data.get("votedDirectoryId", "") if version == 1 else ""
        voted_id = _integer(data["votedId"])
        voted = ReplicaKey(voted_id, uuids.from_text(directory) if directory else uuids.ZERO)
        return ElectionState(
            _integer(data["leaderEpoch"]),
            _integer(data["leaderId"]),
            None if voted_id == NO_NODE else voted,
            str(data.get("catchingUp", "")),
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise QuorumError(f"quorum-state cannot be read: {error}") from error


def static_voter_ids(content: bytes) -> list[int]:
    """The static voters that a quorum-state file of version 0 lists; empty for any other content."""
    try:
        return [_integer(voter["voterId"]) for voter in json.loads(content)["currentVoters"]]
    except ValueError, KeyError, TypeError:
        return []


def _integer(value: Any) -> int:
    if type(value) is not int:
        raise TypeError(f"{value!r} is not a number")
    return value
