"""Lets other threads run during a long loop in compiled code."""


def let_other_threads_run() -> None:
    """Compiled code keeps the GIL until it returns. The interpreter offers it to waiting threads
    whenever a plain function begins, so calling this one is enough."""
