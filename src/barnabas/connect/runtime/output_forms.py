"""Decides which of the two output forms a connector writes.

Some connectors and converters can write their data in two *forms*. The form `java` is what the Java
plugin writes, so that a pipeline can move here without changes to its readers. The form `barnabas`
is Barnabas's native output. The rule is that a connector keeps the form in which it has written so
far, because its readers depend on that form.

`connector_config` handles the simple cases: a connector class that has only one form, a config that
sets `output.form`, and a class name that Java would not accept, which means `barnabas`. That leaves
the configs with a Java class name and no `output.form`. Such a connector may be new, may have run
on a Java worker, or may have run on Barnabas 0.2.0 or earlier. Those releases wrote `barnabas`
under every name and did not record it.

`_earlier_form` therefore looks for evidence, and takes the first of these that applies:

evidence                                       form
---------------------------------------------  -------------------------------------------
a choice recorded in the offset store          the recorded form
an earlier task config in the config topic     the form in it, or java if Java wrote it
a source without offsets or written records    java, because the source is new
a source's offsets in the worker's file        java if Java wrote them all, else barnabas
a form in the metadata of a sink's commits     that form
the connector's `earlier_form` returns a form  that form
a sink without commits                         java, because the sink is new
it has run, but the form is unknown            barnabas, with a warning

`record` stores the choice before the first task starts. Otherwise the connector's new offsets could
later be mistaken for those of an earlier release. The form is also copied into each task config, so
all tasks use the same one. If the evidence can't be read because of a transient error, the
connector's start is retried (`FormUndecided`) rather than the form guessed.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from barnabas import Admin
from barnabas.admin import OffsetSpec
from barnabas.client.admin.settings import connection_settings
from barnabas.connect.config import BARNABAS, JAVA, OUTPUT_FORM
from barnabas.connect.connector import SourceOffsets
from barnabas.connect.errors import ConnectError, RetriableError
from barnabas.connect.records import Record
from barnabas.connect.runtime.bad_records import is_transient_client_error
from barnabas.connect.runtime.calls import Caller, in_thread
from barnabas.connect.runtime.connector_config import ConnectorSpec, form_of_task
from barnabas.connect.runtime.logs import FileLog, to_json
from barnabas.connect.runtime.pipeline import renamed_topic

if TYPE_CHECKING:
    from barnabas.connect.runtime.worker import Worker

RECORDS: Final = "__barnabas.output.form"
"""The pseudo connector name under which the offset store holds each connector's chosen form."""
_ASSUMED: Final = "assumed"
_log = logging.getLogger("barnabas.connect")


class FormUndecided(RetriableError):
    """The form can't be chosen yet, because the connector's history is temporarily unreadable.

    `spec` provides the `errors.restart.*` settings for the retry.
    """

    def __init__(self, spec: ConnectorSpec, cause: Exception) -> None:
        super().__init__(str(cause))
        self.spec = spec


def commit_metadata(spec: ConnectorSpec) -> str:
    """Return the metadata that records a sink's form in its offset commits.

    The choice then survives even if the worker's offsets file is lost.
    """
    return f"{OUTPUT_FORM.name}={spec.form}" if spec.has_forms else ""


async def load(worker: Worker, raw: Mapping[str, str], *, validate: bool = False) -> ConnectorSpec:
    """Load a connector's config. If it leaves the form open, take the form from its history."""
    spec = await in_thread(partial(worker.load, raw, form=BARNABAS))
    if not (spec.form_is_open or validate):
        return spec
    try:
        form = await _earlier_form(worker, spec) if spec.form_is_open else None
    except Exception as error:
        # A failed lookup does not prevent validation. The lookup is repeated when the connector
        # starts, and the error is reported then.
        if validate:
            form = BARNABAS
        elif is_transient_client_error(error) or spec.cls.is_transient(error):
            raise FormUndecided(spec, error) from error
        else:
            raise
    return await in_thread(partial(worker.load, raw, validate=validate, form=form))


async def record(worker: Worker, spec: ConnectorSpec) -> None:
    """Store the form of a connector that is about to start."""
    if not spec.has_forms or not spec.java_name:
        return
    known = await _choice(worker, spec)
    choice: dict[str, Any] = {"form": spec.form}
    if known is None and spec.form_is_open and spec.form == JAVA and spec.kind == "source":
        choice[_ASSUMED] = True
    if known != choice:
        if known is None or known["form"] != spec.form:
            _log.info("%s runs with %s=%s.", spec.name, OUTPUT_FORM.name, spec.form)
        try:
            await worker.offsets.write(RECORDS, None, [(_key(spec), choice)])
        except ConnectError:
            # Ignore the error for a sink, which must be able to run even if the offsets file is not
            # writable. A sink's offset commits record the form too.
            if spec.kind == "source":
                raise


async def kept_defaults(worker: Worker, spec: ConnectorSpec) -> dict[str, str]:
    """Return the defaults of earlier releases that a source's tasks must keep.

    A connector class lists the defaults that have changed in `earlier_defaults`. The first call
    checks whether the source has already written data, and stores the answer. Only a source that
    had written data by then keeps the old defaults. Settings that the config sets are left out.
    """
    listed = getattr(spec.cls, "earlier_defaults", None)
    if not (defaults := listed and listed(spec.config)):
        return {}
    key = _key(spec) | {"choice": "defaults"}
    choice = next((at for k, at in await worker.offsets.read(RECORDS, None) if k == key), None)
    if choice is None:
        offsets = await worker.offsets.read(spec.name, spec.config["offsets.storage.topic"])
        choice = {"earlier": bool(offsets) or await _has_written(spec)}
        await worker.offsets.write(RECORDS, None, [(key, choice)])
    return {k: v for k, v in defaults.items() if choice["earlier"] and k not in spec.raw}


def _key(spec: ConnectorSpec) -> dict[str, str]:
    return {"connector": spec.name, "class": spec.plugin.name if spec.plugin else ""}


async def _choice(worker: Worker, spec: ConnectorSpec) -> Mapping[str, Any] | None:
    """Return the choice that `record` has stored for this connector, or None."""
    stored = await worker.offsets.read(RECORDS, None)
    return next((at for key, at in stored if at and key == _key(spec)), None)


async def is_assumed(worker: Worker, spec: ConnectorSpec) -> bool:
    """Whether a source was given the form java only because it seems to be new.

    That guess is wrong if its offsets were deleted, or are stored under another name. The task
    therefore logs a warning if its topics already have records.
    """
    return spec.has_forms and _ASSUMED in (await _choice(worker, spec) or ())


async def _earlier_form(worker: Worker, spec: ConnectorSpec) -> str | None:
    """Return the form in which the connector has written so far, or None if it is new."""
    if choice := await _choice(worker, spec):
        return str(choice["form"])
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
        return await in_thread(partial(_ask_connector, spec, offsets))
    elif found := [f for f in (JAVA, BARNABAS) if f"{OUTPUT_FORM.name}={f}" in " ".join(commits)]:
        return found[0]
    if form := await in_thread(partial(_ask_connector, spec, offsets)):
        return form
    _log.warning(
        "%s has run before, in Java's worker or in an earlier Barnabas. It keeps "
        "Barnabas's output. If Java's worker ran it, set %s=%s.",
        *(spec.name, OUTPUT_FORM.name, JAVA),
    )
    return BARNABAS


async def _has_written(spec: ConnectorSpec) -> bool:
    """Whether the topics of a source that stores no offsets already contain records."""
    listed, topics = getattr(spec.cls, "topics_without_offsets", None), set()
    for name in await in_thread(partial(listed, spec.config, spec.context())) if listed else ():
        topics.add(renamed_topic(spec.steps, Record(name, None)))
    if not topics:
        return False
    async with Admin(connection_settings(spec.client_settings("producer"))) as admin:
        found = await admin.describe_topics(topics.intersection(await admin.list_topics()))
        names = [(t.name, each.partition) for t in found.values() for each in t.partitions]
        ends = await admin.list_offsets(dict.fromkeys(names, OffsetSpec.LATEST))
    return any(each.offset for each in ends.values())


def _ask_connector(spec: ConnectorSpec, offsets: SourceOffsets) -> str | None:
    with Caller() as call:
        form: str | None = call(spec.cls.earlier_form, spec.config, spec.context(), offsets)
    return form


async def _commit_metadata(spec: ConnectorSpec) -> list[str]:
    async with Admin(connection_settings(spec.client_settings("consumer"))) as admin:
        found = await admin.list_consumer_group_offsets([spec.sink_group])
    return [at.metadata or "" for at in found[spec.sink_group].values() if at is not None]
