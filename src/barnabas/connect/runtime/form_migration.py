"""Infers the output form of a connector that ran before forms were recorded.

Such a connector ran on a Java worker, or on Barnabas 0.2.0 or earlier, which wrote `barnabas` under
every class name. `output_forms` records the result, so this runs once for a connector. The module
does not grow: a connector that is added later has no unrecorded past in Barnabas.

`earlier_form` takes the first of these that applies:

evidence                                       form
---------------------------------------------  -------------------------------------------
an earlier task config in the config topic     the form in it, or java if Java wrote it
a source without offsets or written records    java, because the source is new
a source's offsets in the worker's file        java if Java wrote them all, else barnabas
a form in the metadata of a sink's commits     that form
traces in its offsets or target (`_TRACES`)    that form
a sink without commits                         java, because the sink is new
it has run, but the form is unknown            barnabas, with a warning

Connectors are imported only when they are inspected, because they need optional libraries.
"""

from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas import Admin
from barnabas.admin import OffsetSpec
from barnabas.client.admin.settings import connection_settings
from barnabas.connect import forms
from barnabas.connect.config import BARNABAS, JAVA, OUTPUT_FORM, Config
from barnabas.connect.connector import Connector, Context, SourceOffsets
from barnabas.connect.errors import ConnectError, MismatchError, Unavailable
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Record
from barnabas.connect.runtime.calls import Caller, in_thread
from barnabas.connect.runtime.connector_config import ConnectorSpec, form_of_task
from barnabas.connect.runtime.logs import FileLog, to_json
from barnabas.connect.runtime.pipeline import renamed_topic
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.connect.runtime.worker import Worker

_log = get_logger("barnabas.connect")


async def earlier_form(worker: Worker, spec: ConnectorSpec) -> str | None:
    """Return the form in which the connector has written so far, or None if it is new."""
    task = worker.state.last_tasks.get(spec.name)
    if task and spec.plugin and task.get("connector.class", spec.plugin.name) in spec.plugin.names:
        return form_of_task(task) or JAVA
    # An earlier release would not have run an invalid config.
    if spec.problems:
        return None
    offsets: SourceOffsets = ()
    if spec.kind == "source":
        offsets = await worker.offsets.read(spec.name, spec.config["offsets.storage.topic"])
        if not offsets and (worker.config.distributed or not await _has_written(spec)):
            return None
        table = worker.offsets.shared
        if offsets and isinstance(table.log, FileLog) and not spec.config["offsets.storage.topic"]:
            from_java = {(k.encode(), to_json(v)) for k, v in table.log.left_by_java().items()}
            return JAVA if from_java >= set(table.entries(spec.name, offsets)) else BARNABAS
    elif not (commits := await _commit_metadata(spec)):
        return await in_thread(partial(traced_form, spec.cls, spec.config, spec.context(), offsets))
    elif found := [f for f in (JAVA, BARNABAS) if f"{OUTPUT_FORM.name}={f}" in " ".join(commits)]:
        return found[0]
    if form := await in_thread(
        partial(traced_form, spec.cls, spec.config, spec.context(), offsets)
    ):
        return form
    _log.warning(
        "%s has run before, in Java's worker or in an earlier Barnabas. It keeps "
        "Barnabas's output. If Java's worker ran it, set %s=%s.",
        *(spec.name, OUTPUT_FORM.name, JAVA),
    )
    return BARNABAS


def earlier_defaults(spec: ConnectorSpec) -> dict[str, str]:
    """Return the defaults of earlier releases that have changed and matter to this config."""
    config = spec.config
    if "SqlSource" not in _built_in_names(spec.cls) or forms.SqlSource(config).jdbc_types:
        return {}
    from barnabas.connect.connectors.sql.querier import MIN_SCALE

    return {MIN_SCALE: "0"} if config["query"] and "postgres" in config["connection.url"] else {}


def new_stops(spec: ConnectorSpec) -> str | None:
    """Return what can stop this connector that did not in releases up to 0.7, or None."""
    found = filter(None, map(forms.STOPS.get, _built_in_names(spec.cls)))
    is_native = spec.form == BARNABAS and OUTPUT_FORM in spec.cls.settings
    return None if is_native or spec.lossy else next(found, None)


async def has_run(worker: Worker, spec: ConnectorSpec) -> bool:
    """Whether a source has written records already, or a sink has committed offsets."""
    if spec.kind == "sink":
        return bool(await _commit_metadata(spec))
    offsets = await worker.offsets.read(spec.name, spec.config["offsets.storage.topic"])
    return bool(offsets) or await _has_written(spec)


async def _has_written(spec: ConnectorSpec) -> bool:
    """Whether the topics of an SQL source in bulk mode, which stores no offsets, have records."""
    config = spec.config
    if "SqlSource" not in _built_in_names(spec.cls) or config["mode"] != "bulk":
        return False
    from barnabas.connect.connectors.sql.source import chosen_tables

    tables = (
        [""] if config["query"] else await in_thread(partial(chosen_tables, config, spec.context()))
    )
    own = (config["topic.prefix"] + (t if isinstance(t, str) else t.name) for t in tables)
    topics = {renamed_topic(spec.steps, Record(topic_name(name), None)) for name in own}
    if not topics:
        return False
    async with Admin(connection_settings(spec.client_settings("producer"))) as admin:
        found = await admin.describe_topics(topics.intersection(await admin.list_topics()))
        names = [(t.name, each.partition) for t in found.values() for each in t.partitions]
        ends = await admin.list_offsets(dict.fromkeys(names, OffsetSpec.LATEST))
    return any(each.offset for each in ends.values())


async def _commit_metadata(spec: ConnectorSpec) -> list[str]:
    async with Admin(connection_settings(spec.client_settings("consumer"))) as admin:
        found = await admin.list_consumer_group_offsets([spec.sink_group])
    return [at.metadata or "" for at in found[spec.sink_group].values() if at is not None]


def _built_in_names(cls: type[Connector]) -> list[str]:
    return [each.__name__ for each in cls.__mro__ if each.__module__.startswith("barnabas.")]


class _Past(NamedTuple):
    """A connector whose traces are inspected."""

    cls: type[Connector]
    config: Config
    context: Context
    offsets: SourceOffsets

    def offsets_have(self, field: str) -> bool:
        return any(field in (offset or ()) for _, offset in self.offsets)


def traced_form(
    cls: type[Connector], config: Config, context: Context, offsets: SourceOffsets
) -> str | None:
    """Return the form that a source's offsets or a sink's target show, or None. May block.

    A user's connector says it in `Connector.earlier_form`.
    """
    with Caller() as call:
        form: str | None = call(cls.earlier_form, config, context, offsets)
    inspect = next(filter(None, map(_TRACES.get, _built_in_names(cls))), None)
    return form or (inspect(_Past(cls, config, context, offsets)) if inspect else None)


def _of_sql_source(past: _Past) -> str | None:
    """Only Barnabas's offsets name their database. Java's have qualified table names."""
    from barnabas.connect.connectors.sql.querier import IDENTITY

    if past.offsets_have(IDENTITY):
        return BARNABAS
    return JAVA if any("." in partition.get("table", "") for partition, _ in past.offsets) else None


def _of_sql_sink(past: _Past) -> str | None:
    """For a topic with dots, the forms use different table names. Look which table exists."""
    from barnabas.connect.connectors.sql.connect import connect
    from barnabas.connect.connectors.sql.sink import table_name, table_parts

    config = past.config
    for topic in config["topics"] if not config.raw.get("transforms") else ():
        names = {f: table_parts(config, topic, dots_qualify=f == JAVA) for f in (BARNABAS, JAVA)}
        if names[BARNABAS] == names[JAVA]:
            continue
        with closing(connect(config, past.context)) as db:
            for form, parts in names.items():
                with suppress(MismatchError), db.explained(), db.transaction():
                    if db.columns(table_name(parts, db, dots_qualify=form == JAVA)) is not None:
                        return form
    return None


def _of_iceberg(past: _Past) -> str | None:
    """Java's sink puts a commit id in its snapshots, and Barnabas's puts offsets in the table."""
    from barnabas.connect.connectors.iceberg import identifier_of, open_catalog

    with closing(open_catalog(past.config, past.context)) as catalog:
        named = (identifier_of(past.config, name) for name in past.config["iceberg.tables"])
        for table in map(catalog.load_table, filter(catalog.table_exists, named)):
            is_ours = any(key.startswith("connect.offset.") for key in table.properties)
            summaries = filter(None, (each.summary for each in table.snapshots()))
            if not is_ours and any(each.get("kafka.connect.commit-id") for each in summaries):
                return JAVA
    return None


def _of_object_store(past: _Past) -> str | None:
    """Barnabas always writes manifests, which have the form. Java's sinks never do."""
    from barnabas.connect.connectors import object_manifest, object_store

    assert issubclass(past.cls, object_store.ObjectStoreSink)
    try:
        store = object_store.connected_store(config := past.cls.common(past.config), past.context)
        for key in store.keys(object_store.state_folder(config, past.context)):
            if key.endswith(".offset"):
                return object_manifest.Manifest.parse(key, store.read(key)).form
    except Unavailable:
        raise
    except ConnectError:  # the task reports the error when it starts
        return None
    return JAVA


_TRACES: Final[Mapping[str, Callable[[_Past], str | None]]] = {
    "PostgresSource": lambda past: JAVA if past.offsets_have("ts_usec") else BARNABAS,
    "MirrorConnector": lambda past: BARNABAS if past.offsets_have("cluster_id") else JAVA,
    "SqlSource": _of_sql_source,
    "SqlSink": _of_sql_sink,
    "IcebergSink": _of_iceberg,
    "ObjectStoreSink": _of_object_store,
}
"""The connectors that had two forms in 0.3.0, by class name."""
