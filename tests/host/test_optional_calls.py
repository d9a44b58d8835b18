"""A refused optional system call falls back."""

import errno
import fcntl
import os

import pytest

from barnabas.host.files.disk import HostDisk
from barnabas.host.files.file_region import HostFileRegion
from barnabas.host.files.locks import lock_file

REFUSALS = pytest.mark.parametrize("number", [errno.EPERM, errno.ENOSYS, errno.EINVAL])


def refusing(number):
    def call(*_args):
        raise OSError(number, os.strerror(number))

    return call


@REFUSALS
def test_reads_work_without_preadv2_and_sendfile(tmp_path, monkeypatch, number):
    file = HostDisk().open(f"{tmp_path}/log", create=True)
    file.pwritev([b"abc"], 0)
    monkeypatch.setattr("barnabas.host.files.file._RWF_NOWAIT", 8)
    monkeypatch.setattr(os, "preadv", refusing(number))
    monkeypatch.setattr(os, "sendfile", refusing(number))
    assert file.pread_nowait(3, 0) is None
    assert HostFileRegion(file.fileno(), 3, 0).send(-1) == 0
    file.close()


@REFUSALS
def test_the_lock_works_without_open_file_description_locks(tmp_path, monkeypatch, number):
    locked = []
    monkeypatch.setattr(fcntl, "fcntl", refusing(number))
    monkeypatch.setattr(fcntl, "lockf", lambda _fd, how: locked.append(how))
    lock_file(f"{tmp_path}/.lock")()
    assert locked == [fcntl.LOCK_EX | fcntl.LOCK_NB]
