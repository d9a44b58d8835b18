"""Parses a database URL as the Java driver for its scheme does.

The three drivers differ. pgjdbc and Connector/J decode `%40` and `+`, while MariaDB's driver leaves
them as they are. Some URLs that Java refuses are accepted too, such as SQLAlchemy's
`postgresql://user:password@host/db`.

`connection.user` and `connection.password` override a login in the URL, with two exceptions. After
`jdbc:mysql:`, a login that is written with the host wins. In other `jdbc:` URLs the parameters win.

An error never quotes the URL, because in a malformed URL any part may belong to a password.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple
from urllib.parse import unquote, unquote_plus

_PORTS: Final = {"postgresql": 5432, "mysql": 3306, "mariadb": 3306}
_SCHEME: Final = re.compile(
    r"(jdbc:)?(postgres(?:ql)?|mysql|mariadb|sqlite)(?:\+(\w+))?:(.*)", re.S
)
_MODE: Final = re.compile(r"(loadbalance|load-balance|replication|sequential|failover):(?=//)")
_HOST: Final = re.compile(r"(?:\[([\w:.%]+)\]|([\w.-]*))(?::([0-9]{0,9}))?")
_KEYED_HOST: Final = re.compile(r"(address=)?(\([^()]*\)\s*)+")
_HOST_ENTRY: Final = re.compile(r"(?:\([^)]*\)|[^,(])+")
_HOST_KEYS: Final = frozenset(("host", "port", "type", "protocol", "user", "password"))
_STRAY_PASSWORD: Final = re.compile(r"password\s*=", re.IGNORECASE)
_ELSEWHERE: Final = "A password with special characters is safest in a setting of its own"


class Server(NamedTuple):
    """One of a URL's hosts."""

    host: str
    """The host's name or address. Empty means the driver's default."""
    port: int
    is_replica: bool = False
    """Whether Java's driver would use this host only for read-only connections."""


@dataclass(frozen=True)
class DatabaseUrl:
    """A parsed database URL, combined with the login from the config's other settings."""

    backend: str
    """One of postgresql, mysql, mariadb and sqlite."""
    database: str | None
    """The database's name. For SQLite, the path of the file."""
    parameters: dict[str, str] = field(repr=False)
    """The parameters in the URL's order, including any `user` and `password`."""
    servers: tuple[Server, ...] = ()
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    mode: str = ""
    """The high-availability mode, such as `replication` in `jdbc:mysql:replication://`."""


def parse_url(text: str, user: str | None = None, password: str | None = None) -> DatabaseUrl:
    """Parse a URL. `user` and `password` come from the config's separate settings.

    Raises:
        ValueError: The URL is malformed. The message is worded to follow the setting's name.

    Example:
        parse_url("jdbc:postgresql://db1,db2:5433/shop?user=ada").servers[1].port == 5433
    """
    if not (scheme := _SCHEME.fullmatch(text)):
        raise ValueError("is not a URL of postgresql, mysql, mariadb, sqlite")
    jdbc, backend, variant, rest = scheme.groups()
    backend = "postgresql" if backend == "postgres" else backend
    if variant == "srv":
        raise ValueError("can't look up SRV records; list the hosts, with commas between")
    if backend == "sqlite":
        return _sqlite(rest)
    mode = ""
    if backend != "postgresql" and (found := _MODE.match(rest)):
        mode, rest = found[1], rest[found.end() :]
    if not rest.startswith("//"):
        if backend != "postgresql":
            raise ValueError(f"must begin with jdbc:{backend}://")
        rest = f"//localhost/{rest}"
    decode = _decoder(backend) if jdbc else unquote
    login, rest = _split_login(rest[2:], jdbc=bool(jdbc))
    place, _, query = rest.partition("?")
    hosts, _, database = place.partition("/")
    servers, of_host = _servers(hosts, backend, mode)
    given = _parameters(query, backend, decode if jdbc else unquote_plus)
    # Of Java's drivers, only Connector/J accepts a login before the host.
    is_connector_j = bool(jdbc) and backend == "mysql"
    before_host = [(decode if is_connector_j else unquote)(each) for each in login]
    inline = dict(zip(("user", "password"), before_host, strict=False)) | of_host
    beside = {name: each for name, each in (("user", user), ("password", password)) if each}
    if is_connector_j:
        chosen = given | beside | {name: each for name, each in inline.items() if each}
    else:
        chosen = inline | beside | given if jdbc else inline | given | beside
    database = decode(database).strip() if is_connector_j else decode(database)
    database = given.pop("database" if backend == "mariadb" else "dbname", database)
    if _STRAY_PASSWORD.search(f"{database} {chosen.get('user')}"):
        raise ValueError("has a password out of place; write ...?user=USER&password=PASSWORD")
    user, password = chosen.get("user") or None, chosen.get("password") or None
    return DatabaseUrl(backend, database or None, given, servers, user, password, mode)


def _sqlite(rest: str) -> DatabaseUrl:
    """Parse Java's `sqlite:FILE` or `sqlite:file:URI`, or SQLAlchemy's `sqlite:///FILE`."""
    path, _, query = rest.partition("?")
    if path.startswith("file:"):
        path = unquote(re.sub("^file:(//(localhost)?(?=/))?", "", path))
    elif path.startswith("//"):
        path = unquote(path[3:])
    return DatabaseUrl("sqlite", path, _parameters(query, "sqlite", unquote_plus))


def _decoder(backend: str) -> Callable[[str], str]:
    """Return the function that decodes a URL's parts as the backend's Java driver does.

    Unlike in Java, a % without hexadecimal digits after it is kept instead of refused.
    """
    if backend == "mariadb":
        return str
    return unquote_plus if backend == "postgresql" else lambda text: unquote_plus(text.strip())


def _split_login(rest: str, *, jdbc: bool) -> tuple[list[str], str]:
    """Split off the user and password before the host, if any. Returns them and the rest.

    People write @, / and ? unescaped in passwords, so the login ends at the last @ before the
    parameters. An @ that could belong to the database's name or to a parameter is not taken as that
    end.
    """
    hosts, head = re.split("[/?]", rest)[0], re.split(r"\?[\w.% ]+=", rest)[0]
    entries = [each.strip() for each in _HOST_ENTRY.findall(hosts)]
    is_host_list = all(_HOST.fullmatch(each) or _KEYED_HOST.fullmatch(each) for each in entries)
    is_host_list &= "@" not in re.sub(r"\([^()]*\)", "", hosts)
    end = head.rfind("@")
    if is_host_list and (jdbc or ":" not in hosts):
        end = -1
    elif "@" in hosts and "/" not in head[end:]:
        end = hosts.rfind("@")
    elif end < 0 and not is_host_list and ":" in hosts and not hosts.startswith("["):
        end = rest.rfind("@") if not _STRAY_PASSWORD.search(rest) else -1
    return (rest[:end].split(":", 1), rest[end + 1 :]) if end >= 0 else ([], rest)


def _servers(hosts: str, backend: str, mode: str) -> tuple[tuple[Server, ...], dict[str, str]]:
    """Parse the hosts. Also return any login from Connector/J's `(host=...,user=...)` syntax."""
    if backend == "mysql" and re.fullmatch(r"\[.*[,.].*\]", hosts) and "::" not in hosts:
        hosts = hosts[1:-1]
    servers, login = list[Server](), dict[str, str]()
    for entry in _HOST_ENTRY.findall(hosts) or [""]:
        keys = _host_keys(entry.strip())
        port = keys.get("port") or str(_PORTS[backend])
        if not re.fullmatch("[0-9]{1,9}", port) or not 0 < int(port) < 65536:
            raise ValueError(f"has a port that is not a number from 1 to 65535. {_ELSEWHERE}")
        role = keys.get("type", "replica" if mode == "replication" and servers else "primary")
        servers.append(
            Server(keys.get("host", ""), int(port), role.lower() in ("replica", "slave"))
        )
        login = {name: keys[name] for name in ("user", "password") if name in keys} | login
    return tuple(servers), login


def _host_keys(entry: str) -> dict[str, str]:
    """Parse `HOST:PORT`, `address=(host=HOST)(port=PORT)` or `(host=HOST,port=PORT)`."""
    if plain := _HOST.fullmatch(entry):
        return {"host": plain[1] or plain[2], "port": plain[3] or ""}
    if not _KEYED_HOST.fullmatch(entry):
        raise ValueError(f"has a host that is not HOST or HOST:PORT. {_ELSEWHERE}")
    pairs = re.findall(r"\(([^()]*)\)" if entry[0] == "a" else r"[(,]([^(),]*)", entry)
    parts = (each.partition("=") for each in pairs)
    keys = {name.strip().lower(): unquote_plus(value.strip()) for name, _, value in parts}
    if not keys.keys() <= _HOST_KEYS or keys.get("protocol", "tcp").lower() != "tcp":
        raise ValueError(
            "may give a host only a port, a type and a login; put the rest after the ?"
        )
    return keys


def _parameters(query: str, backend: str, decode: Callable[[str], str]) -> dict[str, str]:
    """Parse a URL's query. If a name occurs twice, the last value is used."""
    given = {}
    for name, _, value in (each.partition("=") for each in query.split("&") if each):
        key = name.strip() if backend == "mysql" else name
        if backend != "postgresql" and key.lower() in ("user", "password"):
            key = key.lower()
        given[key] = decode(value)
    return given
