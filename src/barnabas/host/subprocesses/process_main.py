"""The child's side of `processes.ProcessPool`: loads a function, and calls it for each argument.

The child has two sockets to its parent. The first carries frames, each of which holds a pickle:

- The parent sends a `Program` with the function, and then chunks (lists) of arguments. An empty
  frame asks for an immediate report.
- The child sends a `Report` of the calls that have finished since the last report. The first report
  says whether the function was loaded. Log records are sent between the reports.

The second socket carries *tickets*. A ticket is the sequence number of a call, and the child may
start a call only after it has read that ticket. The parent can read from the same end of this
socket. It takes calls back by reading their tickets first, which works even if the child is busy or
dead. It therefore knows exactly which calls have started.
"""

import multiprocessing
import os
import pickle
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain
from queue import SimpleQueue
from selectors import EVENT_READ, DefaultSelector
from struct import Struct
from typing import Any, NamedTuple

from barnabas.host.subprocesses import logs
from barnabas.host.subprocesses.exceptions import PackedError, pack_error
from barnabas.host.subprocesses.protocol import frame, frames

TICKET = Struct(">I")
TICKETS = 1 << 32
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
REPORT_S = 0.005
"""The child sends a report once its unreported calls have taken this long in total.

It also sends one whenever it has to wait for a ticket.
"""


class Program(NamedTuple):
    """The first message to the child: the function, the initializer and the logging setup.

    The function stays pickled until the initializer has run, because importing its module may
    depend on the initializer. A module with Django models is an example.
    """

    loggers: list[logs.LoggerSetup]
    initializer: Callable[[], object] | None
    function: bytes
    is_observed: bool
    """The result of `logs.is_observed` in the parent."""


class Failed(NamedTuple):
    """A call that raised: its index in the report, and the exception."""

    at: int
    error: PackedError


class Report(NamedTuple):
    """The outcome of the next `calls` calls, in the order in which they were sent."""

    calls: int
    seconds: float
    """The total duration of these calls."""
    failed: list[Failed]


class _Reporter:
    """Collects finished calls into reports. Both the main and the receiving thread use it."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._lock = threading.RLock()  # reentrant, because formatting an error may log
        self._calls, self._seconds = 0, 0.0
        self._failed: list[Failed] = []

    def add(self, seconds: float, error: BaseException | None = None) -> None:
        with self._lock:
            if error is not None:
                self._failed.append(Failed(self._calls, pack_error(error)))
            self._calls += 1
            self._seconds += seconds
        if self._seconds >= REPORT_S:
            self.send()

    def send(self) -> None:
        with self._lock:
            if self._calls:
                report = Report(self._calls, self._seconds, self._failed)
                self._calls, self._seconds, self._failed = 0, 0.0, []
                self.write(report)

    def write(self, message: Report | logs.Logged) -> None:
        data = frame(pickle.dumps(message))
        # If the parent is gone, `_receive` ends the process.
        with self._lock, suppress(ConnectionError):
            self._connection.sendall(data)


def _load(program: Program, reporter: _Reporter) -> Any:
    logs.copy_levels(program.loggers)
    logs.forward(program.loggers, reporter.write)
    if program.initializer is not None:
        program.initializer()
    function = pickle.loads(program.function)
    logs.forward(program.loggers, reporter.write)
    if program.is_observed:
        logs.forward_to_observer(reporter.write)
    return function


def serve(connection: socket.socket, tickets: socket.socket) -> None:
    """Run calls until the parent closes the ticket socket, then exit normally.

    If the parent dies, this process is killed immediately.
    """
    _become_independent(connection, tickets)
    inbox: SimpleQueue[bytes] = SimpleQueue()
    reporter = _Reporter(connection)
    threading.Thread(target=_receive, args=(connection, inbox, reporter), daemon=True).start()
    try:
        function = _load(pickle.loads(inbox.get()), reporter)
    except Exception as error:
        reporter.add(0.0, error)
        reporter.send()
        return
    reporter.add(0.0)
    arguments = enumerate(chain.from_iterable(map(pickle.loads, iter(inbox.get, None))))
    for ticket in _tickets(tickets, reporter.send):
        number, argument = next(arguments)
        while number % TICKETS != ticket:  # skip calls that the parent took back
            number, argument = next(arguments)
        began = time.perf_counter()
        try:
            function(argument)  # the result is dropped
        except BaseException as error:
            reporter.add(time.perf_counter() - began, error)
        else:
            reporter.add(time.perf_counter() - began)
    # Run threading's exit handlers now, which shut down any executors that the function created.
    # Otherwise multiprocessing would first wait for those executors' processes, which would never
    # end.
    getattr(threading, "_shutdown", lambda: None)()


def _become_independent(*sockets: socket.socket) -> None:
    """Leave stop signals to the parent, and let the function start processes of its own.

    This process starts a new session. The processes that it starts therefore don't get signals
    meant for the parent's process group either, and they can be killed together with this one.
    """
    multiprocessing.current_process().daemon = False
    for each in sockets:
        each.set_inheritable(False)
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: None)  # not SIG_IGN, which child processes would inherit
    if hasattr(os, "setsid"):
        os.setsid()
        os.register_at_fork(after_in_child=partial(_after_fork, list(sockets)))
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)


def _after_fork(sockets: list[socket.socket]) -> None:
    """In a fork of this process, restore the stop signals and close the sockets to the parent."""
    if sockets:  # empty in a fork of a fork
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    while sockets:
        os.close(sockets.pop().detach())


def kill_group(pid: int) -> None:
    """Kill one of a pool's processes, and all processes that it has started."""
    if hasattr(os, "killpg"):
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)


def _receive(connection: socket.socket, inbox: SimpleQueue[bytes], reporter: _Reporter) -> None:
    """Read the parent's frames into `inbox`, and kill this process when the connection ends.

    This runs in a thread, so that the next chunk is ready when the current chunk is finished.
    """
    try:
        for data in frames(connection.makefile("rb")):
            if data:
                inbox.put(data)
            else:
                reporter.send()
    finally:
        # Reading can also raise: a parent that dies with unread reports resets the connection.
        kill_group(os.getpid())
        os._exit(1)


def _tickets(source: socket.socket, on_idle: Callable[[], None]) -> Iterator[int]:
    """Yield tickets until the socket is closed. Calls `on_idle` before each wait."""
    source.setblocking(False)
    with DefaultSelector() as selector:
        selector.register(source, EVENT_READ)
        while True:
            try:
                data = source.recv(TICKET.size)
            except BlockingIOError:
                on_idle()
                selector.select()
                continue
            if not data:
                return
            yield TICKET.unpack(data)[0]
