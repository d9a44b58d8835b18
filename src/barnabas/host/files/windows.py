"""The Windows versions of the functions in `calls.py`.

On Windows, Python's `os` lacks these calls or gives them a different meaning.
"""

import ctypes
import errno
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from barnabas.ports import Buffer

assert sys.platform == "win32"

import msvcrt  # noqa: E402
from ctypes import wintypes  # noqa: E402

_GENERIC_READ: Final = 0x8000_0000
_GENERIC_WRITE: Final = 0x4000_0000
_APPEND_ONLY: Final = 0x0012_0194
"""The access rights for a file that is opened for appending.

They are FILE_GENERIC_WRITE without FILE_WRITE_DATA, plus FILE_READ_ATTRIBUTES. Windows then appends
each write atomically. Python's O_APPEND seeks first, so two writers can overwrite each other's
data.
"""
_SHARE_ALL: Final = 7
"""The share mode that lets other handles read, write, rename and delete the file.

`os.open` does not allow renaming or deleting.
"""
_CREATE_NEW, _OPEN_EXISTING, _OPEN_ALWAYS = 1, 3, 4
_ATTRIBUTE_NORMAL: Final = 0x80
_BACKUP_SEMANTICS: Final = 0x0200_0000
"""The flag that `CreateFileW` needs to open a directory."""
_INVALID_HANDLE: Final = wintypes.HANDLE(-1).value
_ACCESS_DENIED: Final = 5
_NOT_SUPPORTED: Final = (1, 50, 87)
_OWNER_ONLY: Final = "D:P(A;;FA;;;OW)(A;;FA;;;SY)(A;;FA;;;BA)"
"""An access list that inherits nothing, and admits the owner, the system and administrators."""
_LOCKED_BYTE: Final = 1 << 30
"""The offset of the single byte that `set_lock` locks.

A lock on Windows also blocks readers. The byte is therefore far beyond the end of the empty lock
file, where a program that copies the directory never reads. Java locks all bytes, so its lock still
conflicts with ours.
"""


class _SecurityAttributes(ctypes.Structure):
    _fields_ = (
        ("length", wintypes.DWORD),
        ("descriptor", wintypes.LPVOID),
        ("inherit", wintypes.BOOL),
    )


# We load our own instance of the DLL. Setting argument types on the shared `ctypes.windll` would
# affect other libraries.
_kernel = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel.CreateFileW.restype = wintypes.HANDLE
_kernel.CreateFileW.argtypes = (
    *(wintypes.LPCWSTR, wintypes.DWORD, wintypes.DWORD, wintypes.LPVOID),
    *(wintypes.DWORD, wintypes.DWORD, wintypes.HANDLE),
)
for _function in (_kernel.CloseHandle, _kernel.FlushFileBuffers, _kernel.LocalFree):
    _function.argtypes = (wintypes.HANDLE,)


def native_path(path: str | os.PathLike[str]) -> str:
    """Convert `path` to an extended-length path, which may exceed 260 characters.

    A topic's name alone can be nearly that long.
    """
    full = os.path.abspath(path)
    if full.startswith(("\\\\?\\", "\\\\.\\")):
        return full
    return f"\\\\?\\UNC{full[1:]}" if full.startswith("\\\\") else f"\\\\?\\{full}"


def _last_error(path: str | None = None) -> OSError:
    code = ctypes.get_last_error()
    return OSError(None, ctypes.FormatError(code).strip().rstrip("."), path, code)


@contextmanager
def _security(mode: int) -> Iterator[object]:
    """Yield the security attributes for a new file with the POSIX `mode`.

    Windows has no modes. An owner-only mode becomes an access list, and any other mode yields None.
    """
    if mode & 0o077:
        yield None
        return
    descriptor = wintypes.LPVOID()
    security = ctypes.WinDLL("advapi32", use_last_error=True)
    convert = security.ConvertStringSecurityDescriptorToSecurityDescriptorW
    if not convert(_OWNER_ONLY, 1, ctypes.byref(descriptor), None):
        raise _last_error()
    try:
        yield ctypes.byref(_SecurityAttributes(ctypes.sizeof(_SecurityAttributes), descriptor, 0))
    finally:
        _kernel.LocalFree(descriptor)


def open_descriptor(path: str | os.PathLike[str], flags: int, mode: int = 0o666) -> int:
    """See `calls.open_descriptor`."""
    access = 0 if flags & os.O_WRONLY else _GENERIC_READ
    if flags & (os.O_WRONLY | os.O_RDWR):
        access |= _APPEND_ONLY if flags & os.O_APPEND else _GENERIC_WRITE
    creation = _OPEN_EXISTING
    if flags & os.O_CREAT:
        creation = _CREATE_NEW if flags & os.O_EXCL else _OPEN_ALWAYS
    name = native_path(path)
    with _security(mode) as security:
        handle = _kernel.CreateFileW(
            name, access, _SHARE_ALL, security, creation, _ATTRIBUTE_NORMAL, None
        )
        if handle == _INVALID_HANDLE:
            error = _last_error(os.fspath(path))
            if os.path.isdir(name) and not isinstance(error, FileExistsError):
                error = OSError(errno.EISDIR, os.strerror(errno.EISDIR), os.fspath(path))
            raise error
    try:
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)
    except OSError:
        _kernel.CloseHandle(handle)
        raise


def pread(fd: int, n: int, position: int) -> bytes:
    """See `calls.pread`."""
    before = os.lseek(fd, 0, os.SEEK_CUR)
    os.lseek(fd, position, os.SEEK_SET)
    try:
        return os.read(fd, n)
    finally:
        os.lseek(fd, before, os.SEEK_SET)


def pwrite(fd: int, data: Buffer, position: int) -> int:
    """See `calls.pwrite`."""
    os.lseek(fd, position, os.SEEK_SET)
    return os.write(fd, data)


def pwritev(fd: int, buffers: Sequence[Buffer], position: int) -> int:
    """See `calls.pwritev`."""
    return pwrite(fd, b"".join(buffers), position)


def sync_data(fd: int) -> None:
    """See `calls.sync_data`. `os.fsync` makes the same call, but hides the cause of a failure."""
    if not _kernel.FlushFileBuffers(msvcrt.get_osfhandle(fd)):
        raise _last_error()


def sync_directory(path: str | os.PathLike[str]) -> None:
    """See `calls.sync_directory`."""
    handle = _kernel.CreateFileW(
        native_path(path), _GENERIC_WRITE, _SHARE_ALL, None, _OPEN_EXISTING, _BACKUP_SEMANTICS, None
    )
    if handle == _INVALID_HANDLE:
        error = _last_error(os.fspath(path))
        # Flushing a directory needs the right to create files in it. A user may lack that right: in
        # `C:\`, users may create only folders.
        if error.winerror == _ACCESS_DENIED:
            return
        raise error
    try:
        if not _kernel.FlushFileBuffers(handle):
            error = _last_error(os.fspath(path))
            if error.winerror not in _NOT_SUPPORTED:  # network shares can't flush directories
                raise error
    finally:
        _kernel.CloseHandle(handle)


def set_lock(fd: int, locked: bool) -> None:
    """Take or release the file's lock. Raises `PermissionError` if the lock is already held.

    Release the lock before closing the file. Otherwise Windows may release it only some time later.
    """
    change = _kernel.LockFile if locked else _kernel.UnlockFile
    if not change(wintypes.HANDLE(msvcrt.get_osfhandle(fd)), _LOCKED_BYTE, 0, 1, 0):
        raise _last_error()
