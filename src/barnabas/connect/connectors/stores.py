"""Object stores: a local folder, or S3, Google Cloud Storage and Azure through fsspec."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, Protocol

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.errors import ConfigError, ConnectError, require

_SCHEMES: Final = ("s3", "gs", "gcs", "az", "abfs", "abfss")


class Store(Protocol):
    """Objects by key. An object appears whole or not at all."""

    def read(self, key: str) -> bytes | None:
        """None if there is no such object."""
        ...

    def write(self, key: str, data: bytes) -> None:
        """Create or replace an object, durably."""
        ...

    def exists(self, key: str) -> bool:
        """Whether there is such an object."""
        ...

    def delete(self, key: str) -> None:
        """Remove an object if it exists."""
        ...


def local_path(url: str, context: Context, setting: str) -> Path | None:
    """The allowed folder that a path or `file:` URL names; None for a store's URL."""
    scheme, remote, _ = url.partition("://")
    if remote and scheme != "file":
        if scheme not in _SCHEMES or "::" in url:
            raise ConfigError(setting, "must be a folder, or an s3://, gs:// or az:// URL")
        return None
    try:
        return context.path(url.removeprefix("file://") if remote else url.removeprefix("file:"))
    except ConnectError as error:
        raise ConfigError(setting, str(error)) from None


def open_store(config: Config, context: Context) -> Store:
    """With `s3.bucket.name`, `store.url` is S3's endpoint; without, it is the destination."""
    bucket, url = config["s3.bucket.name"], config["store.url"]
    if bucket is None and url is None:
        raise ConfigError("store.url", "is required unless s3.bucket.name is set")
    if bucket is None and url.startswith(("http://", "https://")):
        raise ConfigError("s3.bucket.name", "is required where store.url is an S3 endpoint")
    endpoint, url = (url, f"s3://{bucket}") if bucket else (None, url)
    if folder := local_path(url, context, "s3.bucket.name" if bucket else "store.url"):
        return LocalStore(folder, context)
    options: dict[str, Any] = {}
    if url.startswith("s3:"):
        require("s3fs", "s3")
        options = {
            "key": config["aws.access.key.id"],
            "secret": config["aws.secret.access.key"],
            "endpoint_url": endpoint,
            "client_kwargs": {"region_name": config["s3.region"]} if config["s3.region"] else {},
        }
    return RemoteStore(url, options)


class LocalStore:
    """A folder."""

    def __init__(self, root: Path, context: Context) -> None:
        self._root, self._context = root, context

    def _path(self, key: str) -> Path:
        path = self._context.path(self._root / key)
        if not path.is_relative_to(self._root):
            raise ConnectError(f"{key} leads out of {self._root}")
        return path

    def read(self, key: str) -> bytes | None:
        """See `Store`."""
        return self._path(key).read_bytes() if self.exists(key) else None

    def write(self, key: str, data: bytes) -> None:
        """Write a hidden file, sync it, and rename it."""
        path = self._path(key)
        changed = [path.parent, *(each.parent for each in path.parents if not each.exists())]
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary = path.with_name(f".{path.name}.tmp")
        temporary.unlink(missing_ok=True)
        with temporary.open("xb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
        for folder in changed:
            fd = os.open(folder, os.O_RDONLY)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)

    def exists(self, key: str) -> bool:
        """See `Store`."""
        return self._path(key).is_file()

    def delete(self, key: str) -> None:
        """See `Store`."""
        self._path(key).unlink(missing_ok=True)


class RemoteStore:
    """A bucket, or a prefix in one."""

    def __init__(self, url: str, options: dict[str, Any]) -> None:
        try:
            self._files, root = require("fsspec.core", "s3").url_to_fs(
                url, use_listings_cache=False, **options
            )
        except ImportError as error:
            raise ConnectError(f"{url} needs another library: {error}") from None
        self._root: str = root.rstrip("/")

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except PermissionError as error:
            raise ConnectError(
                f"{self._root}: {error}; check the credentials, which must allow reading, "
                "writing, listing and deleting"
            ) from None
        except FileNotFoundError as error:
            raise ConnectError(f"{self._root}: {error}; create the bucket first") from None

    def read(self, key: str) -> bytes | None:
        """See `Store`."""
        with self._explained(), suppress(FileNotFoundError):
            return bytes(self._files.cat_file(f"{self._root}/{key}"))
        return None

    def write(self, key: str, data: bytes) -> None:
        """See `Store`."""
        with self._explained():
            self._files.pipe_file(f"{self._root}/{key}", data)

    def exists(self, key: str) -> bool:
        """See `Store`. fsspec's own `exists` may answer False for a store that is down."""
        try:
            self._files.info(f"{self._root}/{key}")
        except FileNotFoundError:
            return False
        return True

    def delete(self, key: str) -> None:
        """See `Store`."""
        with suppress(FileNotFoundError):
            self._files.rm_file(f"{self._root}/{key}")
