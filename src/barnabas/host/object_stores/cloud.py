"""S3, Google Cloud Storage and Azure Blob Storage, through obstore (the extra `cloud`)."""

import errno
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any

from barnabas.extras import install_hint
from barnabas.host.object_stores import aws
from barnabas.host.object_stores.errors import Moved, summary, translated
from barnabas.ports import Buffer, ObjectInfo

if TYPE_CHECKING:
    from obstore import ObjectMeta
    from obstore.store import ObjectStore

PART_BYTES = 8 << 20
"""Larger objects are uploaded in parts of this size, two at a time."""
_CERTIFICATES = ("root_certificate", "proxy_ca_certificate")
_CLIENT_OPTIONS = frozenset(
    {
        *_CERTIFICATES,
        *("allow_http", "allow_invalid_certificates", "default_content_type", "user_agent"),
        *("connect_timeout", "read_timeout", "timeout", "randomize_addresses"),
        *("proxy_url", "proxy_excludes", "pool_idle_timeout", "pool_max_idle_per_host"),
        *("http1_only", "http2_only", "http2_keep_alive_interval", "http2_keep_alive_timeout"),
        "http2_keep_alive_while_idle",
    }
)
_ENDPOINT_VARIABLES = frozenset({"AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"})


class CloudStore:
    """The `ports.ObjectStore` for a cloud bucket.

    A failed request is retried `max_retries` times, 5 by default. If `options` has no keys,
    credentials come from the environment, and then from the cloud that the machine runs in.

    If S3 reports that the bucket is in another region, the call raises `Moved`. Later calls go to
    the right region.
    """

    def __init__(self, url: str, options: Mapping[str, str]) -> None:
        try:
            from obstore import exceptions, store
        except ImportError:
            raise ValueError(f"{url} needs obstore. Install it: {install_hint('cloud')}") from None
        self._url = url.rstrip("/")
        self._errors = exceptions
        client = {name: value for name, value in options.items() if name in _CLIENT_OPTIONS}
        config = {name: value for name, value in options.items() if name not in _CLIENT_OPTIONS}
        url = re.sub("^gcs:", "gs:", re.sub("^s3a:", "s3:", self._url))
        headers = {name[7:]: config.pop(name) for name in options if name.startswith("header.")}
        self._provider = aws.take_credentials(config) if url.startswith("s3:") else None
        if not config and url.startswith(("az", "abfs")):
            config = _azure_connection()
        endpoints = [at for name, at in config.items() if re.search("(?i)endpoint|base_url", name)]
        if not endpoints and url.startswith("s3:"):
            endpoints = [at for name, at in os.environ.items() if name in _ENDPOINT_VARIABLES]
        if any(at.startswith("http://") for at in endpoints):
            client.setdefault("allow_http", "true")
        client |= {name: _pem(name, client[name]) for name in _CERTIFICATES if name in client}
        retries = {
            "max_retries": _count(config, "max_retries", 5),
            "retry_timeout": timedelta(seconds=_count(config, "retry_timeout_seconds", 30)),
        }

        def connect(**more: Any) -> ObjectStore:
            provider = {"credential_provider": self._provider} if self._provider else {}
            return store.from_url(  # type: ignore[call-overload,no-any-return]
                url, config=config, client_options=client | more, retry_config=retries, **provider
            )

        self._connect, self._config, self._headers = connect, config, headers
        try:
            self._open()
        except (exceptions.BaseError, ValueError, TypeError) as error:
            raise ValueError(f"Cannot use {self._url}: {summary(error)}") from None

    def _open(self) -> None:
        self._store = self._writer = self._connect()
        if self._headers:
            self._writer = self._connect(default_headers=self._headers)

    def _moves_to_its_region(self, refusal: OSError) -> bool:
        """If `refusal` is due to a wrong S3 region, switch to the right one and return True."""
        if not (
            self._url.startswith("s3")
            and refusal.errno == errno.EINVAL
            and "region" in str(refusal)
        ):
            return False
        config = self._config
        endpoint = next((at for name, at in config.items() if "endpoint" in name.lower()), None)
        region = aws.bucket_region(self._url.split("/")[2], endpoint)
        if (
            region is None
            or region == config.get("region")
            or "aws_region" in map(str.lower, config)
        ):
            return False
        config["region"] = region
        self._open()
        return True

    @property
    def url(self) -> str:
        return self._url

    def put(self, key: str, chunks: Iterable[Buffer]) -> None:
        rest = iter(chunks)
        first = bytearray()
        while len(first) <= PART_BYTES and (chunk := next(rest, None)) is not None:
            first += chunk
        with self._translated(key):
            # With custom headers, upload in a single request. S3 refuses an ACL header on one part
            # of a multipart upload.
            if len(first) <= PART_BYTES or self._headers:
                try:
                    self._writer.put(key, b"".join((first, *rest)), use_multipart=False)
                except self._errors.GenericError as error:
                    # If only the response's ETag is missing, the object has been stored.
                    if "ETag Header missing" not in str(error):
                        raise
            else:
                parts = (bytes(chunk) for chunk in chain([first], rest))
                self._store.put(key, parts, chunk_size=PART_BYTES, max_concurrency=2)

    def create(self, key: str, data: Buffer) -> None:
        with self._translated(key):
            self._writer.put(key, bytes(data), mode="create")

    def get(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        with self._translated(key):
            if start == 0 and length is None:
                return bytes(self._store.get(key).bytes())
            if length:
                try:
                    return bytes(self._store.get_range(key, start=start, length=length))
                except self._errors.GenericError as error:
                    # Stores refuse a range that starts at or after the end.
                    if "range" not in str(error).lower() or start < self.head(key).size:
                        raise
                    return b""
        left = self.head(key).size - start
        return self.get(key, start, left) if length is None and left > 0 else b""

    def head(self, key: str) -> ObjectInfo:
        with self._translated(key):
            return _info(self._store.head(key))

    def list(self, folder: str = "") -> Iterator[ObjectInfo]:
        with self._translated(folder):
            for page in self._store.list(folder or None, chunk_size=1000):
                yield from map(_info, page)

    def delete(self, key: str) -> None:
        with suppress(FileNotFoundError), self._translated(key):
            self._store.delete(key)

    @contextmanager
    def _translated(self, key: str) -> Iterator[None]:
        """Convert obstore's errors in the block into the `OSError`s of `ports.ObjectStore`."""
        if self._provider is not None:
            # Get the credentials first. If that failed inside obstore, the cause of the error would
            # be lost.
            self._provider()
        try:
            yield
        except (
            FileNotFoundError,
            NotImplementedError,
            ValueError,
            self._errors.BaseError,
        ) as error:
            refusal = translated(error, f"{self._url}/{key}")
            if self._moves_to_its_region(refusal):
                refusal = Moved(errno.EIO, f"The bucket is in {self._config['region']}", self._url)
            raise refusal from None


def _azure_connection() -> dict[str, str]:
    """The options in `AZURE_STORAGE_CONNECTION_STRING`, which obstore doesn't read itself."""
    names = {
        "AccountName": "account_name",
        "AccountKey": "account_key",
        "BlobEndpoint": "endpoint",
        "SharedAccessSignature": "sas_key",
    }
    text = os.environ.get("AZURE_STORAGE_CONNECTION_STRING", "")
    pairs = (each.partition("=") for each in text.split(";"))
    return {names[name]: value for name, _, value in pairs if name in names}


def _info(meta: ObjectMeta) -> ObjectInfo:
    return ObjectInfo(meta["path"], meta["size"], int(meta["last_modified"].timestamp() * 1000))


def _count(config: dict[str, str], name: str, default: int) -> int:
    """Remove the option `name` from `config`, and return it as an integer. Raises `ValueError`."""
    if not re.fullmatch("[0-9]{1,6}", text := config.pop(name, str(default))):
        raise ValueError(f"The store option {name} takes a whole number, such as {default}.")
    return int(text)


def _pem(name: str, value: str) -> str:
    """The PEM text of a certificate option, whose value is PEM or a path. Raises `ValueError`."""
    with suppress(OSError, ValueError):
        if "-----BEGIN" in value or "-----BEGIN" in (value := Path(value).read_text("utf-8")):
            return value
    raise ValueError(f"The store option {name} takes PEM text, or the path of a readable PEM file.")
