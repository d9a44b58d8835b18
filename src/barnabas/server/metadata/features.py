"""Feature levels of Apache Kafka 4.4.0 (KIP-584, KIP-778): what this node supports and writes."""

from typing import NamedTuple

METADATA_VERSION = "metadata.version"
KRAFT_VERSION = "kraft.version"
TRANSACTION_VERSION = "transaction.version"
GROUP_VERSION = "group.version"
ELR_VERSION = "eligible.leader.replicas.version"
SHARE_VERSION = "share.version"
STREAMS_VERSION = "streams.version"

# The levels of metadata.version that change what is written, each with its name in Apache Kafka.
MV_MINIMUM = 7  # 3.3-IV3, the lowest level that a 4.x node runs at
MV_REGISTER_BROKER_V2 = 8  # 3.4-IV0
MV_SCRAM = 11  # 3.5-IV2
MV_NO_EPOCH_BUMP_ON_SHRINK = 12  # 3.6-IV0
MV_TRANSACTIONS = 13  # 3.6-IV1
MV_DELEGATION_TOKENS = 14  # 3.6-IV2
MV_CONTROLLER_REGISTRATION = 15  # 3.7-IV0
MV_DIRECTORY_ASSIGNMENT = 17  # 3.7-IV2
MV_ELR = 23  # 4.0-IV1
MV_CORDONED_LOG_DIRS = 30  # 4.3-IV0
MV_CIDR_ACLS = 32  # 4.4-IV1
MV_CONTROLLER_UNREGISTRATION = 33  # 4.4-IV2
MV_LATEST = 33  # the latest production level

# Features that a Barnabas broker announces in its registration. They are never finalised, and
# Kafka's controller stores them unchanged. In order, they mean that the broker reports its log ends
# (see `controller.log_comparison`), sends frequent heartbeats, and has restarted after a clean
# stop.
REPORTS_LOG_ENDS = "barnabas.log.ends"
SHORT_HEARTBEATS = "barnabas.short.heartbeats"
CLEAN_RESTART = "barnabas.clean.restart"
#: An extra broker announces this, followed by the id of its node (`nodes.py`).
NODE_PREFIX = "barnabas.node."
#: An extra broker announces this if it takes all its node's dynamic configs (`node_configs.py`).
SHARES_CONFIGS = "barnabas.shares.configs"
#: Brokers and controllers announce that they know the rules of `replica_defaults.py`.
REPLICA_DEFAULTS = "barnabas.replica.defaults"
#: They announce this, followed by a config of those rules, with their file's value as its level.
FILE_SETS = "barnabas.file."
#: The active controller adds this to the registration of a controller that is not a voter.
NO_VOTE = "barnabas.no.vote"
#: The controller finalises this while extra brokers are registered. No node announces it.
EXTRA_BROKERS = "barnabas.extra.brokers"

#: The levels of metadata.version at which records changed. A downgrade cannot go below one that the
#: cluster has reached.
_MV_CHANGES = frozenset({7, 8, 11, 13, 14, 15, 17, 23, 30, 32, 33})


class LevelRange(NamedTuple):
    """The lowest and highest level of a feature that a node supports, both inclusive."""

    min: int
    max: int


def supported_features() -> dict[str, LevelRange]:
    """The levels that a Kafka 4.4.0 node announces in ApiVersions and in its registration."""
    return {
        METADATA_VERSION: LevelRange(MV_MINIMUM, MV_LATEST),
        KRAFT_VERSION: LevelRange(0, 1),
        TRANSACTION_VERSION: LevelRange(0, 2),
        GROUP_VERSION: LevelRange(0, 1),
        ELR_VERSION: LevelRange(0, 1),
        SHARE_VERSION: LevelRange(0, 2),
        STREAMS_VERSION: LevelRange(0, 1),
    }


def initial_levels() -> dict[str, int]:
    """The finalised levels of a new 4.4 cluster, with metadata.version first.

    kraft.version is not among them. It is stored in a control record, and is 0 with static voters.
    """
    return {
        METADATA_VERSION: MV_LATEST,
        ELR_VERSION: 1,
        GROUP_VERSION: 1,
        SHARE_VERSION: 2,
        STREAMS_VERSION: 1,
        TRANSACTION_VERSION: 2,
    }


def dependencies(name: str, level: int) -> dict[str, int]:
    """The least levels of other features that `level` of a feature needs."""
    if name == ELR_VERSION and level >= 1:
        return {METADATA_VERSION: MV_ELR}
    return {}


def metadata_changed(low: int, high: int) -> bool:
    """Whether a log written at metadata.version `high` may have data that level `low` lacks."""
    return any(low < level <= high for level in _MV_CHANGES)
