"""Decides which of the two output forms a connector writes.

A connector keeps the form in which it has written so far, because its readers depend on that form.
`connect/forms.py` lists how the forms differ.

`connector_config` handles the simple cases: a connector class that has only one form, a config that
sets `output.form`, and a class name that Java would not accept, which means `barnabas`. That leaves
the configs with a Java class name and no `output.form`. Such a connector gets the form that is
recorded in the offset store. If none is, `form_migration` looks for evidence of an earlier run.

`record` stores the choice before the first task starts. Otherwise the connector's new offsets could
later be mistaken for those of an earlier release. The form is also copied into each task config, so
all tasks use the same one. If the evidence can't be read because of a transient error, the
connector's start is retried (`FormUndecided`) rather than the form guessed.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from barnabas.client.errors import ClientError
from barnabas.connect.config import BARNABAS, JAVA, OUTPUT_FORM
from barnabas.connect.errors import ConnectError, RetriableError
from barnabas.connect.runtime import form_migration
from barnabas.connect.runtime.bad_records import is_transient_client_error
from barnabas.connect.runtime.calls import in_thread
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from barnabas.connect.runtime.worker import Worker

RECORDS: Final = "__barnabas.output.form"
"""The pseudo connector name under which the offset store holds each connector's chosen form."""
_ASSUMED: Final = "assumed"
_log = get_logger("barnabas.connect")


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


async def announce_stops(worker: Worker, spec: ConnectorSpec) -> None:
    """Say once what can now stop a connector that has run before. Call it before `record`."""
    stops, key = form_migration.new_stops(spec), _key(spec) | {"choice": "losses"}
    if not stops or any(k == key for k, _ in await worker.offsets.read(RECORDS, None)):
        return
    # A notice must not keep a connector from starting. If it can't be stored, it is repeated.
    with suppress(ConnectError, ClientError, KafkaError):
        if await _choice(worker, spec) or await form_migration.has_run(worker, spec):
            _log.warning(
                "%s keeps its notation and offsets, but no longer drops data or replaces nulls as "
                "Java's class does. It can now stop at %s. %s=%s restores Java's behaviour.",
                *(spec.name, stops, OUTPUT_FORM.name, JAVA),
            )
        await worker.offsets.write(RECORDS, None, [(key, {"announced": True})])


async def kept_defaults(worker: Worker, spec: ConnectorSpec) -> dict[str, str]:
    """Return the defaults of earlier releases that a source's tasks must keep.

    The first call checks whether the source has already written data, and stores the answer. Only
    a source that had by then keeps the old defaults. Settings that the config sets are left out.
    """
    if not (defaults := form_migration.earlier_defaults(spec)):
        return {}
    key = _key(spec) | {"choice": "defaults"}
    choice = next((at for k, at in await worker.offsets.read(RECORDS, None) if k == key), None)
    if choice is None:
        choice = {"earlier": await form_migration.has_run(worker, spec)}
        await worker.offsets.write(RECORDS, None, [(key, choice)])
    return {k: v for k, v in defaults.items() if k not in spec.raw} if choice["earlier"] else {}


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
    return await form_migration.earlier_form(worker, spec)
