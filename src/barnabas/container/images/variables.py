"""Ensures that every variable is used, reported or refused. Pure.

The modules for the images don't record which variables they read, because a variable that is read
can still be overridden or dropped later. Instead, `without_effect` reads the environment again with
one variable changed. If the result is the same, the variable is reported. A report has only names:
any value may be a secret.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from barnabas.operations.exits import Failure

NAME: Final = re.compile(r"[\w.-]*")
#: Variables of the shell, the base image and the engine, and those that Barnabas and its libraries
#: read themselves.
_SYSTEM: Final = re.compile(
    r"PATH|HOME|HOSTNAME|USER|(OLD)?PWD|SHLVL|_|TERM|TZ|TMPDIR|LANG|GPG_KEY|container|KAFKA_HOME"
    r"|(LC_|PYTHON|PIP_|SSL_CERT_|BARNABAS_|AWS_|AZURE_|GOOGLE_|OTEL_).*|(?i:\w+_proxy)"
)
#: Outside the image, only these variables are meant for us.
_OURS: Final = re.compile(r"(KAFKA|SCHEMA_REGISTRY|CONNECT|CONFLUENT|JMX|JAVA|CLUSTER)_")
_LINK: Final = re.compile(r"\w+_(SERVICE_(HOST|PORT\w*)|PORT_\d+_(TCP|UDP|SCTP)\w*)")
_CREDENTIALS: Final = re.compile(
    r'(?<=://)[^/\s]*:\S*(?=@)|(?<=password=)("[^"]*"|\S+)', re.IGNORECASE
)


def settings_in(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables without the links that Kubernetes and Docker set for other services."""
    return {
        name: value
        for name, value in variables.items()
        if not (_LINK.fullmatch(name) or (name.endswith("_PORT") and "://" in value))
    }


def without_effect(
    variables: Mapping[str, str],
    read: Callable[[Mapping[str, str]], object],
    *,
    in_image: bool,
    used: Iterable[str] = (),
) -> list[str]:
    """Return the names of the variables that make no difference to the result of `read`.

    `read` must have no side effects. The variables in `used` are not examined.
    """
    result = read(variables)

    def matters(name: str) -> bool:
        # Clearing a variable that has its default value changes nothing, so try another value too.
        values = [""] if name.endswith(("_FILE", "_COMMAND")) else ["", f"{variables[name]}0"]
        try:
            return any(read({**variables, name: value}) != result for value in values)
        except Failure:
            return True

    names = sorted(name for name in variables.keys() - used if not _SYSTEM.fullmatch(name))
    # A line such as `- NAME: secret=` in a Compose file puts a part of the value into the name.
    return [
        NAME.findall(name)[0]
        for name in names
        if variables[name] and (in_image or _OURS.match(name)) and not matters(name)
    ]


def without_credentials(text: str) -> str:
    """Hide the logins in an error that quotes an invalid value, such as a URL or a JAAS entry."""
    return _CREDENTIALS.sub("[hidden]", text)
