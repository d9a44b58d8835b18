"""Translates the parameters of a JDBC URL to options of the Python drivers.

A parameter is either translated, or ignored as harmless tuning of a Java driver. All others are
refused, because they could read files or load code.
"""

import math
import ssl
from collections.abc import Mapping
from typing import Any, Final, TypeVar

from barnabas.connect.config import suggestion
from barnabas.connect.connector import Context
from barnabas.connect.connectors.sql.urls import DatabaseUrl, parse_url
from barnabas.connect.errors import ConnectError

T = TypeVar("T")
ZERO_DATES: Final = "zeroDateTimeBehavior"
_HARMLESS: Final = (
    *(
        "useUnicode",
        "characterEncoding",
        "allowPublicKeyRetrieval",
        "autoReconnect",
        "tcpKeepAlive",
    ),
    *("rewriteBatchedStatements", "reWriteBatchedInserts", "useCursorFetch", "defaultFetchSize"),
    *("defaultRowFetchSize", "prepareThreshold", "cachePrepStmts", "prepStmtCacheSize"),
    *("prepStmtCacheSqlLimit", "useServerPrepStmts", "stringtype", "permitMysqlScheme"),
    *("loggerLevel", "loggerFile", "logUnclosedConnections", "binaryTransfer", "autosave"),
    *("nullCatalogMeansCurrent", "allowMultiQueries", "maxReconnects", "retriesAllDown"),
    *(
        "loadBalanceHosts",
        "hostRecheckSeconds",
        "secondsBeforeRetrySource",
        "queriesBeforeRetrySource",
    ),
    *("preparedStatementCacheQueries", "preparedStatementCacheSizeMiB"),
    *("useJDBCCompliantTimezoneShift", "useCompression", "assumeMinServerVersion"),
    *("serverTimezone", "connectionTimeZone", "useLegacyDatetimeCode", "useTimezone"),
    *("characterSetResults", "initialTimeout", "interactiveClient", "autoReconnectForPools"),
    *("nullDatabaseMeansCurrent", "nullNamePatternMatchesAll", "useInformationSchema"),
    *("useLocalSessionState", "cacheResultSetMetadata", "cacheServerConfiguration"),
    *("elideSetAutoCommits", "maintainTimeStats", "preferQueryMode", "useBulkStmts"),
    *("testOnBorrow", "testOnReturn", "testWhileIdle", "validationQuery", "keepaliveTime"),
    *("timeBetweenEvictionRunsMillis", "minEvictableIdleTimeMillis"),
)
"""The parameters that are ignored.

They include the time zone parameters. A Java driver needs those to read a TIMESTAMP, but here it is
always read as an instant.
"""
_OFF: Final = ("useSSL", "ssl", "requireSSL", "verifyServerCertificate", "tinyInt1isBit")
"""Parameters that are accepted for any database if their value is false."""
_POSTGRES_FILES: Final = ("sslrootcert", "sslcert", "sslkey")
_POSTGRES_NAMES: Final = {
    **{
        name: name
        for name in ("sslmode", "sslpassword", "application_name", "connect_timeout", "options")
    },
    **dict.fromkeys(("connectTimeout", "loginTimeout"), "connect_timeout"),
    "ApplicationName": "application_name",
    "channelBinding": "channel_binding",
    "gssEncMode": "gssencmode",
}
_SERVER_TYPES: Final = {
    "any": ("any",),
    **dict.fromkeys(("primary", "master"), ("read-write",)),
    **dict.fromkeys(("secondary", "slave"), ("read-only",)),
    "preferprimary": ("read-write", "any"),
    **dict.fromkeys(("prefersecondary", "preferslave"), ("read-only", "any")),
}
"""For each `targetServerType`, libpq's `target_session_attrs` in each pass over the hosts.

As in pgjdbc, a server counts as a primary if the session may write.
"""
_NO_VALIDATION: Final = "org.postgresql.ssl.NonValidatingFactory"
_MYSQL_MODES: Final = {
    "disabled": "disable",
    "disable": "disable",
    "preferred": "prefer",
    "required": "require",
    "trust": "require",
    "verifyca": "verify-ca",
    "verifyidentity": "verify-full",
    "verifyfull": "verify-full",
}
_MYSQL_TLS: Final = (
    *("sslMode", "useSSL", "useSsl", "ssl", "requireSSL", "verifyServerCertificate"),
    *("trustServerCertificate", "disableSslHostnameVerification", "serverSslCert", "ssl_ca"),
    *("ssl_cert", "ssl_key", "ssl_verify_cert", "ssl_verify_identity"),
)
_KNOWN: Final = {
    "postgresql": (
        *_POSTGRES_FILES,
        *_POSTGRES_NAMES,
        *("ssl", "sslfactory", "socketTimeout", "currentSchema", "targetServerType"),
    ),
    "mysql": (
        *_MYSQL_TLS,
        "connectTimeout",
        "connect_timeout",
        "socketTimeout",
        "charset",
        "failOverReadOnly",
        ZERO_DATES,
    ),
    "sqlite": ("busy_timeout",),
}


NAMES: Final = sorted({ZERO_DATES, *(name for names in _KNOWN.values() for name in names)})
"""All parameters that have an effect."""


def unused_parameters(raw: Mapping[str, str]) -> dict[str, str]:
    """Return the parts of the config that have no effect, each with the reason.

    These are the URL's ignored parameters, and login settings that a login in the URL overrides.
    """
    login = {name: raw.get(f"connection.{name}", "").strip() for name in ("user", "password")}
    try:
        url = parse_url(raw.get("connection.url", "").strip(), *login.values())
    except ValueError:
        return {}
    names = [name for name in _spelled(url) if name in _HARMLESS]
    unused = {f"connection.url?{name}": "It is for Java's driver." for name in names}
    for name, used in (("user", url.user), ("password", url.password)):
        if login[name] and used and used != login[name]:
            unused[f"connection.{name} beside the URL's {name}"] = "As in Java, the URL's counts."
    return unused


def _spelled(url: DatabaseUrl) -> dict[str, str]:
    """Return the parameters with their names in the usual case. MariaDB's driver ignores case."""
    if url.backend != "mariadb":
        return url.parameters
    usual = {name.lower(): name for name in (*_HARMLESS, *_OFF, *_KNOWN["mysql"])}
    return {usual.get(name.lower(), name): value for name, value in url.parameters.items()}


def _flag(given: Mapping[str, str], *names: str) -> bool | None:
    for name in names:
        if name in given:
            if given[name].lower() not in ("true", "false", "1", "0", ""):
                raise ConnectError(f"the parameter {name} must be true or false")
            return given[name].lower() in ("true", "1", "")
    return None


def _number(given: Mapping[str, str], name: str) -> int:
    if not given.get(name, "0").isdecimal():
        raise ConnectError(f"the parameter {name} must be a whole number")
    return int(given.get(name, "0"))


def _choice(given: Mapping[str, str], name: str, choices: Mapping[str, T]) -> T:
    found = choices.get(given[name].lower().replace("_", "").replace("-", ""))
    if found is None:
        raise ConnectError(f"the parameter {name} must be one of {', '.join(choices)}")
    return found


def zero_dates(given: Mapping[str, str]) -> str:
    """Return what to do with a date of 0000-00-00: "null", "round" (to 0001-01-01) or "exception"."""
    choices = {"converttonull": "null", "round": "round", "exception": "exception"}
    return _choice(given, ZERO_DATES, choices) if ZERO_DATES in given else "exception"


def _postgresql(given: Mapping[str, str], context: Context) -> dict[str, Any]:
    options: dict[str, Any] = {"connect_timeout": "10", "client_encoding": "UTF8"}
    if given.get("sslfactory", _NO_VALIDATION) != _NO_VALIDATION:
        raise ConnectError("the parameter sslfactory names Java code; use sslmode and sslrootcert")
    if _flag(given, "ssl"):
        options["sslmode"] = "require" if "sslfactory" in given else "verify-full"
    options |= {ours: given[name] for name, ours in _POSTGRES_NAMES.items() if name in given}
    if "sslmode" in given:
        options["sslmode"] = given["sslmode"].lower()
    options |= {name: str(context.path(given[name])) for name in _POSTGRES_FILES if name in given}
    if seconds := _number(given, "socketTimeout"):  # detects a dead server
        options |= {"tcp_user_timeout": str(seconds * 1000), "keepalives_idle": str(seconds)}
    return options


def transaction_settings(url: DatabaseUrl, zone: str) -> dict[str, str]:
    """Return PostgreSQL's settings for each transaction. Most fix the text format of values."""
    settings = {"TimeZone": zone, "DateStyle": "ISO", "IntervalStyle": "iso_8601"}
    settings["extra_float_digits"] = "3"
    if schemas := url.parameters.get("currentSchema"):
        settings["search_path"] = schemas
    if seconds := _number(url.parameters, "socketTimeout"):  # limits a slow server
        settings["statement_timeout"] = str(seconds * 1000)
    return settings


def _mysql_mode(given: Mapping[str, str], mariadb: bool) -> str:
    """Return the TLS mode that the parameters select, under libpq's name for it.

    With TLS on, MariaDB's driver verifies the server by default. MySQL's verifies it only on
    request.
    """
    if "sslMode" in given:
        return _choice(given, "sslMode", _MYSQL_MODES)
    wanted = _flag(given, "useSSL", "useSsl", "ssl")
    if _flag(given, "ssl_verify_identity"):
        return "verify-full"
    if _flag(given, "ssl_verify_cert") or (
        wanted is not False and _flag(given, "verifyServerCertificate")
    ):
        return "verify-ca"
    if wanted and mariadb and not _flag(given, "trustServerCertificate"):
        return "verify-ca" if _flag(given, "disableSslHostnameVerification") else "verify-full"
    if "ssl_ca" in given or "serverSslCert" in given:
        return "require" if _flag(given, "ssl_verify_cert") is False else "verify-ca"
    if wanted or _flag(given, "requireSSL") or "ssl_cert" in given:
        return "require"
    return "prefer" if wanted is None else "disable"


def mysql_options(given: Mapping[str, str], context: Context, mariadb: bool) -> dict[str, Any]:
    """Translate a Java driver's TLS and timeout parameters for PyMySQL. Raises `ConnectError`."""
    zero_dates(given)
    seconds = _number(given, "connect_timeout") or math.ceil(
        _number(given, "connectTimeout") / 1000
    )
    options: dict[str, Any] = {
        "connect_timeout": seconds or 10,
        "charset": given.get("charset", "utf8mb4"),
    }
    if ms := _number(given, "socketTimeout"):
        options["read_timeout"] = options["write_timeout"] = ms / 1000
    names = ("ssl_ca", "serverSslCert", "ssl_cert", "ssl_key")
    files = {name: str(context.path(given[name])) for name in names if name in given}
    mode = _mysql_mode(given, mariadb)
    if mode in ("disable", "prefer"):
        return options | {"ssl_disabled": mode == "disable"}
    try:
        tls = ssl.create_default_context(cafile=files.get("ssl_ca") or files.get("serverSslCert"))
        if "ssl_cert" in files:
            tls.load_cert_chain(files["ssl_cert"], files.get("ssl_key"), password="")
    except OSError as error:
        raise ConnectError(f"a certificate or key can't be read as PEM: {error}") from None
    # The certificates that MySQL generates for itself fail the strict checks.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    tls.check_hostname = mode == "verify-full"
    tls.verify_mode = ssl.CERT_NONE if mode == "require" else ssl.CERT_REQUIRED
    return options | {"ssl": tls}


def _check_names(given: Mapping[str, str], backend: str) -> None:
    """Raise `ConnectError` for an unsupported parameter.

    The message omits a name that follows a password, because it may be the rest of a password that
    contains &.
    """
    known, follows_password = _KNOWN["mysql" if backend == "mariadb" else backend], False
    for number, (name, value) in enumerate(given.items(), 1):
        plain = value == "false" and name in _OFF
        if name not in (*known, *_HARMLESS, ZERO_DATES, "user", "password") and not plain:
            hint = (
                suggestion(name, known)
                or f" Remove it to run without it. These work: {', '.join(known)}"
            )
            if follows_password or not name.isidentifier():
                raise ConnectError(
                    f"its parameter number {number} is not supported. If that is part of a password "
                    f"with an &, put the password in a setting of its own.{hint}"
                )
            raise ConnectError(f"the parameter {name} is not supported.{hint}")
        follows_password |= "password" in name.lower()


def login_options(backend: str, user: str | None, password: str | None) -> dict[str, Any]:
    """Return the driver's login arguments.

    PyMySQL gets the password as UTF-8 bytes, as Java's drivers send it. It would encode a string as
    Latin-1.
    """
    secret = password if backend == "postgresql" or password is None else password.encode()
    return {"user": user, "password": secret}


def attempts(url: DatabaseUrl, context: Context) -> list[dict[str, Any]]:
    """Return the keyword arguments of the driver's `connect` for each server to try, in order.

    Raises `ConnectError` if the URL has an unsupported or invalid parameter.
    """
    given = _spelled(url)
    _check_names(given, url.backend)
    if url.backend == "sqlite":
        context.path(url.database or "")
        return [{"timeout": _number(given, "busy_timeout") / 1000 or 5.0}]
    login = login_options(url.backend, url.user, url.password)
    servers = [
        login | {"host": each.host or None, "port": each.port}
        for each in url.servers
        if not each.is_replica
    ]
    if not servers:
        raise ConnectError("has only replicas; name a primary too")
    if url.backend == "postgresql":
        options = _postgresql(given, context)
        if "targetServerType" not in given:
            return [each | options for each in servers]
        rounds = _choice(given, "targetServerType", _SERVER_TYPES)
        return [each | options | {"target_session_attrs": r} for r in rounds for each in servers]
    if url.backend == "mysql" and not url.mode and _flag(given, "failOverReadOnly") is not False:
        for each in servers[1:]:  # Connector/J writes only to the first host
            each["init_command"] = "SET SESSION TRANSACTION READ ONLY"
    options = mysql_options(given, context, url.backend == "mariadb")
    return [each | options for each in servers]
