"""The outside programs of the tests and benchmarks, with their versions.

Code gets a program's path from its `need()`, which installs it at the first use (`installs.py`).
`make interop-setup` runs this module, to install beforehand all that CI and the benchmarks use.
"""

import os
import platform
import shlex
import sys
from pathlib import Path

from tests.interop.installs import Cached, System, install_system_packages, require
from tests.support.paths import REPOSITORY

HERE = "tests/interop"

APT = System("apt-get", "dpkg-deb", advice="These tests need Debian.")
CC = System("cc", debian="gcc libc6-dev")
CHROMIUM = System("chromium", "chromedriver", debian="chromium chromium-driver fonts-liberation")
CURL = System("curl", debian="curl")
GO = System("go", advice="Run `conda install -c conda-forge 'go>=1.27'`, or see go.dev.")
IP = System("ip", debian="iproute2")
JAVA = System("java", "javac", debian="default-jdk-headless")
KCAT = System("kcat", debian="kcat")
KERBEROS = System("krb5kdc", "krb5-config", debian="krb5-kdc krb5-admin-server libkrb5-dev")
LOADER_HEADERS = System(
    "/usr/include/librdkafka/rdkafka.h",
    "/usr/include/jemalloc/jemalloc.h",
    debian="librdkafka-dev libjemalloc-dev",
)
MARIADB = System("/usr/sbin/mariadbd", debian="mariadb-server-core mariadb-server")
MAVEN = System("mvn", debian="maven")
MICROMAMBA = System(
    "micromamba",
    advice="Run `conda install -c conda-forge micromamba`, or see mamba.readthedocs.io.",
)
MKFS = System("mkfs.ext4", "mkfs.xfs", debian="e2fsprogs xfsprogs")
NODE_JS = System(
    "node", "npm", advice="Run `conda install -c conda-forge 'nodejs>=26'`, or see nodejs.org."
)
PGBOUNCER = System("pgbouncer", debian="pgbouncer")
# The image's stand-in base copies the last five programs from this machine.
PODMAN = System(
    *("podman", "runc", "curl", "netstat", "nc.openbsd", "ps", "wget"),
    debian="podman runc curl net-tools netcat-openbsd procps wget",
)
POSTGRES = System("/usr/lib/postgresql/*/bin/initdb", debian="postgresql")
STRACE = System("strace", debian="strace")

_PIP = "-m pip --disable-pip-version-check --quiet install"
# The tests import a fraction of these files, so compiling them all would only cost time.
_PIP_INTO = f'"$PYTHON" {_PIP} --no-warn-conflicts --no-compile --target "$TO"'
_CONDA = "micromamba create -q -y -c conda-forge"
# Each run of Maven is short, so Java's optimising compiler would cost more than it saves.
_MAVEN = (
    'MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" mvn --batch-mode --quiet '
    "--strict-checksums org.apache.maven.plugins:maven-dependency-plugin:3.8.1"
)
_PLUGIN_ONLY = (
    "-DincludeScope=runtime -DexcludeGroupIds=org.slf4j "
    "-DexcludeArtifactIds=kafka-clients,connect-api"
)
# With lists of its own, apt needs no root and changes nothing on the machine.
_OWN_APT = """cd "$TO"; mkdir -p apt/lists/partial
printf '#clear APT::Update;\\nDir::State::Lists "%s/lists"; Dir::Cache "%s";' "$TO/apt" "$TO/apt" >apt/conf
download() { apt-get download "$@" || { apt-get -c apt/conf update && apt-get -c apt/conf download "$@"; }; }"""


def conda(folder: str, packages: str) -> Cached:
    return Cached(folder, 'rmdir "$TO"', f'{_CONDA} -p "$TO" {packages}', tools=[MICROMAMBA])


def _wheels(folder: str, packages: str) -> Cached:
    return Cached(folder, f"{_PIP_INTO} {packages}")


OLDER_PYTHON = conda("python-3.11", "python=3.11 pip")
"""For other people's programs that don't run on ours."""


def _on_older_python(folder: str, packages: str, *inputs: str) -> Cached:
    python = f"PYTHON={shlex.quote(str(OLDER_PYTHON.folder))}/bin/python"
    return Cached(folder, python, f"{_PIP_INTO} {packages}", inputs=inputs, uses=[OLDER_PYTHON])


def _npm(folder: str, packages: str) -> Cached:
    install = f'npm install --prefix "$TO" --ignore-scripts --no-audit --no-fund {packages}'
    return Cached(folder, install, uses=[NODE_JS])


def _pinned_wheels(folder: str, pins: str) -> Cached:
    return Cached(folder, f"{_PIP_INTO} --no-deps -r {pins}", inputs=[pins])


def _venv(folder: str, packages: str, *inputs: str) -> Cached:
    steps = '"$PYTHON" -m venv "$TO"', f'"$TO/bin/python" {_PIP} {packages}'
    return Cached(folder, *steps, inputs=inputs)


def _unpacked(folder: str, *choices: str) -> Cached:
    """The first choice of Debian's packages that exists. Installing them would start services."""
    download = " || ".join(f"download {each}" for each in choices)
    unpack = 'for each in *.deb; do dpkg-deb -x "$each" .; done; rm -r apt *.deb'
    return Cached(folder, _OWN_APT, download, unpack, tools=[APT])


def _jars(folder: str, area: str, options: str = "") -> Cached:
    """The dependencies of an area's pom.xml, in `libs`."""
    pom = f"{HERE}/{area}/pom.xml"
    places = '-DoutputDirectory="$TO/libs" -DmarkersDirectory="$TO/markers"'
    fetch = f"{_MAVEN}:copy-dependencies --file {pom} {places} {options}"
    return Cached(folder, fetch, inputs=[pom], uses=[JAVA], tools=[MAVEN])


def _artifacts(folder: str, goal: str, *names: str) -> Cached:
    places = '-DoutputDirectory="$TO" -Dproject.basedir="$TO"'
    steps = (f"{_MAVEN}:{goal} -Dartifact={each} {places}" for each in names)
    return Cached(folder, *steps, uses=[JAVA], tools=[MAVEN])


KAFKA: Cached | System = _jars("kafka-4.4.0", ".")
KAFKA_HOME = Path(os.environ.get("KAFKA_HOME") or KAFKA.folder).absolute()
if KAFKA_HOME.resolve() != KAFKA.folder:
    KAFKA = System(f"{KAFKA_HOME}/libs", advice="Correct KAFKA_HOME, or unset it.")
_KAFKA_JARS = shlex.quote(f"{KAFKA_HOME.resolve()}/libs/*")


def _compiled(folder: str, source: str, *libraries: Cached) -> Cached:
    """The classes of a Java file that uses Kafka's jars, and those of `libraries`."""
    more = (shlex.quote(f"{each.folder}/*:{each.folder}/libs/*") for each in libraries)
    step = f'javac -proc:none -d "$TO" -cp {":".join([_KAFKA_JARS, *more])} {HERE}/{source}'
    return Cached(folder, step, inputs=[f"{HERE}/{source}"], uses=[JAVA, KAFKA, *libraries])


_JAVA_SOURCES = (f"{HERE}/java/*.java", "tools/java/*.java")
JAVA_CLASSES = Cached(
    f"java-classes-{KAFKA_HOME.name}",
    'javac -Werror -Xlint:all,-path,-classfile,-processing -d "$TO/compiled" '
    f"-cp {_KAFKA_JARS} {' '.join(_JAVA_SOURCES)}",
    'jar --create --file "$TO/helpers.jar" -C "$TO/compiled" .',
    '"$PYTHON" -m tests.interop.class_archive',
    inputs=[*_JAVA_SOURCES, f"{HERE}/pom.xml"],
    uses=[JAVA, KAFKA],
)
JAVA_LOAD = _compiled("replication", "replication/Load.java")
KAFKA_2_8 = _jars("old_broker", "old_broker")
KAFKA_4_3 = _jars("kafka-4.3.1", "mixed")
ZOOKEEPER = _jars("zookeeper", "zookeeper")
APICURIO = _artifacts(
    "apicurio-registry", "unpack", "io.apicurio:apicurio-registry-app:2.3.1.Final:zip:all"
)
JAVA_CONNECTORS = _jars("connect", "connect", _PLUGIN_ONLY)
JAVA_SINKS = _jars("sinks", "sinks", "-DexcludeGroupIds=org.slf4j,org.jboss.slf4j,org.apache.kafka")
SINK_PEERS = _compiled("sink-peers", "sinks/SinkPeers.java", JAVA_SINKS)

PYTHON_CLIENTS = _venv("python-clients", "-r requirements/clients.txt", "requirements/clients.txt")
GO_CLIENTS = Cached(
    "go",
    f"""go build -C {HERE}/go -buildvcs=false -trimpath -gcflags='all=-l -dwarf=false' -o "$TO/clients" .""",
    inputs=[f"{HERE}/go/*"],
    tools=[GO],
)
NODE_CLIENTS = Cached(
    REPOSITORY / HERE / "node/node_modules",
    f"cd {HERE}/node; npm ci --no-audit --no-fund --engine-strict",
    inputs=[f"{HERE}/node/package*.json"],
    uses=[NODE_JS],
)
CONNECT_CLIENT = _venv("kafka-connect-py", "kafka-connect-py==1.0.0")
EVENTSOURCING = _wheels("eventsourcing", "eventsourcing==9.5.6 pycryptodome==4.8.1")
# It has no wheels for Linux. Without optimisation it compiles in a fifth of the time.
GSSAPI = Cached(
    "gssapi", f"CFLAGS='-O0 -g0' {_PIP_INTO} gssapi==1.12.0", uses=[KERBEROS], tools=[CC]
)
FRAMEWORKS = _pinned_wheels("frameworks", "requirements/frameworks.txt")
WEBHOOK_SENDERS = _wheels(
    "webhook-senders", "stripe==16.1.0 slack-sdk==3.47.0 standardwebhooks==1.1.0 shopifyapp==1.0.2"
)
HEAVY_EXTRAS = _wheels(
    "heavy-extras", "s3fs 'pyiceberg[sql-sqlite,pyiceberg-core]==0.12.0' dlt==1.34.0"
)
SINGER_TAP = _wheels("singer-tap", "tap-jsonl==0.3.1")
SINGER_TARGET = _wheels("singer-target", "meltanolabs-target-csv==0.3.0")

BRIDGE_CLIENT = _wheels("kafka-bridge-client", "kafka-bridge-client==0.7.1")
CADDY = conda("caddy", "caddy=2.11.2")
HELM = conda("helm", "kubernetes-helm=4.2.0")
KUBERNETES_VALIDATE = _wheels("kubernetes-validate", "kubernetes-validate==1.37.0")
LOGROTATE = _unpacked("logrotate", "logrotate libpopt0")
MYSQL = conda("mysql", "mysql-server=9.6.0")
NGINX = _unpacked("nginx", "nginx")
OPENSEARCH = conda("opensearch", "opensearch=3.5.0 openjdk=25")
# Since Debian 13 promtool has a package of its own.
PROMTOOL = _unpacked("promtool", "promtool", "prometheus")
RSYSLOG = _unpacked("rsyslog", "rsyslog libestr0 libfastjson4 liblognorm5")
SEAWEEDFS = conda("seaweedfs", "seaweedfs=4.18")
WEB_CLIENTS = _npm(
    "web-clients",
    "eventsource@4.1.1 @opentelemetry/sdk-logs@0.223.3 @opentelemetry/exporter-logs-otlp-http@0.223.3",
)

AHEAD = [each for each in list(globals().values()) if isinstance(each, Cached | System)]
"""What `make interop-setup` installs: all of the above, and the next one where it can run."""

WINDOWS = Cached(
    "windows",
    f'{_CONDA} -p "$TO/python" --platform win-64 python=3.14.6',
    f"bash {HERE}/windows/prepare.sh",
    inputs=[f"{HERE}/windows/prepare.sh", "requirements/windows.txt"],
    uses=[System("wine", debian="wine wine64")],
    tools=[MICROMAMBA, System("x86_64-w64-mingw32-ld", debian="binutils-mingw-w64-x86-64")],
)
if platform.machine() == "x86_64":
    AHEAD.append(WINDOWS)

# Only release tests use the rest, or questions whose answers are not recorded.
AIRBYTE = _on_older_python("airbyte", "airbyte-source-faker==7.2.1")
AZURITE = _npm("azurite", "azurite@3.35.0")
LOCAL_TIERS = _artifacts(
    "tiers",
    "copy",
    "org.apache.kafka:kafka-storage:4.4.0:jar:test-fixtures",
    "org.apache.kafka:kafka-clients:4.4.0:jar:test-fixtures",
)
MKDOCS = _pinned_wheels("mkdocs", "requirements/docs.txt")
CNI = System(
    *("/usr/lib/cni/loopback", "/usr/lib/cni/dnsname", "iptables", "dnsmasq"),
    debian="containernetworking-plugins golang-github-containernetworking-plugin-dnsname "
    "iptables dnsmasq-base",
)
CONTAINERD = System("containerd", debian="containerd")
DEBOOTSTRAP = System("debootstrap", debian="debootstrap")
PERCONA_TOOLKIT = System("pt-online-schema-change", debian="percona-toolkit")
DEBEZIUM_FOR_MYSQL = _jars("debezium-mysql", "mysql", _PLUGIN_ONLY)
DJANGO_APPLICATIONS = _pinned_wheels("migrations", f"{HERE}/migrations/pins.txt")
ELASTICSEARCH = {
    8: _artifacts(
        "elasticsearch-8.19.21",
        "unpack",
        "org.elasticsearch.distribution.integ-test-zip:elasticsearch:8.19.21:zip",
    ),
    9: _jars("elasticsearch-9", "search"),
}
EVENTSOURCING_ON_POSTGRES = _wheels(
    "eventsourcing-postgres", "eventsourcing==9.5.6 'psycopg[binary]==3.3.11' psycopg-pool==3.3.4"
)
JAVA_25 = conda("java-25", "openjdk=25 zstd")
KUBERNETES = conda("kubernetes", "kubernetes-server=1.34.3 kubernetes-node=1.34.3 etcd=3.4.16")
SCHEMA_PARSERS = _jars("registry", "registry", "-DincludeScope=runtime")
STREAMS_DRIVER = _artifacts("streams", "copy", "org.apache.kafka:kafka-streams-test-utils:4.4.0")
STREAMS_SCRIPTS = _compiled("streams-scripts", "streams/RunScripts.java", STREAMS_DRIVER)
_SUPERSET_PINS = f"{HERE}/superset/pins.txt"
SUPERSET = _on_older_python("superset", f"--no-deps -r {_SUPERSET_PINS}", _SUPERSET_PINS)
UV = _venv("uv", "uv==0.14.1")
TESTCONTAINERS_JAVA = _jars("testcontainers-java", "containers/modules")
TESTCONTAINERS_PYTHON = _pinned_wheels(
    "testcontainers-python", f"{HERE}/containers/modules/requirements.txt"
)


def main() -> None:
    """Install what can be installed, and name what the machine lacks. That fails only in CI."""
    install_system_packages(AHEAD)
    for each in AHEAD:
        if not each.lacking():
            each.need()
    try:
        require(AHEAD)
    except SystemExit as message:
        print(message, file=sys.stderr)
        sys.exit(os.environ.get("CI") == "true")


if __name__ == "__main__":
    main()
