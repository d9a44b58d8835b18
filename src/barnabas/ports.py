"""The ports: the interfaces through which a node or a client reaches the outside world.

Code that makes decisions is pure, and uses no port. Code with side effects is given implementations
of them: `barnabas.host` on a real machine, and `barnabas.testing.sim` in the simulator. The same
node can therefore run deterministically, with faulty disks and networks. For that to hold, callers
must rely only on the contracts stated here.

  Clock, Random                       time, timers and random numbers
  Executor, Bench                     blocking jobs, run off the event loop
  Disk, File, Span                    the file system
  Network, Listener                   opening TCP connections
  Transport, StreamProtocol           the two directions of one connection
  Machine                             the process's resource usage and memory
  ObjectStore                         a bucket, or a folder that acts as one

`Ports` bundles those that every node needs. An `ObjectStore` is opened separately, by its URL.

Threads. Every callback runs on the event loop, so callers need no locks. Methods of `Disk`, `File`
and `ObjectStore` may block, so slow calls belong in an `Executor` job. `File.pread_nowait` and
`File.span_nowait` exist to read on the event loop without blocking.

Durability. A write may be lost in a power cut until it is synced, and contents and names are synced
separately:

- A file's contents are durable after `File.sync` or `Disk.sync_files`.
- Creating, renaming or deleting a file is durable after `Disk.sync_dir` of its directory.
- A process that was killed, or whose sync failed, leaves changes of names that the next process
  sees, but that a power cut can still undo. So a start syncs a directory before it acts on which
  files are there or missing.
- A failed sync can't be retried, because the system may have dropped the data (see `File.sync`).
- A write to an `ObjectStore` is durable when it returns.

Errors. Disks, object stores and new connections fail with `OSError`. The failure of an open
connection is reported to `StreamProtocol.connection_lost`.

Units. Times are milliseconds (`int`) unless the name says otherwise. Sizes are bytes, and paths are
absolute `str`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple, Protocol, TypeAlias, TypeVar

Buffer: TypeAlias = bytes | bytearray | memoryview
T = TypeVar("T")


class Timer(Protocol):
    """A pending call made by `Clock.call_later`."""

    def cancel(self) -> None:
        """Cancel the call. Does nothing if it has already run."""


class Clock(Protocol):
    """Time and timers. Use the wall clock for stored times, and the monotonic clock for durations.

    Timers must come from here or from `Network.call_later`, and not from the event loop directly.
    """

    def wall_ms(self) -> int:
        """Milliseconds since the epoch; may jump."""

    def monotonic_ms(self) -> int:
        """Milliseconds from an arbitrary start; never goes back."""

    @property
    def monotonic_ns(self) -> Callable[[], int]:
        """A function that returns monotonic nanoseconds, for timing short operations.

        On a real machine it is a C function. Hot paths keep a reference to it, and call it twice
        per request.
        """

    @property
    def wall_ns(self) -> Callable[[], int]:
        """A function that returns nanoseconds since the epoch, for use on hot paths."""

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        """Run `callback` on the event loop after `delay_ms`."""

    async def sleep(self, delay_ms: int) -> None:
        """Return after `delay_ms`."""


class Random(Protocol):
    """A source of random numbers. In the simulator it is seeded, so that runs can be repeated."""

    def bytes(self, n: int) -> bytes:
        """`n` random bytes, suitable for identifiers."""

    def below(self, n: int) -> int:
        """A uniform integer in [0, n)."""


class Executor(Protocol):
    """Runs blocking jobs off the event loop.

    The round trip to a thread costs about 90 µs. So submit one job for many requests together, and
    not one for each request.
    """

    def submit(
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Run `job` off the event loop, then call `done(result, error)` on the event loop.

        `error` is the exception that the job raised, or None.
        """

    async def run(self, job: Callable[[], T]) -> T:
        """Run `job` off the event loop, and return its result or raise its exception."""

    @property
    def unfinished(self) -> int:
        """The number of jobs that are queued or running."""

    def pause(self, delay_ms: int, meanwhile: Callable[[], None]) -> bool:
        """Sleep for `delay_ms` inside a job that is waiting for a resource, and return True.

        `meanwhile` is called on the event loop, and other jobs keep running during the pause.

        Returns False without sleeping if the caller is not a job of this executor or of a dedicated
        one. That is the case on the event loop, for example.
        """

    def dedicated(self) -> Executor:
        """Create an executor whose jobs never queue behind ours. It is closed with this one."""

    def stream(
        self,
        job: Callable[[Bench], Iterator[T]],
        item: Callable[[T], None],
        done: Callable[[BaseException | None], None],
        *,
        bytes_per_second: float,
    ) -> Callable[[], None]:
        """Start a long `job` that yields results, and return a function that cancels it.

        On a real machine the job runs in a separate process, so `job` and everything that it yields
        must be picklable. On the event loop, `item` is called with each value that the job yields.
        Finally `done` is called with its exception, or None. `bytes_per_second` limits the job's
        reads and writes.

        The job must be safe to kill at any point. It is killed when it is cancelled, when this
        process ends, or when the operating system ends its process. The error is then `WorkerLost`.
        """


class WorkerLost(Exception):
    """The process of a streamed job ended before the job did."""


class Bench(Protocol):
    """The environment of a job that `Executor.stream` runs: a disk and a rate limiter."""

    @property
    def disk(self) -> Disk:
        """The file system of the node."""

    def moved(self, nbytes: int) -> None:
        """Count bytes read or written, and wait if the job is over its rate limit."""


class Span(Protocol):
    """A range of a file that is in the page cache, and can be sent without a copy.

    Pass it to `Transport.sendfile`. It stays valid even if the file is closed or deleted.
    """

    def __len__(self) -> int: ...
    def read(self, start: int) -> bytes:
        """Read from `start`, an offset within the span, to the span's end.

        Raises `EOFError` if the file has been truncated within the span, and `OSError`.
        """

    def send(self, descriptor: int) -> int:
        """Send as much of the span as a non-blocking socket accepts. Returns the bytes sent.

        Raises `OSError` if the socket is disconnected.
        """


class File(Protocol):
    """An open file with positional reads and writes. Every method may raise `OSError`."""

    @property
    def path(self) -> str:
        """The absolute path under which the file was opened."""

    def size(self) -> int:
        """Current length in bytes."""

    def pread(self, n: int, position: int) -> bytes:
        """Read `n` bytes at `position`, or fewer at the end of the file. Blocks if not cached."""

    def pread_nowait(self, n: int, position: int) -> bytes | None:
        """Like `pread`, but returns None if the bytes are not in the page cache (RWF_NOWAIT)."""

    def span_nowait(self, n: int, position: int) -> Span | None:
        """Like `pread_nowait`, but returns a `Span`. Always None where spans are unsupported."""

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        """Write all `buffers` at `position`, retrying short writes; returns the bytes written."""

    def truncate(self, size: int) -> None:
        """Shorten the file to `size`, or extend it with zeros."""

    def sync(self) -> None:
        """Make the file's contents durable (fdatasync).

        After a failure, abandon the file and never sync it again. The bytes that failed may stay
        readable from the page cache, even for the next process, but no later sync writes them.
        Bytes that are found after a crash therefore count as durable only after they have been
        written again.
        """

    def close(self) -> None:
        """Close the file. Idempotent."""


WINDOWS_DEVICES: Final = frozenset(
    ["con", "prn", "aux", "nul", *(f"{kind}{n}" for kind in ("com", "lpt") for n in range(1, 10))]
)


class Disk(Protocol):
    """A file system. Every method may block and may raise `OSError`.

    An open file stays usable if it or its directory is renamed, and if it is replaced or removed.
    """

    @property
    def reserved_names(self) -> frozenset[str]:
        """File names that the system reserves, in lower case, such as `con` on Windows.

        The part of a name before its first dot must not be one of them.
        """

    @property
    def flushes_drive(self) -> bool:
        """Whether each call that syncs ends with one slow flush of the whole drive, as on macOS."""

    def open(self, path: str, *, create: bool = False) -> File:
        """Open a file for reading and writing, without truncating it.

        With `create`, a missing file is created empty.
        """

    def exists(self, path: str) -> bool:
        """Whether a file or directory exists at `path`. Raises if that can't be determined."""

    def is_dir(self, path: str) -> bool:
        """Whether `path` is a directory."""

    def list_dir(self, path: str) -> list[str]:
        """Names in a directory, sorted."""

    def make_dirs(self, path: str) -> None:
        """Create a directory and its parents. Does nothing if it exists."""

    def rename(self, source: str, target: str) -> None:
        """Rename atomically, replacing `target`. Durable only after `sync_dir` of the parent."""

    def unlink(self, path: str) -> None:
        """Remove a file. Does nothing if it doesn't exist."""

    def remove_tree(self, path: str) -> None:
        """Remove a directory and everything in it. Does nothing if it doesn't exist."""

    def sync_dir(self, path: str) -> None:
        """Make the directory's entries durable. This does not sync the contents of its files."""

    def sync_dirs(self, paths: Sequence[str]) -> None:
        """`sync_dir` for all `paths`, in no certain order. On macOS it is far cheaper than a loop."""

    def sync_files(self, files: Sequence[File]) -> None:
        """Make the contents of all `files` durable, in the cheapest way that the platform has."""

    def file_size(self, path: str) -> int:
        """Length of a file in bytes, without opening it."""

    def modified_ms(self, path: str) -> int:
        """Last modification time, milliseconds since the epoch."""

    def set_modified_ms(self, path: str, when_ms: int) -> None:
        """Set the last modification time."""

    def lock(self, path: str) -> Callable[[], None]:
        """Take the POSIX record lock on `path`, and return the function that releases it.

        The file is created if it is missing. Raises `BlockingIOError` if another process holds the
        lock.
        """

    def file_id(self, path: str) -> tuple[int, int]:
        """The (device, inode) of a file. A hard link has the same id, and a copy has another."""

    def inode_generation(self, path: str) -> int:
        """A number that distinguishes files that reuse an inode. 0 if the file system has none."""

    def changed_ns(self, path: str) -> int:
        """A file's ctime in nanoseconds, which copying never preserves. 0 if there is none."""

    def usage(self, path: str) -> tuple[int, int]:
        """(total, usable) bytes of the volume that holds `path`."""

    def free_inodes(self, path: str) -> int:
        """How many more files fit on the volume of the directory `path`. -1 if unlimited.

        It opens the directory, so it also fails if the process is out of file descriptors.
        """


class ObjectInfo(NamedTuple):
    """One object of an `ObjectStore`."""

    key: str
    size: int
    modified_ms: int
    """When the object was last written, by the store's clock."""


class ObjectStore(Protocol):
    """Immutable byte strings, stored by key under one URL: a prefix in a bucket, or a folder.

    A key is a relative path such as `a/b/c.log`. It must not also be a folder in another key. A
    write is atomic, and is durable when it returns. A write that raised may still have taken
    effect.

    Every method blocks, may be called from any thread, and may raise `OSError`.
    """

    @property
    def url(self) -> str:
        """The store's location, without any credentials."""

    def put(self, key: str, chunks: Iterable[Buffer]) -> None:
        """Store the concatenated `chunks` under `key`, replacing any existing object.

        The chunks are streamed, so memory is bounded. The exceptions are a cloud store with custom
        headers and `WaitingStore`, which hold the whole object.
        """

    def create(self, key: str, data: Buffer) -> None:
        """Store `data` under `key`, or raise `FileExistsError` if the key exists.

        Of several concurrent callers, only one succeeds. If the store's client retries a request
        whose first attempt had succeeded, the caller gets `FileExistsError` for its own object.
        """

    def get(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        """Read `length` bytes from `start`, or fewer at the end. Raises `FileNotFoundError`."""

    def head(self, key: str) -> ObjectInfo:
        """The object's size and modification time. Raises `FileNotFoundError`."""

    def list(self, folder: str = "") -> Iterator[ObjectInfo]:
        """All objects at any depth below `folder` (`a/b`, no final slash), in no particular order."""

    def delete(self, key: str) -> None:
        """Remove an object. Does nothing if it doesn't exist."""


class Transport(Protocol):
    """The sending side of one connection, modelled on asyncio's transports."""

    def write(self, data: Buffer) -> None:
        """Queue bytes for sending. A mutable buffer must not change until it has been sent."""

    def writelines(self, buffers: Sequence[Buffer]) -> None:
        """Queue several buffers, as if they were one."""

    def write_views(self, buffers: Sequence[Buffer]) -> None:
        """Like `writelines`, for many buffers that may be small views of large objects.

        What has to be queued keeps at most three times its own size alive.
        """

    def sendfile(self, span: Span) -> None:
        """Queue a span of a file. If the platform allows, it is sent without being read first."""

    def pause_reading(self) -> None:
        """Stop delivering received bytes."""

    def resume_reading(self) -> None:
        """Deliver received bytes again."""

    def close(self) -> None:
        """Flush what is queued, then close."""

    def abort(self) -> None:
        """Close now, dropping what is queued."""

    def abort_with_reset(self) -> None:
        """Like `abort`, and also drop what the kernel would go on trying to deliver."""

    def get_write_buffer_size(self) -> int:
        """The number of bytes that are queued and not yet passed to the kernel."""

    def expect(self, n: int) -> None:
        """Hint that no data should be delivered until `n` bytes have arrived.

        Some platforms ignore it. The value applies until the next call, and is initially 1.
        """

    def unacknowledged(self) -> int:
        """How many written bytes the peer's kernel has not acknowledged, as far as is known.

        It is near zero for a client that reads each response before it sends its next request.
        """

    @property
    def peer(self) -> tuple[str, int]:
        """Address of the other side."""

    @property
    def local(self) -> tuple[str, int]:
        """Address of this side."""


class StreamProtocol(Protocol):
    """The receiving side of one connection. It is called on the event loop, never concurrently.

    `connection_made` is called first, and `connection_lost` last. `pause_writing` and
    `resume_writing` report that the transport's write buffer is full, or has drained.

    Bytes are delivered in two steps, so that the protocol chooses the buffer that they are read
    into. `get_buffer` returns writable memory, and `buffer_updated(n)` reports that `n` bytes were
    written to it.
    """

    def connection_made(self, transport: Transport) -> None: ...
    def get_buffer(self, sizehint: int) -> memoryview: ...
    def buffer_updated(self, nbytes: int) -> None: ...
    def eof_received(self) -> bool | None:
        """Called when the peer has finished sending.

        Return True to keep the transport open for writing; you must then close it yourself.
        Otherwise the transport closes itself.
        """

    def connection_lost(self, error: BaseException | None) -> None: ...
    def pause_writing(self) -> None: ...
    def resume_writing(self) -> None: ...


class Listener(Protocol):
    """An open server socket."""

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the socket is bound to. For port 0, the port that was assigned."""

    def close(self) -> None:
        """Stop accepting; open connections stay."""


class Network(Protocol):
    """Opens and accepts the TCP connections between nodes and clients."""

    async def listen(
        self, host: str, port: int, factory: Callable[[], StreamProtocol], *, backlog: int = 50
    ) -> Listener:
        """Accept connections on `host`:`port` (0 = any free port)."""

    async def connect(self, host: str, port: int, factory: Callable[[], StreamProtocol]) -> None:
        """Open a connection; returns after `connection_made`. Raises `OSError` when refused."""

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        """Run `callback` on the event loop after `delay_ms`, as a timeout for a peer.

        Unlike `Clock.call_later`, it ignores the jumps of a test's clock, because peers take real
        time.
        """

    @property
    def seconds(self) -> Callable[[], float]:
        """The function that reads the time by which `call_later` counts."""


class Usage(NamedTuple):
    """The operating system's statistics for this process. A figure that is unavailable is -1."""

    cpu_ns: int
    """The processor time of all threads since the process started."""
    resident_bytes: int
    virtual_bytes: int
    open_files: int
    max_files: int
    threads: int
    started_ms: int
    """When the process started, in ms since the epoch."""
    read_bytes: int
    """Bytes read from the disk since the process started. `written_bytes` counts writes."""
    written_bytes: int


class Machine(Protocol):
    """This process's use of processor time, memory and files."""

    @property
    def compiled_kernels(self) -> bool:
        """Whether `records/kernels` is compiled, which makes checking every record cheap."""

    def usage(self) -> Usage:
        """The current resource usage. May block briefly."""

    def loop_cpu_ns(self) -> int:
        """The processor time of the event loop's thread. Call it from that thread."""

    def resize(self, data: bytearray, size: int) -> None:
        """Resize `data` to `size` bytes, without a copy if possible.

        New bytes are not cleared, because clearing a megabyte takes as long as receiving it. Raises
        `BufferError` while a view of `data` exists.
        """

    def relax_gc(self, begins: bool) -> None:
        """Begin or end a phase that creates many short-lived objects.

        Garbage collection is put off during the phase. Scanning these objects would repeatedly
        block the event loop for milliseconds.
        """


class Ports(Protocol):
    """The set of ports that one node uses."""

    @property
    def clock(self) -> Clock: ...
    @property
    def random(self) -> Random: ...
    @property
    def executor(self) -> Executor: ...
    @property
    def disk(self) -> Disk: ...
    @property
    def network(self) -> Network: ...
    @property
    def machine(self) -> Machine: ...
