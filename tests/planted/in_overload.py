"""Bugs that only lasting load shows. Simulated clusters have to find them."""

from tests.planted.bug import Bug

KIND = "tests/server/replicas/test_simulated_overload.py::test_each_kind_with_more_seeds"
PACING = "tests/server/replicas/test_pacing.py::"
READ_AHEAD = "tests/server/replicas/test_read_ahead.py::test_a_follower_reads_ahead_only_from_a_leader_that_knows_the_tag"
ROUTES = "tests/server/log/test_routes.py::"
REPLICA = "server/datapath/state/replica.py"

BUGS = (
    Bug(
        "producers run ahead of the followers",
        "Nothing slows a producer down, so its backlog delays writes, or pushes followers out of the ISR.",
        "server/datapath/state/pace.py",
        "return self.awaited or self.room <= 0",
        "return False",
        (f"{KIND}[flood]", f"{KIND}[flood_without_acks]"),
        "left: |waited: ",
    ),
    Bug(
        "a follower must catch up in one fetch",
        "Every fetch sets a new goal, so a follower with more than one fetch's worth never meets it.",
        REPLICA,
        "            self.goal, self.goal_ms = leader_end, now_ms\n        self.end_offset",
        "            self.goal_ms = now_ms\n        self.goal = leader_end\n        self.end_offset",
        (f"{KIND}[flood]", f"{KIND}[flood_without_acks]"),
        "left: ",
    ),
    Bug(
        "writes wait for a returning broker",
        "The high watermark waits for a follower outside the ISR until it has copied its backlog.",
        REPLICA,
        "JOIN_MS: Final = 500",
        "JOIN_MS: Final = 45_000",
        (f"{KIND}[backlog]",),
        "waited: ",
    ),
    Bug(
        "a catching-up replica fills the response",
        "Writes to a broker's in-sync partitions wait behind the backlog of its other ones.",
        "server/datapath/replicas/follower_fetch.py",
        "return min(response_bytes // 2, self._pace.catch_up_bytes)",
        "return response_bytes",
        (PACING + "test_a_partition_in_sync_does_not_wait_for_the_backlog_of_others",),
        "waited",
    ),
    Bug(
        "a crawling follower sets the pace",
        "Producers wait for a follower however slow it is, until a whole lag time has passed.",
        REPLICA,
        "slow = spare and 0 < pace.best_rate * OUTPACED < fastest",
        "slow = False",
        ("tests/server/datapath/state/test_pace.py::test_which_followers_set_the_pace",),
    ),
    Bug(
        "a degraded follower sets the pace",
        "A follower that producers wait for meets its goals, and so limits them for ever.",
        "server/replicas/degraded.py",
        "SLOWER: Final = 3",
        "SLOWER: Final = 1000",
        (f"{KIND}[degraded_follower]",),
        "stayed: ",
    ),
    Bug(
        "a degraded follower flaps",
        "It rejoins each partition that it catches up with, and holds that back again.",
        "server/replicas/degraded.py",
        "return follower_id in self.slow_ms and",
        "return False and",
        (f"{KIND}[degraded_follower]",),
        "flapped: ",
    ),
    Bug(
        "light producers queue behind bulk requests",
        "A write of 100 bytes with acks=1 waits until the followers have room.",
        "server/replicas/pacing.py",
        "if finish > self._served or",
        "if True or",
        (f"{KIND}[flood]",),
        "bystander: ",
    ),
    Bug(
        "acks=1 waits for a stuck follower",
        "A follower that has stopped fetching blocks writes that never asked for it.",
        REPLICA,
        "stuck = pace.gives_way(now_ms)",
        "stuck = False",
        ("tests/server/datapath/state/test_pace.py::test_which_followers_set_the_pace",),
    ),
    Bug(
        "reading ahead acknowledges",
        "A leader counts records that a follower has fetched, but has not synced.",
        "server/datapath/handlers/fetch.py",
        "wanted.safe_offset if ahead else wanted.offset",
        "wanted.offset",
        (READ_AHEAD + "[True]",),
    ),
    Bug(
        "reading ahead from any leader",
        "Kafka and older releases take the fetch offset of such a request as an acknowledgement.",
        "server/replicas/read_ahead.py",
        "return self._supported and",
        "return",
        (READ_AHEAD + "[False]",),
    ),
    Bug(
        "a follower fetches before its sync",
        "The leader takes the fetch offset as an acknowledgement of records that a power cut loses.",
        "server/datapath/replicas/follower_rounds.py",
        "elif self._newest.left:",
        "elif False:",
        (READ_AHEAD + "[False]",),
    ),
    Bug(
        "tails count only their batches",
        "A small batch keeps a large request in memory, outside every limit.",
        "server/datapath/log/held.py",
        "SOURCE_COST + len(whole)",
        "SOURCE_COST + batch.size",
        (ROUTES + "test_the_tails_count_the_whole_requests_that_their_batches_keep_alive",),
    ),
    Bug(
        "a full journal spills into the segments",
        "A load pays for the journal and for syncs of all segments, when the disk is already behind.",
        "server/datapath/log/writer.py",
        "(held_back and not log.appender.bypasses)",
        "False",
        (ROUTES + "test_a_journaled_load_waits_for_room_and_never_writes_segments_on_the_loop",),
    ),
)
