"""Opens the object store that the settings of Confluent's S3 sink describe.

`Store` wraps a store from `host.object_stores`, and translates its errors to Connect's.
"""

import base64
import errno
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote

from barnabas.connect.config import Config, Refused, Setting
from barnabas.connect.connector import Context
from barnabas.connect.errors import ConfigError, ConnectError, Unavailable
from barnabas.host.object_stores import CLOUD_SCHEMES, open_object_store
from barnabas.host.object_stores.errors import Moved, is_outage
from barnabas.security.named_files import without_root

_ACLS: Final = (
    *("private", "public-read", "public-read-write", "authenticated-read", "aws-exec-read"),
    *("bucket-owner-read", "bucket-owner-full-control", "log-delivery-write"),
)
_SDK_1: Final = (
    "EnvironmentVariable",
    "InstanceProfile",
    "Container",
    "WebIdentityToken",
    "profile.Profile",
)
_SDK_2: Final = (
    "Default",
    "EnvironmentVariable",
    "InstanceProfile",
    "Container",
    "Profile",
    "WebIdentityTokenFile",
)
_PROVIDERS: Final = (
    "io.confluent.connect.s3.auth.AwsAssumeRoleCredentialsProvider",
    "com.amazonaws.auth.DefaultAWSCredentialsProviderChain",
    "com.amazonaws.auth.EC2ContainerCredentialsProviderWrapper",
    *(f"com.amazonaws.auth.{name}CredentialsProvider" for name in _SDK_1),
    *(f"software.amazon.awssdk.auth.credentials.{name}CredentialsProvider" for name in _SDK_2),
)
ROLE: Final = "s3.credentials.provider.sts.role."
_OPTIONS: Final = {
    "aws.access.key.id": "access_key_id",
    "aws.secret.access.key": "secret_access_key",
    "s3.region": "region",
    "s3.ssea.name": "aws_server_side_encryption",
    "s3.sse.kms.key.id": "aws_sse_kms_key_id",
    "s3.sse.customer.key": "aws_sse_customer_key_base64",
    "s3.acl.canned": "header.x-amz-acl",
    "s3.proxy.url": "proxy_url",
    f"{ROLE}arn": "assume_role_arn",
    f"{ROLE}session.name": "assume_role_session_name",
    f"{ROLE}external.id": "assume_role_external_id",
}
_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE)


def _check_customer_key(text: str) -> None:
    with suppress(ValueError):
        if len(base64.b64decode(text, validate=True)) == 32:
            return
    raise ValueError("must be 32 bytes in Base64")


def check_provider(name: str) -> None:
    """Raise `ValueError` unless AWS's default credential chain can replace this Java class."""
    if name.lower() not in map(str.lower, _PROVIDERS):
        raise ValueError(
            "is Java code. Remove it, and set aws.access.key.id, a role, or the worker's AWS profile"
        )


_ONLY_S3: Final = (
    Setting(
        "s3.ssea.name",
        default=None,
        doc="Server-side encryption.",
        choices=("AES256", "aws:kms", "aws:kms:dsse"),
    ),
    Setting("s3.sse.kms.key.id", default=None, doc="The id of the KMS key for aws:kms encryption."),
    Setting(
        "s3.sse.customer.key",
        "password",
        None,
        "Your own encryption key for AES256, as 32 bytes in Base64.",
        check=_check_customer_key,
    ),
    Setting(
        "s3.acl.canned",
        default=None,
        doc="The objects' ACL. With it, each object is held in memory for its upload.",
        choices=_ACLS,
    ),
    Setting(f"{ROLE}arn", default=None, doc="The ARN of an IAM role to assume."),
    Setting("s3.proxy.url", default=None, doc="An HTTP proxy."),
    Setting(
        "s3.send.digest",
        "boolean",
        False,
        "Whether to send a checksum with each object, which Object Lock requires.",
    ),
)
SETTINGS: Final = (
    Setting("s3.bucket.name", default=None, doc="The S3 bucket."),
    Setting(
        "store.url",
        default=None,
        doc="The destination: a folder, or an s3://, gs:// or az:// URL. If s3.bucket.name is "
        "set, this is the S3 endpoint instead.",
    ),
    Setting("s3.region", default=None, doc="The bucket's region."),
    Setting(
        "aws.access.key.id",
        default=None,
        doc="The access key. If unset, AWS's default credential chain is used.",
    ),
    Setting("aws.secret.access.key", "password", None, "The secret of the access key."),
    *_ONLY_S3,
    Setting(
        "s3.credentials.provider.class",
        default=None,
        doc="The name of one of AWS's credential providers. Any of them selects the whole "
        "default credential chain.",
        check=check_provider,
    ),
    Setting(f"{ROLE}session.name", default=None, doc="The session name for the assumed role."),
    Setting(f"{ROLE}external.id", "password", None, "The external id for the assumed role."),
    Setting("s3.proxy.user", default=None, doc="The user name for the proxy."),
    Setting("s3.proxy.password", "password", None, "The password for the proxy."),
)
REFUSED: Final = Refused("s3.credentials.provider.*", f"Set aws.access.key.id or {ROLE}arn.")


def local_path(url: str, context: Context, setting: str) -> Path | None:
    """Return the local path that a path or a `file:` URL names, or None for a cloud store's URL.

    Raises `ConfigError` if the worker does not allow the path, or the URL's scheme is unknown.
    """
    scheme, remote, _ = url.partition("://")
    if remote and scheme != "file":
        if scheme not in CLOUD_SCHEMES or "::" in url:
            raise ConfigError(setting, "must be a folder, or an s3://, gs:// or az:// URL")
        return None
    try:
        return context.path(without_root(url.removeprefix("file://" if remote else "file:")))
    except ConnectError as error:
        raise ConfigError(setting, str(error)) from None


def open_store(config: Config, context: Context) -> Store:
    """Build the store that the config describes. Raises `ConfigError`.

    With `s3.bucket.name`, `store.url` is the S3 endpoint. Without it, `store.url` is the
    destination itself.
    """
    bucket, url = config["s3.bucket.name"], config["store.url"]
    if bucket is None and url is None:
        raise ConfigError("store.url", "is required unless s3.bucket.name is set")
    if bucket is None and url.startswith(("http://", "https://")):
        raise ConfigError("s3.bucket.name", "is required where store.url is an S3 endpoint")
    if (config["aws.access.key.id"] is None) != (config["aws.secret.access.key"] is None):
        raise ConfigError("aws.secret.access.key", "and aws.access.key.id go together")
    endpoint, url = (url, f"s3://{bucket}") if bucket else (None, url)
    setting, is_s3 = "s3.bucket.name" if bucket else "store.url", url.startswith(("s3:", "s3a:"))
    if not is_s3 and (name := next((s.name for s in _ONLY_S3 if config[s.name]), None)):
        raise ConfigError(name, "works only with S3; remove it to store the objects without it")
    try:
        options = _s3_options(config, endpoint) if is_s3 else {}
        return Store(local_path(url, context, setting) or url, context, options)
    except ValueError as error:
        raise ConfigError(setting, str(error)) from None


def _s3_options(config: Config, endpoint: str | None) -> dict[str, str]:
    options = {own: config[name] for name, own in _OPTIONS.items() if config[name]}
    options |= {"disable_bulk_delete": "true", "timeout": "10m", "read_timeout": "60s"}
    if endpoint:
        options["endpoint"] = endpoint if "://" in endpoint else f"https://{endpoint}"
    if config["s3.sse.kms.key.id"] and not (config["s3.ssea.name"] or "").startswith("aws:kms"):
        raise ConfigError("s3.sse.kms.key.id", "needs s3.ssea.name=aws:kms")
    if config["s3.sse.customer.key"]:
        if config["s3.ssea.name"] != "AES256":
            raise ConfigError("s3.sse.customer.key", "needs s3.ssea.name=AES256")
        options[_OPTIONS["s3.ssea.name"]] = "sse-c"
    if config["s3.send.digest"]:
        options["checksum_algorithm"] = "SHA256"
    if config["s3.proxy.url"] and config["s3.proxy.user"]:
        login = (quote(config[f"s3.proxy.{part}"] or "", safe="") for part in ("user", "password"))
        options["proxy_url"] = config["s3.proxy.url"].replace("://", f"://{':'.join(login)}@", 1)
    return options


class Store:
    """An object store with Connect's errors.

    An outage or a full disk raises `Unavailable`, which restarts the task. Any other error raises
    `ConnectError`, which fails it.
    """

    def __init__(
        self, place: Path | str, context: Context, options: Mapping[str, str] | None = None
    ) -> None:
        """`place` is a folder or a URL. Raises `ValueError` if it is not valid."""
        self._place, self._context = place, context
        self._objects = open_object_store(str(place), options)

    @contextmanager
    def _at(self, key: str) -> Iterator[str]:
        """Yield the normalised key for one operation, and translate the operation's errors.

        If the store is a local folder, a key that leaves it through a symbolic link is refused.
        """
        place, key = self._place, "/".join(p for p in key.split("/") if p not in ("", "."))
        try:
            if isinstance(place, Path) and not self._context.path(place / key).is_relative_to(
                place
            ):
                raise ConnectError(f"{key} leads out of {place}")
            yield key
        except OSError as error:
            if is_outage(error) or error.errno in _FULL:
                raise Unavailable(f"{place}: {error.strerror}") from None
            if isinstance(place, Path):
                raise ConnectError(
                    f"store.url: {place} can't be written: {error.strerror}"
                ) from None
            advice = (
                "check the credentials, s3.region, the encryption, and the rights s3:GetObject, "
                "s3:PutObject and s3:ListBucket (without it, S3 refuses to say that an object is missing)"
            )
            advice = "create the bucket first" if error.errno == errno.ENOENT else advice
            raise ConnectError(f"{place}: {error.strerror}; {advice}") from None

    def read(self, key: str) -> bytes | None:
        """Return an object's content, or None if there is no such object."""
        with self._at(key) as name, suppress(FileNotFoundError):
            return self._objects.get(name)
        return None

    def write(self, key: str, data: bytes) -> None:
        """Create or replace an object, atomically and durably."""
        with self._at(key) as name:
            self._objects.put(name, [data])

    def exists(self, key: str) -> bool:
        """Whether there is such an object."""
        with self._at(key) as name, suppress(FileNotFoundError):
            self._objects.head(name)
            return True
        return False

    def delete(self, key: str) -> None:
        """Remove an object if it exists."""
        with self._at(key) as name:
            self._objects.delete(name)

    def keys(self, folder: str) -> Iterator[str]:
        """List the keys of the objects below a folder, lazily."""
        with self._at(folder) as name:
            yield from (each.key for each in self._objects.list(name))

    def reach(self, key: str) -> Store:
        """Send a first request, by which the store discovers the bucket's region. Returns `self`."""
        with self._at(key) as name, suppress(Moved, FileNotFoundError, PermissionError):
            self._objects.get(name)
        return self

    def check(self, key: str) -> None:
        """Test the store by writing, reading and deleting an object.

        A failed delete only logs a warning, because the sink deletes objects only after a crash.
        """
        with self._at(key) as name:
            self._objects.put(name, [b""])
        self.read(key)
        try:
            self.delete(key)
        except ConnectError as error:
            self._context.log.warning(
                "objects can't be deleted, which a restart may need: %s", error
            )
