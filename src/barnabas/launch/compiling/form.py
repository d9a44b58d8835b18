"""Tells users whether Barnabas runs compiled, and if not, why and how to mend that."""

from barnabas.native import NO_BUILD, NO_SOURCES, SWITCHED_OFF
from barnabas.server import datapath


def why_plain() -> str | None:
    """Why the first uncompiled unit in this process is not compiled, or None if all are."""
    from barnabas import client

    return datapath.WHY_PLAIN or client.WHY_PLAIN


def obstacle(reason: str) -> str | None:
    """What the user must do before compiling can fix `reason`, or None if nothing."""
    from barnabas.launch.compiling.toolchain import missing_tool

    if reason == SWITCHED_OFF:
        return f"{reason}. Unset BARNABAS_KERNELS."
    if reason == NO_SOURCES:
        return f"{reason}. Install again with pip's --force-reinstall."
    if missing := missing_tool():
        before = "" if reason == NO_BUILD else f"{reason}, and "
        return f"{before}{missing}, then run `barnabas compile`."
    return None


def describe(reason: str | None) -> str:
    """One line that starts with "compiled", or with "plain Python" if there is a `reason`."""
    if reason is None:
        return "compiled"
    from barnabas.launch.compiling.builds import last_failure

    cause = (reason == NO_BUILD and last_failure()) or reason
    advice = obstacle(reason) or f"{cause}. Run `barnabas compile`."
    return f"plain Python{' in the client' if datapath.COMPILED else ''}: {advice}"
