"""Errors of the quorum."""

LOST_VOTERS = (
    "Most controllers have probably lost their disks, or run on old copies, and went on without "
    "this node's metadata. Keep this node's disk: it may hold the only copy. Stop all nodes. "
    "Give the other controllers empty directories with `barnabas format`, run `barnabas "
    "recover-metadata` for each, and start all (docs/quorum.md, Replace a disk)."
)


class QuorumError(Exception):
    """A safety rule of the quorum is broken, as by two leaders in one epoch. The node must stop."""
