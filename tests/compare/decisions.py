"""The differences from a release that we mean. Each has its reason.

A difference is also a step in the changelog only if a user must do something about it. An outcome is
what we promise, which may be less than what the code does. A regression gets no decision, so the
comparison of two releases goes on reporting it.
"""

from tests.compare.outcomes import AtMost, Decision, Fails, FromOld, Is, NoLongerWarns, Right, Warns


def _each(pattern, *words):
    return tuple(map(pattern.format, words))


def _replaced(*pairs):
    """A text, or a file's lines, with these replacements."""

    def replace(old):
        text = old if isinstance(old, str) else "\n".join(old)
        for before, after in pairs:
            text = text.replace(before, after)
        return text if isinstance(old, str) else text.split("\n")

    return FromOld(replace)


def _by_window_and_key(results):
    """The same results in another order. Their keys are "key@start"."""
    return sorted(results, key=lambda result: result[0].split("@")[::-1])


def _row(since, reason, *outcomes):
    """The decisions that share a reason. Each outcome comes with the names that it is for."""
    return [Decision(since, reason, names, outcome) for names, outcome in outcomes]


_CONFLICTS = (
    *("*avro/text to decimal", "avro/bytes to decimal", "avro/large long to double"),
    "protobuf/int32 to bool",
)
_KEPT = (
    *_CONFLICTS,
    *("*avro/decimal to text", "avro/text to bytes", "protobuf/text to bytes"),
    *("avro/symbol dropped, with a default", "protobuf/symbol renamed", "protobuf/made required"),
    *("captured protobuf/column dropped", "captured protobuf/column added in the middle"),
)
_OPEN = (
    *("json schema/unchanged open object", "json schema/unchanged object of any values"),
    *("avro/unchanged map of unions", "protobuf/unchanged map of Values"),
)
_PARTS = ("values", "peek", "oldest", "newest")
_AS_WRITTEN = "; `--as-written` reads each record by its own version"
_SAME_NUMBER = "{} {} of version N is taken to hold the same number, although it has another type in version N"  # fmt: skip
_NEW_FIELD = "{} {} of version N is taken for a new field; {} has the values that had this name in version N"  # fmt: skip
_NEW_NAME = "{} {} of version N is taken for a new name of {} which has its number in version N"
_AS_TEXT = (
    "{} {} holds numbers as text, and is ordered or compared as text, where 'N' is less than 'N'; "
    "write `try_cast({} as double)` for numbers, or `{}::text` to keep this order"
)
_NO_KEY = "{} no record in or near the range has {} so it is NULL; check for a typo or a new name"
_NO_SUM = (
    "SqlError: {} {} is text; write `try_cast({} as double)` Binder Error: No function matches the "
    "given name and argument types 'sum(VARCHAR)'. You might need to add explicit type casts."
)
_NO_NUMBER = (
    "SqlError: Conversion Error: Could not convert string {} to DECIMAL(38,18) when casting from "
    "source column {} LINE 1: SELECT _offset FROM {} WHERE (CAST({} AS DECIMAL(38, 18)) = 12.5) "
    "ORDER BY 1 ^{}"
)
_NO_ORDER = (
    "SqlError: {} {} is text; write `try_cast({} as double)` Binder Error: Cannot compare values of "
    "type VARCHAR and type DECIMAL(3,1) - an explicit cast is required"
)
_ORDERED = ("largest", "sorted", "greater", "ranks", "through a subquery")


def _types(changes, field):
    return tuple(f"{change}/{field}/{part}/types" for change in changes for part in _PARTS)


def _ordered(changes):
    return tuple(f"{change}/*/{query}" for change in changes for query in _ORDERED)


_SQL = [
    *_row(
        "0.6.0",
        "An old record keeps its values in SQL. Reading it as the newest schema changed them.",
        (_each("{}/*", *_KEPT), Right()),
        (_types(_CONFLICTS, "*"), Is(["string"])),
        # The oldest records have no conflict among themselves.
        (
            _each("{}/F/oldest/types", "avro/large long to double", "protobuf/int32 to bool"),
            Is(["int64"]),
        ),
        (("*avro/decimal to text/*/oldest/types",), Is(["decimal128(38, 2)"])),
        (_each("{}/*/sum", *_CONFLICTS), Fails(_NO_SUM)),
        (("avro/bytes to decimal/F/equal",), Fails(_NO_NUMBER)),
        (("avro/bytes to decimal/F/greater",), Fails(_NO_ORDER)),
        (("avro/long to timestamp/F/*",), Warns(_SAME_NUMBER + _AS_WRITTEN)),
        (
            ("protobuf/retyped under a new number/F/*", "legal/kept, *", "legal/deprecated, *"),
            Warns(_NEW_FIELD + _AS_WRITTEN),
        ),
        (
            (
                *("*protobuf/*renamed/*", "legal/*, without a gap in the numbers/fields"),
                *("legal/deprecated, *", "legal/kept, and back as a wider type/fields"),
            ),
            Warns(_NEW_NAME + _AS_WRITTEN),
        ),
    ),
    *_row(
        "0.6.0",
        "A map of mixed values is typed key by key, because its numbers were ordered as text.",
        ((*_each("{}/*", *_OPEN), "json schema/text to object/F/newest*", "objects/*"), Right()),
        (_types(_OPEN[:3], "F*.n"), Is(["int64"])),
        (_types(_OPEN[3:], "F.n"), Is(["double"])),
        (_types(_OPEN, "F.s"), Is(["string"])),
        (_each("{}/F.s/sum", *_OPEN), Fails(_NO_SUM)),
        (_ordered(_OPEN), NoLongerWarns(_AS_TEXT)),
        (_each("missing key/{}", *_OPEN), Warns(_NO_KEY)),
    ),
    *_row(
        "0.6.0",
        "A query warns wherever it orders numbers as text, because 9 then comes after 10.",
        (_ordered((*_CONFLICTS, "*avro/decimal to text")), Warns(_AS_TEXT)),
    ),
    *_row(
        "0.6.0",
        "`Avro` returns the written value where the reader's type would change it.",
        (("avro/long to float/consumer *", "avro/text to uuid/consumer *"), Right()),
    ),
    *_row(
        "0.6.0",
        "`Protobuf` asks the registry once for each schema, to find fields that have moved.",
        (("readers/protobuf/*/requests",), AtMost(1)),
    ),
    *_row(
        "0.6.0",
        "A record with an old timestamp no longer hides its partition from the first pages.",
        (("pages/*",), Right()),
    ),
    *_row(
        "0.6.0",
        "The console's filter compares the written value, since the page shows that one.",
        (_each("protobuf/{}/F/filter *", "made repeated", "retyped under a new number"), Right()),
    ),
    *_row(
        "0.6.0",
        "`_key` and `_headers` name a record's key and headers in the console, as in SQL.",
        (("own fields/*",), Right()),
    ),
    *_row("0.6.0", "The search finds a value as the page shows it.", (("search/12.5",), Right())),
]

_ROLLED_BACK = (
    "A call has failed, so the connections in its context variables are rolled back. That also "
    "undoes any work that other calls have left uncommitted on them, so commit in each call."
)
_FORGOTTEN = (
    "A call has failed, so the connection in the context variable 'connection' is forgotten. It is "
    "not rolled back, closed or returned to its pool, and may keep its locks. Take a connection for "
    "each call instead: `with pool.connection() as connection:`. If you put that in the variable, "
    "reset the variable before the block ends."
)
_POOL_IS_EMPTY = (
    "Skipped a record after a processing error (TimeoutError), at topic {} partition N, offset N "
    "(N so far)."
)
_PROGRAMS = [
    *_row(
        "0.6.0",
        "A failed call's connection is forgotten, because a rollback could erase others' rows.",
        (("variable set by each call/*/a finished job has lost its row",), Is(False)),
        (("variable *",), NoLongerWarns(_ROLLED_BACK)),
        (("variable *",), Warns(_FORGOTTEN)),
        # The forgotten sessions keep all four places of the pool.
        (("variable with a session/*/connections",), AtMost(4)),
        (("variable with a session/*/all other jobs succeed",), Is(False)),
        (("variable with a session/*/other errors",), Is(["TimeoutError"])),
        (("variable with a session/step*",), Warns(_POOL_IS_EMPTY)),
    ),
    *_row(
        "0.6.0",
        "Processes that start together can all create their queue.",
        (("create_queue/overtaken at *",), Right()),
    ),
    *_row(
        "0.6.0",
        "A new client tries the nodes that its process knows, so one address is enough.",
        (("killed, while a client has the same address",), Is([])),
    ),
    *_row(
        "0.6.0",
        "A join holds a window until both sides have passed it, so that it is emitted once.",
        (("final windows/*/driver/in order",), FromOld(_by_window_and_key)),
    ),
    *_row(
        "0.6.0",
        "Programs under `dev` get the variables of `.env`, as its connectors do.",
        (("from_file",), Is(["file"])),
    ),
    *_row(
        "0.6.0",
        "Streams' state is kept with `dev`'s data, so that `--fresh` deletes both.",
        (("state",), _replaced(("barnabas-streams/", ".barnabas/streams-state/"))),
    ),
    *_row(
        "0.6.0",
        "The gateway's plain route now has a parameter `split`.",
        (
            ("plain/a sender's own split",),
            Fails('400 {"error_code":400,"message":"The parameter split must be lines or array."}'),
        ),
    ),
]

_CLOCKS = ("defaults", "partitions", "updated_at trigger*", "audit trigger", "SQLAlchemy*")
_ZONE = (
    "The server's time zone is Asia/Tokyo, but the defaults and triggers of T and other tables see "
    "UTC. Set db.timezone to the server's zone to change that, which also applies to records' times "
    "in columns without a zone. Or set it to UTC."
)
_ALONE = "Each record for T gets its own statement, as "
_STAGING = ". A staging table without them would be faster."
_EQUAL_KEYS = (
    "different values may be equal in its key column id. Integers, uuid, and text with a "
    "deterministic collation would be faster."
)
_STATEMENT_TRIGGER = (
    "it has a trigger or rule that can tell where a statement ends. A BEFORE trigger for each row, "
    "or a staging table, would be faster."
)
_SKIPPING_TRIGGER = "a trigger may lock or skip rows, or write a table without transactions."
_COLLATION = "The key of T has the collation {} so keys that differ in case or accents are one row."
_EQUAL_MYSQL_KEYS = (
    "different values may be equal in its key column id. Integers, and VARCHAR with the collation "
    "{} would be faster."
)
_QUOTED_KEY = (
    "TASK_PUT failed on T-0 at offset 0: the key is a JSON string, and no converter says whether its "
    "quotes belong to it. To remove them set key.converter=JsonConverter and "
    "key.converter.schemas.enable=false. To keep them set key.converter=StringConverter."
)
_SINKS = [
    *_row(
        "0.6.0",
        "Triggers see UTC, as the defaults of all other tables do.",
        (("*updated_at trigger*/*ated_at",), Is("all UTC+0")),
        ((*_CLOCKS, "history trigger*"), Warns(_ZONE)),
    ),
    *_row(
        "0.6.0",
        "Most tables share statements again, because one for each record was slow.",
        (("* trigger*",), NoLongerWarns(f"{_ALONE}it has triggers{_STAGING}")),
        (
            ("Django*",),
            NoLongerWarns(
                f"{_ALONE}it has a deferrable constraint, or a foreign key to itself{_STAGING}"
            ),
        ),
        (("fixed text key",), NoLongerWarns(_ALONE + _EQUAL_KEYS)),
        (("*text key",), NoLongerWarns(_ALONE + _EQUAL_MYSQL_KEYS)),
        (("*text key",), NoLongerWarns(_COLLATION + " Use {} to keep them apart.")),
        (("*text key",), Warns(_COLLATION)),
        (("audit trigger",), Warns(_ALONE + _STATEMENT_TRIGGER)),
        (("history trigger that skips duplicates",), Warns(_ALONE + _SKIPPING_TRIGGER)),
        (("silent database/*/the worker answers",), Is(True)),
    ),
    *_row(
        "0.6.0",
        "A key that was stored with its quotes made a second row, so the sink stops.",
        (("keys/JSON text/no converter",), Fails(_QUOTED_KEY)),
    ),
    *_row(
        "0.6.0",
        "A pause no longer skips the rows before a bad record, or repeats its dead letter.",
        (("pause before a bad record/all earlier rows are written",), Is(True)),
        (("pause before a skipped record/dead letters",), Is(1)),
    ),
]

_WITH_THE_GATEWAY = _replaced(
    *(
        (before, before + added)
        for before, added in {
            "service.users=registry,connect,backup": ",gateway",
            '"node_user": "node-a"': ',\n"gateway": true',
            "passwords/backup}}": "\ngateway: {password: {file: passwords/gateway}}",
            'describe, transactional_id: "*"}': "\n- {user: gateway, operations: read, topic: _webhooks}",
            "console/* backup/*": " gateway/*",
            "/var/lib/barnabas-backup": "\nu barnabas-gateway - - /var/lib/barnabas-gateway",
        }.items()
    )
)
_NOTES = (
    NoLongerWarns("note: {} is left out, because only `barnabas dev` runs {}"),
    Warns("note: `programs` is left out. Give the file a `name` to give them logins."),
    Warns(
        "note: `connectors` is left out. Give the file a `name` to deploy them, or use "
        "`barnabas connect create --update app.yaml`."
    ),
)
_OPERATIONS = [
    *_row(
        "0.6.0",
        "The messages of `apply` say how to deploy, and give a limit's value.",
        *((("application/apply app.yaml*",), each) for each in _NOTES),
        (("application/apply attempts.yaml",), _replaced(("limit. ", "limit, which is 10. "))),
    ),
    *_row(
        "0.6.0",
        "`cluster init` also sets up the gateway, and tells commands where Connect is.",
        (
            ("files/connect.properties",),
            Is(["connect.url=https://b:8083", "connect.user=connect:connect"]),
        ),
        (("files/*",), _WITH_THE_GATEWAY),
    ),
    *_row(
        "0.6.0",
        "A decommissioned broker deletes the replicas that were moved to other brokers.",
        (("return after a decommission/partitions and disks",), Is([])),
    ),
]

_NOT_UTF_8 = (
    '400 {"error_code":400,"message":"The body can\'t be read: line 1: byte 0xe9 is not UTF-8; save '
    'the file as UTF-8. Content-Type may name its charset, and Content-Encoding its compression."}'
)
_FILES = [
    *_row(
        "0.7.0",
        "An encoding is no longer guessed, since a wrong guess changes the text.",
        (("unstated utf-16-le",), Is([2, []])),
    ),
    *_row(
        "0.7.0",
        "The error says how to state an encoding, instead of guessing one.",
        (("plain/JSON Lines in Latin-1",), Fails(_NOT_UTF_8)),
    ),
]

_BACKUP_KEY = "--secrets-key-file /etc/barnabas/backup/key --without-logins"
_NODES = [
    *_row(
        "0.7.0",
        "Three nodes keep three replicas by default, so that a lost disk loses nothing.",
        (("unset defaults/*",), Right()),
    ),
    *_row(
        "0.7.0",
        "Retention no longer deletes an import as soon as it arrives.",
        (("kept/an import",), Right()),
    ),
    *_row(
        "0.7.0",
        "Retention no longer deletes a job that has not run.",
        (("kept/a waiting job",), Right()),
    ),
    *_row(
        "0.7.0",
        "A resting group keeps its place for as long as the record exists.",
        (("kept/a group's place",), Right()),
    ),
    *_row(
        "0.7.0",
        "The backups of `cluster init` have a key, without which they would lack the connectors.",
        (("files/backup.key", "files/machines/d/backup/key"), Is(["backup.key"])),
        (
            ("files/machines/d/systemd/barnabas-backup.service",),
            _replaced(("create ${LOCATION}", f"create ${{LOCATION}} {_BACKUP_KEY}")),
        ),
    ),
]

_OLD_EVENT = (
    "Event(topic='NAME', partition=N, offset=N, timestamp=N, key=None, value=b'old', headers=())"
)
_STARTS_AT_THE_END = (
    "group 'NAME' starts at the end, and skips up to N records of 'NAME'. To read them, pass "
    'auto_offset_reset="earliest" and a new group_id, since a group keeps the position that it '
    'commits. To skip them silently, pass auto_offset_reset="latest".'
)
_CLIENTS = [
    *_row(
        "0.7.0",
        "A new group starts at the beginning, so it has no skipped records to warn of.",
        (("consumer/with defaults",), NoLongerWarns(_STARTS_AT_THE_END)),
        # This scenario counts all that a program prints as warnings.
        (("consumer/with defaults",), NoLongerWarns("[]")),
        (("consumer/with defaults",), Warns(f"[{', '.join([_OLD_EVENT] * 3)}]")),
    ),
    *_row(
        "0.7.0",
        "A queue reads only committed records, so that aborted jobs don't run.",
        (
            ("apply/export/printed",),
            _replaced(
                ("count.limit: 3}", "count.limit: 3, share.isolation.level: read_committed}")
            ),
        ),
    ),
    *_row(
        "0.7.0",
        "A new group starts at the beginning, so that it skips no record.",
        (("new group",), Right()),
    ),
    *_row(
        "0.7.0",
        "Aborted records are not a consumer's input.",
        (("aborted",), Right()),
    ),
    *_row(
        "0.7.0",
        "A new worker runs the jobs that were sent before its first start.",
        (("new worker",), Right()),
    ),
    *_row(
        "0.7.0",
        "Committing past an aborted transaction's input lost that input.",
        (("going on after an abort",), Right()),
    ),
    *_row(
        "0.7.0",
        "A new client could reach the former cluster of a slow address, so it waits.",
        (("producer/writes to", "consumer/reads from", "admin/describes", "login/is *"), Right()),
    ),
    *_row(
        "0.7.0",
        "Leaving a slow broker doubled records, or reported stored ones as failed.",
        (("no idempotence/*", "acks=1/*", "acks=1, no retries/*"), Right()),
    ),
    *_row(
        "0.7.0",
        "Reading the test driver's output made it drop later records.",
        (("*join/* window*/*/read *",), Right()),
    ),
    *_row(
        "0.7.0",
        "A producer can be a child's argument under Python's default start method.",
        (("default/ending", "default/stored", "spawn/ending", "spawn/stored"), Right()),
    ),
    *_row(
        "0.7.0",
        "A default grace of zero left out every record that came out of order.",
        (
            ("window without grace",),
            Fails(
                "TypeError: grace= is required. It says how long a window waits for records that are out of "
                "order, and later ones are left out. Write TimeWindows(timedelta(seconds=60), "
                "grace=timedelta(minutes=1)). For the default of release 0.7 and earlier, write "
                "grace=timedelta(0)."
            ),
        ),
    ),
    *_row("0.7.0", "Aborted records are not Streams' input.", (("after an abort",), Right())),
    *_row(
        "0.7.0",
        "Streams with state uses transactions, because a crash counted records twice.",
        (("transactions",), Right()),
    ),
]

_IDS_ACL = "- {user: registry, operations: [create, read, write], topic: __barnabas_schema_ids}"
_VALUES = [
    *_row(
        "0.7.0",
        "Without its schema, `Protobuf` could return the values of another field or message.",
        (
            ("protobuf without a registry/a wrong URL",),
            Fails(
                "RegistryUnavailable: no schema registry answers GET {} after 1 tries at 1 "
                "address(es), last error: HOST:PORT: status 404, not from a schema registry: HTTP "
                "404 Not Found; is the URL right, is it running?"
            ),
        ),
    ),
    *_row(
        "0.7.0",
        "The registry records its ids in a second topic, so that none is issued twice.",
        (
            ("files/logins.yaml",),
            _replaced(("configs], topic: _schemas}", f"configs], topic: _schemas}}\n{_IDS_ACL}")),
        ),
    ),
    *_row(
        "0.7.0",
        "NULL is a value, so a field's default no longer replaces it.",
        (("Java's name/null/unset",), Is([None])),
    ),
    *_row(
        "0.7.0",
        "A Java class's name chooses the notation, and no longer permits Java's losses.",
        (("Java's name/digits/unset",), Is([])),
    ),
    *_row(
        "0.7.0",
        "`Protobuf` returned the values of another field or message.",
        (("legal/*/consumer of * records", "protobuf of another type"), Right()),
    ),
    *_row(
        "0.7.0",
        "A consumer gets its own schema's types, so that it can write what it has read.",
        (("avro/*/consumer of *",), Right()),
        (
            ("avro/date to timestamp/consumer of old records*",),
            Is([{"f0": "datetime.datetime(2026, 1, 2, 0, 0, tzinfo=datetime.timezone.utc)"}]),
        ),
    ),
    *_row(
        "0.7.0",
        "A renamed column gets a new field number, since a number must keep its meaning.",
        (
            ("captured protobuf/column renamed/extra/values",),
            FromOld(lambda old: [None] * 3 + old[3:]),
        ),
        (
            ("captured protobuf/column renamed/extra/filter *",),
            FromOld(lambda old: [each for each in old if int(each.partition(":")[2]) >= 3]),
        ),
    ),
]

_TO_TIME = ("avro/long to Connect's timestamp", "avro/int to Connect's date")
_BOTH = (
    "{} {} is text, because its schema has changed between a number and a time, and it holds both; "
    "the numbers are compared as text"
)
_LEFT_OUT = "{} N {} {} not JSON and left out (see partition N, offset N; "
_NO_TIME = (
    "{} {} is compared as text, not as a time; convert the other side with `(…)::timestamptz` or "
    "strptime, or write `(…)::text` to keep this order"
)
_NO_SUM_OF = (
    "SqlError: Binder Error: No function matches the given name and argument types 'sum({})'. You "
    "might need to add explicit type casts."
)
_AMBIGUOUS = (
    "SqlError: {} {} holds numbers as text, and comparing it with {} gives another result as numbers "
    "than as text. For numbers, write {} without quotes. For text, write {}"
)
_QUERIES = [
    *_row(
        "0.7.0",
        "Late matches moved all matches of their partition to the end of a search.",
        (("pages/search", "pages/filter"), Right()),
    ),
    *_row(
        "0.7.0",
        "A key of a `JSON` column has its value's type, because matches and nulls were missing.",
        (("objects/*",), Right()),
    ),
    *_row(
        "0.7.0",
        "Numbers in text are ordered as numbers. A bound that could mean either order fails.",
        ((*_ordered(("*",)), "*/filter greater", "conditions/sql/price *"), Right()),
        ((*_ordered(("*",)), "conditions/sql/price *"), NoLongerWarns(_AS_TEXT)),
        (("conditions/sql/price *", "*/greater"), Fails(_AMBIGUOUS)),
    ),
    *_row(
        "0.7.0",
        "Old records are times too, because a column of both was compared as text.",
        (_each("{}/*", *_TO_TIME), Right()),
        (_types(_TO_TIME[:1], "F"), Is(["timestamp[us, tz=UTC]"])),
        (_types(_TO_TIME[1:], "F"), Is(["date32[day]"])),
        (_each("{}/*", *_TO_TIME), Warns(_SAME_NUMBER + _AS_WRITTEN)),
        (_each("{}/*", *_TO_TIME), NoLongerWarns(_BOTH)),
        (_each("{}/*", *_TO_TIME), NoLongerWarns(_AS_TEXT)),
        (_each("{}/F/greater", *_TO_TIME), NoLongerWarns(_NO_TIME)),
        ((f"{_TO_TIME[0]}/F/sum",), Fails(_NO_SUM_OF.format("TIMESTAMP WITH TIME ZONE"))),
        ((f"{_TO_TIME[1]}/F/sum",), Fails(_NO_SUM_OF.format("DATE"))),
    ),
    *_row(
        "0.7.0",
        "A query counts every record or fails, instead of leaving some out.",
        (("uncommon/text and NaN", "uncommon/event_type"), Right()),
        (
            ("uncommon/text and NaN", "uncommon/event_type"),
            NoLongerWarns(_LEFT_OUT + "text; the value format `text` makes it the column value)"),
        ),
        (
            ("uncommon/text and NaN",),
            Warns(
                "{} the column _value has the text of N record without fields (see partition N, offset N)"
            ),
        ),
        (
            ("uncommon/binary",),
            Fails(
                "SqlError: damaged: 1 record cannot be decoded (see partition 0, offset 1; binary data; "
                "choose a value format). Read another range or value format, or count such records as "
                "rows without fields: pass --keep-unparsed (`keep_unparsed=True` in Python, "
                '"Keep undecoded" in the console).'
            ),
        ),
    ),
]

_OWN_FILE = ["CLIENT_CONFIG", "as CLIENT_CONFIG"]
_COMMANDS = [
    *_row(
        "0.7.0",
        "A program reaches the same cluster under `streams run` as under `python`.",
        (
            (
                "streams with COMMAND_CONFIG",
                "streams with BOOTSTRAP",
                "streams with COMMAND_CONFIG, BOOTSTRAP",
            ),
            Is(_OWN_FILE),
        ),
        (("streams with own, BOOTSTRAP",), Is(["as own", "own"])),
    ),
    *_row(
        "0.7.0",
        "`dlq list` shows each letter's value, and counts only those that were not sent back.",
        (("topics after",), Is([{"records": 0, "topic": "dlq.jobs"}])),
        (
            ("queues/dlq list dlq.jobs/printed",),
            Is("PARTITION OFFSET FROM KEY ATTEMPTS EXCEPTION MESSAGE VALUE"),
        ),
    ),
]

_PUSH = ["x-github-event", "b'push'"]
_PLACE = ["offset", "partition", "records"]
_FORM, _JSON_TYPE = (
    ["content-type", f"b'application/{each}'"] for each in ("x-www-form-urlencoded", "json")
)
_GATEWAY = [
    *_row(
        "0.7.0",
        "A request that followed a refused upload could be dropped.",
        (("*/body still arriving/then */status and copies",), Right()),
    ),
    *_row(
        "0.7.0",
        "With a stored signature, any reader could post the event again as another.",
        (("github/JSON",), Is([_PLACE, [["b'b c'", 'b\'{"a": "b c"}\'', [_FORM, _PUSH]]]])),
    ),
    *_row(
        "0.7.0",
        "GitHub's form is stored as its JSON, so that readers can decode it.",
        (("github/form",), Is([_PLACE, [["b'1'", "b'{\"a\":1}'", [_JSON_TYPE, _PUSH]]]])),
    ),
    *_row(
        "0.7.0",
        "A webhook stores only its sender's headers, since any other may be a proxy's secret.",
        (
            ("usual headers",),
            Is([_PLACE, [[None, "b'{}'", [_FORM, _PUSH, ["user-agent", "b'Hookshot'"]]]]]),
        ),
    ),
]

_SINCE_0_7 = [*_FILES, *_NODES, *_CLIENTS, *_VALUES, *_QUERIES, *_COMMANDS, *_GATEWAY]
DECISIONS = [*_SQL, *_PROGRAMS, *_SINKS, *_OPERATIONS, *_SINCE_0_7]
