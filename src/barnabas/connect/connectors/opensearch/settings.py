"""The settings of Confluent's and Aiven's sinks, and their translation to common `Options`."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

from barnabas.connect.config import Config, Refused, Setting, SettingType, Unused
from barnabas.connect.connector import ON_RESTORE
from barnabas.connect.errors import ConfigError

URL: Final = "connection.url"
API_KEY: Final = "connection.api.key"
NULLS: Final = "behavior.on.null.values"
MALFORMED: Final = "behavior.on.malformed.documents"
CONFLICT: Final = "behavior.on.version.conflict"
TIMESTAMP: Final = "@timestamp"
BY_KEY: Final = "record.key"
BY_OFFSET: Final = "topic.partition.offset"
BY_SERVER: Final = "none"
_BEHAVIORS: Final = ("fail", "warn", "ignore", "report")


class Address(NamedTuple):
    """A server's URL and login. They are kept apart, so that messages can quote the URL."""

    url: str
    login: tuple[str, str] | None


def addresses(urls: Sequence[str]) -> list[Address]:
    """Parse the servers' URLs. If any of them uses https, all get https.

    Raises `ValueError` without quoting the URL, which may contain a password.
    """
    secure = any(url.lower().startswith("https:") for url in urls)
    found: list[Address] = []
    for url in urls:
        scheme, rest = url.split("://", 1) if "://" in url else ("http", url)
        login, _, place = rest.rpartition("@")
        try:
            parts = urlsplit(f"//{place}")
            valid = parts.hostname and parts.port != 0 and not re.search(r"[\s?#]", place)
        except ValueError:
            valid = False
        # The setting was split at commas, so an entry with an @ and no scheme is probably the rest
        # of a password that contains a comma.
        if found and login and "://" not in url:
            raise ValueError("a URL with a login must begin with http; write a comma in it as %2C")
        if not valid or scheme.lower() not in ("http", "https"):
            raise ValueError("expected URLs such as https://host:9200, separated by commas")
        user, _, password = map(unquote, login.partition(":"))
        plain = f"{'https' if secure else 'http'}://{place.rstrip('/')}"
        found.append(Address(plain, (user, password) if login else None))
    if not found:
        raise ValueError("expected at least one URL")
    return found


def _pairs(items: Sequence[str]) -> dict[str, str]:
    pairs = [[part.strip() for part in item.split(":")] for item in items]
    if not all(len(pair) == 2 and all(pair) for pair in pairs):
        raise ValueError("expected pairs of topic:name, separated by commas")
    if len({topic for topic, _ in pairs}) < len(pairs):
        raise ValueError("a topic is listed twice")
    return {pair[0]: pair[1] for pair in pairs}


def _tls(prefix: str) -> list[Setting]:
    kinds: dict[str, tuple[SettingType, str]] = {
        "truststore.location": (
            "path",
            "The trusted CAs, as a PEM, PKCS12 or JKS file. If unset, the system's are used.",
        ),
        "truststore.password": ("password", "The trust store's password."),
        "truststore.certificates": ("string", "The trusted CAs as PEM text."),
        "keystore.location": ("path", "The file with the sink's client certificate and key."),
        "keystore.password": ("password", "The key store's password."),
        "keystore.certificate.chain": ("string", "The sink's client certificate as PEM text."),
        "keystore.key": ("password", "The client certificate's private key as PEM text."),
        "key.password": ("password", "The password of the private key."),
        "protocol": ("string", "The TLS version. Setting it to TLSv1.2 rules out TLSv1.3."),
        "enabled.protocols": ("string", "The TLS versions that may be used."),
        "cipher.suites": ("string", "The cipher suites that may be used."),
    }
    identification = f"{prefix}ssl.endpoint.identification.algorithm"
    return [
        *(Setting(f"{prefix}ssl.{name}", kind, None, doc) for name, (kind, doc) in kinds.items()),
        Setting(
            identification,
            default="https",
            doc="An empty value turns off the check of the server's host name.",
        ),
    ]


_CONNECTION: Final = (
    Setting(URL, "list", doc="The servers. If one fails, the next is tried.", check=addresses),
    Setting("connection.username", default=None, doc="The user name for basic authentication."),
    Setting("connection.password", "password", None, "The user's password."),
    Setting(API_KEY, "password", None, "Elasticsearch's encoded API key, instead of a user."),
    Setting("connection.compression", "boolean", False, "Compress requests with gzip."),
    Setting("connection.timeout.ms", "int", 1000, "The timeout for connecting.", minimum=0),
    Setting(
        "read.timeout.ms",
        "int",
        3000,
        "The timeout for a response. It doubles each time it expires, up to two minutes.",
        minimum=0,
    ),
    Setting("proxy.host", default=None, doc="An HTTP proxy."),
    Setting("proxy.port", "int", 8080, "The proxy's port.", minimum=1, maximum=65535),
    Setting("proxy.username", default=None, doc="The user name for the proxy."),
    Setting("proxy.password", "password", None, "The password for the proxy."),
)


def _shared(*, java_nulls: str, method: str) -> list[Setting]:
    return [
        *_CONNECTION,
        Setting("batch.size", "int", 2000, "The most records in a bulk request.", minimum=1),
        Setting(
            "bulk.size.bytes", "long", 5 << 20, "A request's size limit; -1 for none.", minimum=-1
        ),
        Setting(
            "linger.ms",
            "long",
            1,
            "A request that is not full waits this long, and up to a second more.",
            minimum=0,
        ),
        Setting(
            "max.retries",
            "int",
            5,
            "After this many retries, the task's status shows the error. The task keeps trying.",
            minimum=0,
        ),
        Setting(
            "retry.backoff.ms", "long", 100, "The first retry's delay. It then doubles.", minimum=0
        ),
        Setting("key.ignore", "boolean", False, "Use topic+partition+offset as ids, not the keys."),
        Setting("topic.key.ignore", "list", (), "The topics for which key.ignore is true."),
        Setting("schema.ignore", "boolean", False, "Don't create a mapping from the schema."),
        Setting("topic.schema.ignore", "list", (), "The topics for which schema.ignore is true."),
        Setting("topic.index.map", "list", (), "Each topic's index, as topic:index.", check=_pairs),
        Setting(
            "compact.map.entries",
            "boolean",
            True,
            "Write a map with string keys as an object, instead of a list of keys and values.",
        ),
        Setting(
            method,
            default="insert",
            doc="insert replaces a document; upsert changes only the record's fields.",
            choices=("insert", "upsert"),
        ),
        Setting(
            NULLS,
            default="fail",
            doc="Action on a tombstone.",
            choices=("fail", "ignore", "delete"),
            lossy_default=java_nulls,
        ),
        Setting("drop.invalid.message", "boolean", False, "Skip a record that has no usable id."),
        Setting(MALFORMED, default="fail", doc="How to handle a bad document.", choices=_BEHAVIORS),
        Setting(
            CONFLICT,
            default="fail",
            doc="What to do if another writer's document blocks a record. Replays don't count.",
            choices=_BEHAVIORS,
        ),
        ON_RESTORE,
    ]


CONFLUENT: Final = (
    *_shared(java_nulls="fail", method="write.method"),
    Setting(
        "use.autogenerated.ids",
        "boolean",
        False,
        "Let the server generate the ids. A retry can then store a document twice.",
    ),
    Setting(
        "external.version.header",
        default=None,
        doc="The header that holds a document's version. If unset, the version is the "
        "record's offset.",
    ),
    Setting(
        "data.stream.type",
        default="none",
        doc="Unless none, records go to the data stream TYPE-DATASET-NAMESPACE, and this is "
        "its TYPE.",
    ),
    Setting("data.stream.dataset", default=None, doc="The DATASET in the data stream's name."),
    Setting(
        "data.stream.namespace", default="${topic}", doc="The NAMESPACE in the data stream's name."
    ),
    Setting(
        "data.stream.timestamp.field",
        "list",
        (),
        "The first of these fields that a value has becomes @timestamp. If unset, the "
        "record's timestamp is used.",
    ),
    Setting(
        "external.resource.usage",
        default="disabled",
        doc="Write only to existing resources of this type, and never create one.",
        choices=("disabled", "index", "datastream", "alias_index", "alias_datastream"),
    ),
    Setting(
        "topic.to.external.resource.mapping",
        "list",
        (),
        "The existing resource of each topic, as pairs of topic:name.",
        check=_pairs,
    ),
    Setting(
        "elastic.security.protocol",
        default="PLAINTEXT",
        doc="With SSL, the URLs must use https. They may use it with PLAINTEXT too.",
        choices=("PLAINTEXT", "SSL"),
    ),
    *_tls("elastic.https."),
)
AIVEN: Final = (
    *_shared(java_nulls="ignore", method="index.write.method"),
    Setting(
        "key.ignore.id.strategy",
        default=BY_OFFSET,
        doc="Where ids come from if keys are ignored. With none, the server generates them, "
        "and a retry can store a document twice.",
        choices=(BY_OFFSET, BY_KEY, BY_SERVER),
    ),
    Setting("data.stream.enabled", "boolean", False, "Write to data streams."),
    Setting("data.stream.prefix", default=None, doc="A data stream is named PREFIX-TOPIC."),
    Setting(
        "data.stream.timestamp.field",
        default=TIMESTAMP,
        doc="The stream's time field. A value without @timestamp gets the record's time.",
    ),
    Setting(
        "data.streams.existing.index.template.name",
        default=None,
        doc="The name of the template to create if none fits the data stream.",
    ),
    Setting(
        "existing.resource.type",
        default="none",
        doc="Write only to existing resources of this type, and never create one.",
        choices=("none", "index", "index_alias", "data_stream"),
    ),
    Setting(
        "topic.to.existing.resource.mapping",
        "list",
        (),
        "The existing resource of each topic, as pairs of topic:name.",
        check=_pairs,
    ),
    Setting(
        "connection.trust.all.certificates",
        "boolean",
        False,
        "Accept any server certificate without checking it.",
    ),
    *_tls("connection."),
)
UNUSED: Final = (
    Unused(
        "max.in.flight.requests max.buffered.records flush.timeout.ms flush.synchronously",
        "A task sends one request at a time, to keep the order. Raise tasks.max for more.",
    ),
    Unused("type.name", "Mapping types ended with Elasticsearch 6."),
    Unused("auto.create.indices.at.start", "An index is created with its first record."),
    Unused("*.ssl.keystore.type *.ssl.truststore.type", "A store's content shows its type."),
    Unused("max.connection.idle.time.ms max.external.resource.mappings"),
    Unused("*.ssl.*manager.algorithm *.ssl.provider *.ssl.secure.random.implementation"),
)
REFUSED: Final = (
    Refused("kerberos.* aws.*", "Log in with a password, an API key or a client certificate."),
    Refused("routing.*", "Documents are routed by their ids.", unless=["none"]),
)


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options that Confluent's and Aiven's sinks both have, but under different settings."""

    upsert: bool
    ids: str
    """Where ids come from if the key is ignored."""
    ignores_all_keys: bool
    version_header: str | None = None
    stream: bool
    """Whether the targets are data streams."""
    prefix: str = ""
    """What precedes the topic or the namespace in a data stream's name."""
    namespace: str | None = None
    names: Mapping[str, str]
    """The name of the index or data stream, for each topic that the config maps explicitly."""
    existing: str | None
    """The name of the setting that lists the targets, if they must all exist already."""
    time_sources: Sequence[str] | None = None
    """For Confluent's sink, the fields that may supply @timestamp. None selects Aiven's rule."""
    time_field: str = TIMESTAMP
    template: str | None = None
    tls_prefix: str
    verify: bool = True


def confluent_options(config: Config) -> Options:
    """Read the options from Confluent's settings. Raises `ConfigError` for contradictions."""
    kind, dataset = config["data.stream.type"].lower(), config["data.stream.dataset"]
    usage, mapping = config["external.resource.usage"], "topic.to.external.resource.mapping"
    if (kind not in ("none", "")) != bool(dataset):
        raise ConfigError("data.stream.dataset", "and data.stream.type must be set together")
    if dataset and usage != "disabled":
        raise ConfigError("data.stream.dataset", f"can't name a data stream, as {mapping} does")
    secure = addresses(config[URL])[0].url.startswith("https:")
    if config["elastic.security.protocol"] == "SSL" and not secure:
        raise ConfigError(URL, "must begin with https, because elastic.security.protocol is SSL")
    upsert = config["write.method"] == "upsert"
    generated = config["use.autogenerated.ids"] and not upsert
    options = Options(
        upsert=upsert,
        ids=BY_SERVER if generated else BY_OFFSET,
        ignores_all_keys=config["key.ignore"] or generated,
        version_header=config["external.version.header"],
        stream=bool(dataset) or usage.endswith("datastream"),
        prefix=f"{kind}-{dataset}-" if dataset else "",
        namespace=config["data.stream.namespace"] if dataset else None,
        names=_names(config, "external.resource.usage", mapping, is_on=usage != "disabled"),
        existing=mapping if usage != "disabled" else None,
        time_sources=config["data.stream.timestamp.field"],
        tls_prefix="elastic.https.",
    )
    return _checked(config, options, "write.method")


def aiven_options(config: Config) -> Options:
    """Read the options from Aiven's settings. Raises `ConfigError` for contradictions."""
    usage, mapping = config["existing.resource.type"], "topic.to.existing.resource.mapping"
    stream = config["data.stream.enabled"] or usage == "data_stream"
    prefix = config["data.stream.prefix"]
    options = Options(
        upsert=config["index.write.method"] == "upsert",
        ids=config["key.ignore.id.strategy"],
        ignores_all_keys=config["key.ignore"],
        stream=stream,
        prefix=f"{prefix}-" if stream and prefix else "",
        names=_names(config, "existing.resource.type", mapping, is_on=usage != "none"),
        existing=mapping if usage != "none" else None,
        time_field=config["data.stream.timestamp.field"] or TIMESTAMP,
        template=config["data.streams.existing.index.template.name"],
        tls_prefix="connection.",
        verify=not config["connection.trust.all.certificates"],
    )
    return _checked(config, options, "index.write.method")


def _names(config: Config, usage: str, mapping: str, *, is_on: bool) -> dict[str, str]:
    if is_on != bool(config[mapping]):
        raise ConfigError(mapping, f"and {usage} must be set together")
    return _pairs(config[mapping] or config["topic.index.map"])


def _checked(config: Config, options: Options, method: str) -> Options:
    if options.stream and options.upsert:
        raise ConfigError(method, "can't be upsert, because a data stream only takes new documents")
    if options.stream and config[NULLS] == "delete":
        raise ConfigError(NULLS, "can't be delete, because a data stream only takes new documents")
    if options.upsert and options.ids == BY_SERVER:
        raise ConfigError(method, "can't be upsert if the server picks the ids")
    if (key := config[API_KEY]) and not re.fullmatch(r"[A-Za-z0-9+/_-]+=*", key.strip()):
        raise ConfigError(API_KEY, "must be the encoded key, which is the Base64 of id:api_key")
    if key and (config["connection.username"] or any(a.login for a in addresses(config[URL]))):
        raise ConfigError(API_KEY, f"can't be combined with connection.username or a user in {URL}")
    for login in ("connection", "proxy"):
        if config[f"{login}.password"] and not config[f"{login}.username"]:
            raise ConfigError(f"{login}.username", f"is required with {login}.password")
    return options
