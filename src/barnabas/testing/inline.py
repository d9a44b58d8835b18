"""Runs a streamed job (`ports.Executor.stream`) step by step on an executor.

On a real machine such a job has its own process, which could not see a simulated disk.
"""

from collections.abc import Callable, Iterator
from typing import TypeVar, cast

from barnabas.ports import Bench, Disk, Executor, WorkerLost

T = TypeVar("T")
_END = object()


class InlineBench:
    """`ports.Bench` on the given disk, without throttling."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk

    def moved(self, nbytes: int) -> None:
        """Do nothing, because there is no rate limit."""


def stream_inline(
    executor: Executor,
    disk: Disk,
    job: Callable[[Bench], Iterator[T]],
    item: Callable[[T], None],
    done: Callable[[BaseException | None], None],
) -> Callable[[], None]:
    """Start `job` on `executor`, and return a function that cancels it.

    Each step runs the job up to its next `yield`. A step is submitted only after `item` has
    received the previous step's value. `done` is called at the end, with the error if there was
    one.
    """
    steps: list[Iterator[T]] = []
    cancelled = False

    def step() -> object:
        if not steps:
            steps.append(job(InlineBench(disk)))
        return next(steps[0], _END)

    def stepped(result: object, error: BaseException | None) -> None:
        if cancelled:
            done(WorkerLost("cancelled"))
        elif error is not None:
            done(error)
        elif result is _END:
            done(None)
        else:
            item(cast(T, result))
            executor.submit(step, stepped)

    def cancel() -> None:
        nonlocal cancelled
        cancelled = True

    executor.submit(step, stepped)
    return cancel
