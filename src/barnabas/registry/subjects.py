"""Subject names and contexts.

A context is a namespace of subjects. `:.name:orders` is the subject `orders` in the context
`.name`, and `:.name:` names that context itself.

The default context is `.`. Its subjects are stored without a prefix, and the empty string names the
default context itself.
"""

import re
from typing import Final

from barnabas.registry.errors import Code, RegistryError

DEFAULT_CONTEXT: Final = "."
GLOBAL_CONTEXT: Final = ".__GLOBAL"
"""The context whose config and mode are the defaults of all contexts. It holds no schemas."""
ANY_CONTEXT: Final = ":*:"
MAX_SUBJECT_CHARS: Final = 1000
_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f]")


def split(subject: str) -> tuple[str, str]:
    """Split a subject into its context and its name within that context."""
    if not subject.startswith(":."):
        return DEFAULT_CONTEXT, subject
    context, _, name = subject[1:].partition(":")
    return context, name


def context_of(subject: str) -> str:
    """The context of a subject."""
    return split(subject)[0]


def join(context: str, name: str) -> str:
    """Return the stored name of the subject `name` in `context`."""
    return name if context == DEFAULT_CONTEXT else f":{context}:{name}"


def qualify(subject: str, context: str = DEFAULT_CONTEXT) -> str:
    """Return the stored name of `subject`. `context` applies unless `subject` has a prefix."""
    return join(*split(subject)) if subject.startswith(":.") else join(context, subject)


def has_prefix(subject: str, prefix: str) -> bool:
    """Whether a subject matches the API's `subjectPrefix` parameter.

    `prefix` consists of a context, or `:*:` for any context, and the start of a name.
    """
    context, name = split(subject)
    if prefix.startswith(ANY_CONTEXT):
        return name.startswith(prefix.removeprefix(ANY_CONTEXT))
    wanted, start = split(prefix)
    return context == wanted and name.startswith(start)


def check_name(subject: str, *, holds_schemas: bool) -> None:
    """Raise `RegistryError` unless `subject` is a valid name.

    With `holds_schemas` it must name a subject. Otherwise it may also name a context.
    """
    context, name = split(subject)
    if len(subject) > MAX_SUBJECT_CHARS:
        reason = f"it has more than {MAX_SUBJECT_CHARS} characters"
    elif _CONTROL.search(subject):
        reason = "it has a control character"
    elif name in ("__GLOBAL", "__EMPTY") or subject.startswith(ANY_CONTEXT):
        reason = "the name is reserved"
    elif context == GLOBAL_CONTEXT and (name or holds_schemas):
        reason = f"the context {GLOBAL_CONTEXT} holds only a config and a mode"
    elif holds_schemas and not name:
        reason = "the name is empty"
    else:
        return
    raise RegistryError(
        Code.INVALID_SUBJECT, f"The specified subject {subject[:100]!r} is not valid: {reason}."
    )
