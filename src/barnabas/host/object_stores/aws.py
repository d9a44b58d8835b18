"""Finds the credentials, region and endpoint of S3, for backups, tiered storage and sinks.

Keys in the store's options take priority. Otherwise AWS's usual credential chain applies: the
environment, the profile in `~/.aws`, web identity, the container, and the instance. Profiles and
roles need botocore (the extra `s3`). Without botocore, obstore tries the other sources in that
chain.
"""

import errno
import os
import re
import urllib.error
import urllib.request
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final, TypeAlias

from barnabas.extras import install_hint

Provider: TypeAlias = Callable[[], dict[str, object]]
"""A function that returns the current keys in obstore's format, or raises `OSError`."""
_ROLE_ARGUMENTS: Final = {
    "assume_role_session_name": "RoleSessionName",
    "assume_role_external_id": "ExternalId",
}
_OWN_SOURCE: Final = re.compile("(?i)access_key|skip_signature|web_identity|container_|metadata_")
_VALID: Final = timedelta(minutes=8)
"""How long obstore may use the keys that it was given.

This is safe because botocore renews keys at least ten minutes before they expire.
"""


def take_credentials(options: dict[str, str]) -> Provider | None:
    """Build the credential provider for obstore. Returns None if obstore doesn't need one.

    This modifies `options`. It adds the region and endpoint from the AWS profile, and removes the
    options that the provider uses. It sends no request. Raises `ValueError`.
    """
    role = options.pop("assume_role_arn", None)
    arguments = {name: options.pop(own) for own, name in _ROLE_ARGUMENTS.items() if own in options}
    if find_spec("botocore") is None:
        if role:
            raise ValueError(f"A role needs botocore. Install it: {install_hint('s3')}")
        return None
    errors, session = (
        import_module("botocore.exceptions"),
        import_module("botocore.session").Session(),
    )
    try:
        profile = session.get_scoped_config()
    except errors.BotoCoreError as error:
        raise ValueError(f"The AWS profile can't be read: {error}") from None
    given = " ".join([*options, *(name for name in os.environ if name.startswith("AWS_"))]).lower()
    for own, name in (("region", "region"), ("endpoint", "endpoint_url")):
        if name in profile and not re.search(rf"\b(aws_)?(default_)?{own}(_url|_url_s3)?\b", given):
            options[own] = profile[name]
    if not role and (any(map(_OWN_SOURCE.search, options)) or "aws_skip_signature" in given):
        return None
    if "access_key_id" in options:
        names = ("access_key_id", "secret_access_key", "session_token")
        session.set_credentials(*(options.pop(name, None) for name in names))
    if "region" in options:
        session.set_config_variable("region", options["region"])
    source = cache(lambda: _source(session, role, arguments))

    def provide() -> dict[str, object]:
        try:
            key, secret, token = source().get_frozen_credentials()[:3]
        except (errors.BotoCoreError, errors.ClientError) as error:
            status = getattr(error, "response", None) or {}
            failed = status.get("ResponseMetadata", {}).get("HTTPStatusCode", 0) >= 500
            passes = failed or isinstance(error, errors.ConnectionError | errors.HTTPClientError)
            raise OSError(errno.EIO if passes else errno.EACCES, str(error)) from None
        until = datetime.now(UTC) + _VALID
        return {
            "access_key_id": key,
            "secret_access_key": secret,
            "token": token,
            "expires_at": until,
        }

    return provide


def _source(session: Any, role: str | None, arguments: dict[str, str]) -> Any:
    """botocore's credentials for `session`, or those of `role` if one is to be assumed."""
    own = session.get_credentials()
    if own is None:
        raise OSError(errno.EACCES, "No AWS credentials are in the options, environment or profile")
    if not role:
        return own
    kinds = import_module("botocore.credentials")
    fetcher = kinds.AssumeRoleCredentialFetcher(session.create_client, own, role, arguments)
    return kinds.DeferredRefreshableCredentials(fetcher.fetch_credentials, "assume-role")


def bucket_region(bucket: str, endpoint: str | None) -> str | None:
    """Ask S3 for a bucket's region. Returns None if that fails.

    S3 names the region in a header even when it refuses the request.
    """
    variables = (os.environ.get(f"AWS_ENDPOINT{end}") for end in ("_URL_S3", "_URL", ""))
    base = endpoint or next(filter(None, variables), "https://s3.amazonaws.com")
    try:
        request = urllib.request.Request(f"{base.rstrip('/')}/{bucket}", method="HEAD")
        response = urllib.request.urlopen(request, timeout=10)
    except urllib.error.HTTPError as refusal:
        response = refusal
    except OSError, ValueError:
        return None
    with response:
        region: str | None = response.headers.get("x-amz-bucket-region")
    return region
