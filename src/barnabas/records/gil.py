"""Lets other threads run during a long loop in compiled code."""


def let_other_threads_run() -> None:
    """Give waiting threads a chance to take the GIL.

    Compiled code holds the GIL until it returns. The interpreter offers the GIL to other threads
    whenever an uncompiled function begins, so calling this empty function is enough.
    """
