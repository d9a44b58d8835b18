"""Implementations of `ports.ObjectStore`: a local folder, S3, Google Cloud Storage and Azure.

Begin with `open_object_store`, which chooses between `folder.py` and `cloud.py` by URL.
"""

import os
import re
from collections.abc import Mapping
from urllib.parse import unquote, urlsplit

from barnabas.host.object_stores.folder import FolderStore
from barnabas.ports import ObjectStore
from barnabas.security.named_files import without_root

CLOUD_SCHEMES = ("s3", "s3a", "gs", "gcs", "az", "abfs", "abfss")


def open_object_store(
    url: str, options: Mapping[str, str] | None = None, *, private: bool = False
) -> ObjectStore:
    """Open the object store at `url`. Nothing is read or written yet.

    `url` is a path, `file:///path`, or `s3://`, `gs://` or `az://` followed by `bucket/prefix`.

    `options` are those of the obstore library, such as `endpoint`, `region`, `access_key_id` and
    `secret_access_key`. In addition, `assume_role_arn` names an AWS role, and `header.NAME` adds a
    header to each write, and each object is then held in memory for its upload. The module `aws`
    explains how S3's credentials are found.

    If `private` is set, new files in a folder are readable only by their owner. Otherwise the umask
    decides.

    Raises `ValueError` for a bad URL or option, or a missing extra.
    """
    if not url:
        raise ValueError(
            "The location is empty. Give a folder or a URL such as s3://bucket/prefix."
        )
    path = url
    # Accept `file://C:/data`, which programs build by prefixing a Windows path with `file://`.
    if re.match(r"file://[A-Za-z]:[/\\]", url):
        path = url.removeprefix("file://")
    elif "://" in url:
        parts = urlsplit(url)
        names_account = parts.scheme.startswith(("az", "abfs")) and parts.password is None
        if ("@" in parts.netloc and not names_account) or parts.query or parts.fragment:
            raise ValueError(
                "A store's URL takes no credentials or parameters. Give them as options."
            )
        if parts.scheme in CLOUD_SCHEMES and parts.netloc:
            from barnabas.host.object_stores.cloud import CloudStore

            return CloudStore(url, options or {})
        if parts.scheme != "file" or parts.netloc or not parts.path:
            raise ValueError(
                f"{url} is not an object store. Use a folder, file:///absolute/path, "
                "s3://bucket/prefix, gs://bucket/prefix or az://container/prefix."
            )
        path = without_root(unquote(parts.path))
    elif re.match(r"~|[^/]*:", url) and not os.path.isabs(url):
        # A likely mistake, such as s3:/bucket, host:/path, or a ~ that no shell has expanded.
        raise ValueError(
            f"{url} is neither a URL such as s3://bucket/prefix nor a plain path. "
            f"For a local folder of that name, write ./{url}."
        )
    if options:
        raise ValueError(f"A folder takes no store options, but got {', '.join(sorted(options))}.")
    return FolderStore(path, private=private)
