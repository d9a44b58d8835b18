"""The chart under Helm, and its manifests under Kubernetes' schemas."""

import json
import re
import shutil
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import yaml

from barnabas import __version__, properties
from barnabas.host.credentials.certificates import issue, make_authority
from barnabas.launch.brokers.layout import broker_count, broker_properties
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from tests.interop import outside
from tests.interop.helm.chart import (
    CHART,
    DOMAIN,
    EXTERNAL,
    NAME,
    PARTS,
    REQUIRED,
    Manifest,
    Release,
    helm,
)
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.interop

RULES = (REPOSITORY / "packaging" / "prometheus" / "rules.yml").read_text()
POD = {
    "resources": {"limits": {"memory": "4Gi"}},
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "kafka", "operator": "Exists"}],
    "podAnnotations": {"team": "shop"},
    "priorityClassName": "high",
    "serviceAccountName": "kafka",
    "envFrom": [{"secretRef": {"name": "keys"}}],
}
VALUES = {
    "least": {},
    "everything": {
        **{name: {**part, **POD} for name, part in {"node": {}, **PARTS}.items()},
        "replicas": 6,
        "voters": 5,
        "brokers": 3,
        "imagePullSecrets": [{"name": "pull"}],
        "storage": {"size": "1.5Ti", "className": "fast"},
        "external": {
            **EXTERNAL["external"],
            "annotations": {"external-dns.alpha.kubernetes.io/hostname": "kafka-{id}.example.com"},
            "loadBalancerSourceRanges": ["10.0.0.0/8"],
        },
        "monitoring": {"enabled": True, "labels": {"release": "prometheus"}, "rules": RULES},
    },
    "node ports": {
        "tls": {"secret": "own", "subject": "CN=kafka,O=Shop"},
        "spread": {"zones": False, "machines": False},
        "external": {"enabled": True, "type": "NodePort", "host": "kafka.example.com"},
        "backup": {
            "enabled": True,
            "location": "s3://backups/shop",
            "keySecret": "k",
            "extraArgs": ["--full"],
        },
    },
}
VOLUMES_PATH = f"/api/v1/namespaces/kafka/configmaps/{NAME}-volumes"
CUSTOM_KINDS = ("Certificate", "PodMonitor", "PrometheusRule")


def nodes(release: Release) -> Manifest:
    return release.one("StatefulSet")


def settings(release: Release, node_id: int) -> dict[str, str]:
    return properties.load(release.files(nodes(release))[f"{NAME}-{node_id}.properties"])


def validate(manifests: list[Manifest], version: str, folder: Path) -> subprocess.CompletedProcess:
    file = folder / "manifests.yaml"
    file.write_text(yaml.safe_dump_all(manifests))
    return subprocess.run(
        [sys.executable, "-m", "kubernetes_validate", "--strict", "-k", version, str(file)],
        env={"PYTHONPATH": str(outside.KUBERNETES_VALIDATE.need())},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize("name", VALUES)
def test_the_chart_lints_and_each_node_accepts_its_settings(name: str) -> None:
    done = helm("lint", "--strict", CHART, values=VALUES[name])
    assert done.returncode == 0, done.stdout + done.stderr
    release = Release(VALUES[name])
    assert not release.all("Secret")
    for node_id in range(nodes(release)["spec"]["replicas"]):
        assert support.check(settings(release, node_id)) == ([], [])
    for workload in release.all("StatefulSet", "Deployment"):
        template = workload["spec"]["template"]
        assert template["spec"]["enableServiceLinks"] is False
        selector = workload["spec"]["selector"]["matchLabels"]
        assert selector.items() <= template["metadata"]["labels"].items()


@pytest.mark.release
@pytest.mark.parametrize("version", ["1.27", "1.37"])
def test_the_manifests_fit_the_schemas_of_kubernetes(version: str, tmp_path: Path) -> None:
    manifests = [
        each
        for values in VALUES.values()
        for each in Release(values).manifests
        if each["kind"] not in CUSTOM_KINDS
    ]
    done = validate(manifests, version, tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.count("INFO") == len(manifests), done.stdout


def test_the_schemas_catch_a_misspelled_field(tmp_path: Path) -> None:
    wrong = nodes(Release({}))
    wrong["spec"]["template"]["spec"]["containers"][0]["readynessProbe"] = {}
    done = validate([wrong], "1.37", tmp_path)
    assert done.returncode != 0
    assert "readynessProbe" in done.stdout + done.stderr


def test_rendering_is_deterministic() -> None:
    assert Release(VALUES["everything"]).text == Release(VALUES["everything"]).text


def test_adding_nodes_restarts_no_pod_and_keeps_the_voters() -> None:
    three, five = Release(EXTERNAL), Release({**EXTERNAL, "replicas": 5})
    assert {**nodes(three)["spec"], "replicas": 5} == nodes(five)["spec"]
    assert settings(three, 2) == settings(five, 2)
    added = settings(five, 4)
    assert added["process.roles"] == "broker"
    assert added["controller.quorum.voters"] == settings(three, 0)["controller.quorum.voters"]
    assert "kafka-4.example.com" in five.one("Certificate")["spec"]["dnsNames"]


def test_changing_the_voter_count_changes_the_immutable_selector() -> None:
    three, five = (Release({"replicas": 5, "voters": voters}) for voters in (3, 5))
    assert nodes(three)["spec"]["selector"] != nodes(five)["spec"]["selector"]
    assert three.all("ConfigMap")[0]["metadata"] != five.all("ConfigMap")[0]["metadata"]


def test_a_change_restarts_the_pods_that_it_affects() -> None:
    def templates(values: dict[str, object]) -> dict[str, Manifest]:
        found = Release({**PARTS, **values}).all("StatefulSet", "Deployment")
        return {each["metadata"]["name"]: each["spec"]["template"] for each in found}

    before = templates({})
    for values, restarted in (
        ({"config": {"num.partitions": 6}}, [NAME]),
        (EXTERNAL, [NAME]),
        ({"connect": {"enabled": True, "config": {"group.id": "g"}}}, [f"{NAME}-connect"]),
    ):
        assert [name for name, now in templates(values).items() if now != before[name]] == restarted


def test_settings_arrive_as_they_were_written() -> None:
    given = {
        "log.retention.bytes": 1_000_000_000_000,
        "log.segment.bytes": 2_000_000,
        "log.retention.ms": "9223372036854775807",
        "log.cleaner.min.cleanable.ratio": 0.25,
        "auto.create.topics.enable": False,
        "group.initial.rebalance.delay.ms": 0,
        "ssl.principal.mapping.rules": ' RULE:^CN=(\\w+) "ü"$/$1/,\nDEFAULT',
        "broker.rack": "one",
    }
    found = settings(Release({"config": given}), 0)
    assert {name: found[name] for name in given} == {
        name: value if isinstance(value, str) else json.dumps(value)
        for name, value in given.items()
    }


def launcher(files: dict[str, str], tmp_path: Path) -> Callable[..., str]:
    """Runs launch.py with these variables on a ConfigMap's `files`, and returns its errors."""
    for folder in ("config", "admin", "run"):
        (tmp_path / folder).mkdir(exist_ok=True)
    (tmp_path / "admin" / "password").write_text("p")
    for name, text in files.items():
        if name == "launch.py":
            places = {
                "/var/lib/barnabas": str(tmp_path),
                "/etc/barnabas": str(tmp_path),
                "/run/barnabas": str(tmp_path / "run"),
            }
            text = re.sub("|".join(places), lambda found, p=places: p[found[0]], text)
        (tmp_path / "config" / name).write_text(text, encoding="utf-8")

    def launch(**variables: str) -> str:
        command = [sys.executable, tmp_path / "config" / "launch.py", "true", "start"]
        return subprocess.run(
            command, env=variables, capture_output=True, text=True, check=False
        ).stderr

    return launch


def test_a_secret_comes_from_a_variable_when_the_pod_starts(tmp_path: Path) -> None:
    given = {
        "delegation.token.secret.key": "%{env:KEY}",
        "barnabas.remote.options": "region=eu,secret_access_key=%{env:KEY}",
    }
    release = Release({"config": given})
    launch = launcher(release.files(nodes(release)), tmp_path)
    assert "needs the variable KEY" in launch()
    key = " a\\n\nb=%{password}"
    assert launch(KEY=f"{key}\n", KAFKA_BARNABAS_METRICS_LISTENER=":1") == ""
    found = properties.load((tmp_path / "run" / f"{NAME}-0.properties").read_text())
    assert [found[name] for name in given] == [key, f"region=eu,secret_access_key={key}"]
    assert "KAFKA_NUM_PARTITIONS sets nothing" in launch(KEY=key, KAFKA_NUM_PARTITIONS="6")


def test_a_node_advertises_its_node_port() -> None:
    release = Release(VALUES["node ports"])
    (port,) = release.one("Service", f"{NAME}-2-external")["spec"]["ports"]
    assert port["nodePort"] == 30096
    assert settings(release, 2)["advertised.listeners"].endswith("//kafka.example.com:30096")
    assert settings(release, 2)["super.users"] == "User:admin;User:CN=kafka,O=Shop"


def test_each_broker_is_published_at_the_port_that_it_advertises() -> None:
    release = Release({**VALUES["node ports"], "brokers": 3})
    node = BrokerConfig.from_properties(settings(release, 2))
    ports = release.one("Service", f"{NAME}-2-external")["spec"]["ports"]
    assert len(ports) == broker_count(node) == 3
    for index, port in enumerate(ports[1:], 1):
        own = broker_properties(node, index, 3)
        assert own["listeners"].endswith(f"EXTERNAL://:{port['targetPort']}")
        assert own["advertised.listeners"].endswith(f"kafka.example.com:{port['nodePort']}")
    assert settings(Release({"brokers": "auto"}), 0)["barnabas.brokers"] == "auto"


def test_prometheus_gets_the_rules_and_a_port_of_each_part() -> None:
    release = Release(VALUES["everything"])
    assert release.one("PrometheusRule")["spec"] == yaml.safe_load(RULES)
    jobs = []
    for monitor in release.all("PodMonitor"):
        (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
        (container,) = [
            each["spec"]["template"]["spec"]["containers"][0]
            for each in release.all("StatefulSet", "Deployment")
            if monitor["spec"]["selector"]["matchLabels"].items()
            <= each["spec"]["template"]["metadata"]["labels"].items()
        ]
        assert endpoint["port"] in [port["name"] for port in container["ports"]]
        jobs.append(endpoint["relabelings"][0]["replacement"])
    parts = ("backup", "connect", "gateway", "node", "registry")
    assert sorted(jobs) == [f"barnabas-{part}" for part in parts]


def test_values_from_before_the_gateway_give_none(tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` takes no defaults from the new chart."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    values = yaml.safe_load((chart / "values.yaml").read_text())
    del values["gateway"]
    (chart / "values.yaml").write_text(yaml.safe_dump(values))
    monitored = {"monitoring": {"enabled": True}}
    without = helm("template", "shop", chart, values=monitored)
    assert without.stdout == Release(monitored).text
    assert "gateway" not in without.stdout
    enabled = helm("template", "shop", chart, values={"gateway": {"enabled": True}})
    assert f"- {NAME}-gateway.{DOMAIN}" in enabled.stdout
    assert "replicas: 2" in enabled.stdout


REFUSED = {
    "Set image": {"image": ""},
    "Set clusterId": {"clusterId": ""},
    "clusterId": {"clusterId": "my-cluster"},
    "Set adminSecret": {"adminSecret": ""},
    "Set either tls.issuer": {"tls": {"issuer": "a", "secret": "b"}},
    "replicas": {"replicas": 2},
    "replicaCount": {"replicaCount": 5},
    "voters": {"replicas": 4, "voters": 4},
    "at least voters": {"voters": 5},
    "more than replicas": {"config": {"default.replication.factor": 4}},
    "sets node.id itself": {"config": {"node.id": 7}},
    "log.dir conflicts": {"config": {"log.dir": "/tmp"}},
    "Put it in quotes": {"config": {"log.retention.ms": 2**63 - 1}},
    "config": {"config": {"num": {"partitions": 3}}},
    "must include PLAIN": {"config": {"sasl.enabled.mechanisms": "SCRAM-SHA-512"}},
    "sets listeners itself": {"connect": {"enabled": True, "config": {"listeners": "http://:1"}}},
    "Set external.host": {"external": {"enabled": True}},
    "needs {id}": {"external": {"enabled": True, "host": "kafka.example.com"}},
    "must be a bucket": {"backup": {"enabled": True, "location": "/tmp/backups"}},
    "Set backup.keySecret": {"backup": {"enabled": True, "location": "s3://backups/shop"}},
    "deleted with its pod": {
        "backup": {**PARTS["backup"], "volumes": [{"name": "backups", "emptyDir": {}}]}
    },
    "secret on the command line": {
        "backup": {**PARTS["backup"], "extraArgs": ["--store-option", "secret_access_key=k"]}
    },
    "secret in delegation.token.secret.key": {"config": {"delegation.token.secret.key": 1234}},
    "secret in barnabas.remote.options": {
        "config": {"barnabas.remote.options": "access_key_id=%{env:ID},secret_access_key=k"}
    },
    "secret in producer.sasl.jaas.config": {
        "connect": {"enabled": True, "config": {"producer.sasl.jaas.config": 'M password="$k";'}}
    },
    "set brokers to a number": {**EXTERNAL, "brokers": "auto"},
    "Set the value `brokers`": {"config": {"barnabas.brokers": 2}},
    "--set-file": {"monitoring": {"rules": "packaging/prometheus/rules.yml"}},
}


@pytest.mark.parametrize("message", REFUSED)
def test_bad_values_are_refused(message: str) -> None:
    done = helm("template", "shop", CHART, values=REFUSED[message])
    assert done.returncode != 0
    assert message in done.stderr


@pytest.fixture
def pages() -> dict[str, Manifest]:
    """What the stand-in of the API server has, by path."""
    return {}


@pytest.fixture
def installed(tmp_path: Path, pages: dict[str, Manifest]) -> Iterator[str]:
    """A kubeconfig for a stand-in of the API server, which has the StatefulSet of five nodes."""
    kinds = {
        "api/v1": ["ConfigMap", "Service"],
        "apis/apps/v1": ["StatefulSet"],
        "apis/rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
        "apis/policy/v1": ["PodDisruptionBudget"],
        "apis/cert-manager.io/v1": ["Certificate"],
    }
    groups = [
        {"name": name, "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}]}
        for name in ("apps", "policy", "cert-manager.io", "rbac.authorization.k8s.io")
    ]
    pages |= {
        "/version": {"major": "1", "minor": "37", "gitVersion": "v1.37.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": groups},
        f"/apis/apps/v1/namespaces/kafka/statefulsets/{NAME}": nodes(Release({"replicas": 5})),
    }
    for path, names in kinds.items():
        pages[f"/{path}"] = {
            "kind": "APIResourceList",
            "groupVersion": path.partition("/")[2],
            "resources": [{"name": f"{n.lower()}s", "kind": n, "namespaced": True} for n in names],
        }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            page = pages.get(self.path.partition("?")[0])
            self.send_response(404 if page is None else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(page or {}).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        config = {
            "clusters": [
                {"name": "c", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}
            ],
            "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "current-context": "c",
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(config))
        yield str(tmp_path / "kubeconfig")
        server.shutdown()
        thread.join()


def test_an_upgrade_may_found_a_cluster_only_if_volumes_are_recorded(
    installed: str, pages: dict[str, Manifest]
) -> None:
    def bootstrap(**values: str) -> str:
        options = ("--dry-run=server", "--disable-openapi-validation", "--is-upgrade")
        release = Release({"replicas": 5, **values}, *options, kubeconfig=installed)
        assert bool(release.all("Role")) == (not values)
        return settings(release, 0)["barnabas.quorum.bootstrap"]

    assert (bootstrap(), bootstrap(bootstrap="always")) == ("never", "all")
    pages[VOLUMES_PATH] = Release({}).one("ConfigMap", f"{NAME}-volumes")
    assert (bootstrap(), bootstrap(bootstrap="never")) == ("all", "never")


@pytest.fixture
def api_for_pods(tmp_path: Path, pages: dict[str, Manifest]) -> Iterator[dict[str, str]]:
    """A pod's variables for a stand-in of the API server. Its CA and a token are mounted."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            allowed = self.path in pages and self.headers["Authorization"] == "Bearer t"
            self.send_response(200 if allowed else 403)
            self.end_headers()
            self.wfile.write(json.dumps(pages.get(self.path)).encode())

        def do_PATCH(self) -> None:
            patch = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            pages[self.path].setdefault("data", {}).update(patch["data"])
            self.do_GET()

    authority = make_authority("Kubernetes")
    own = issue(authority, "API", ["127.0.0.1"])
    (tmp_path / "first-volumes").mkdir()
    (tmp_path / "first-volumes" / "ca.crt").write_text(authority.certificate)
    (tmp_path / "first-volumes" / "token").write_text("t")
    (tmp_path / "api.pem").write_text(own.key + own.certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "api.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        port = str(server.server_port)
        yield {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}
        server.shutdown()
        thread.join()


def test_only_a_first_volume_founds_a_cluster(
    api_for_pods: dict[str, str], pages: dict[str, Manifest], tmp_path: Path
) -> None:
    release = Release({})  # as under Argo CD, where every run is an install
    (container,) = nodes(release)["spec"]["template"]["spec"]["containers"]
    variables = {each["name"]: each.get("value", "") for each in container["env"]}
    launch = launcher(release.files(nodes(release)), tmp_path)
    (tmp_path / "data").mkdir()

    def founds(volume: str, cluster: str = "old", warning: str = "^$") -> bool:
        meta = f"#\ncluster.id={cluster}\ndirectory.id={volume}\nnode.id=0\n"
        (tmp_path / "data" / "meta.properties").write_text(meta)
        assert re.search(warning, launch(**variables, **api_for_pods))
        found = properties.load((tmp_path / "run" / f"{NAME}-0.properties").read_text())
        return found["barnabas.quorum.bootstrap"] == "all"

    assert not founds("a", warning="403 Forbidden")
    pages[VOLUMES_PATH] = release.one("ConfigMap", f"{NAME}-volumes")
    assert [founds(volume) for volume in "aabb"] == [True, True, False, False]
    assert founds("b", cluster="new")
    for key, volume in pages.pop(VOLUMES_PATH)["data"].items():
        (tmp_path / "first-volumes" / key).write_text(volume)
    assert [founds(volume) for volume in "ab"] == [True, False], "a restart needs no API server"


def test_an_upgrade_that_would_lose_data_is_refused(installed: str) -> None:
    def refusal(**values: object) -> str:
        options = ("--dry-run=server", "--disable-openapi-validation", "--is-upgrade")
        done = helm("template", "shop", CHART, *options, values=values, kubeconfig=installed)
        return done.stderr if done.returncode else ""

    assert refusal(replicas=6) == ""
    assert refusal(replicas=3, decommissioned=[3, 4]) == ""
    assert "barnabas cluster decommission 3" in refusal(replicas=3, decommissioned=[4])
    assert "voters cannot change" in refusal(replicas=5, voters=5)
    assert REQUIRED["clusterId"] in refusal(replicas=5, clusterId="A" * 22)


def test_the_values_of_the_manual_render() -> None:
    page = (REPOSITORY / "docs" / "kubernetes.md").read_text()
    blocks = [yaml.safe_load(each) for each in re.findall(r"(?ms)^```yaml\n(.*?)^```", page)]
    release = Release({name: value for block in blocks for name, value in block.items()})
    assert f"{NAME}-0.{NAME}.{DOMAIN}:9092" in page
    assert f"{NAME}-0.{NAME}.{DOMAIN}:9092" in settings(release, 0)["advertised.listeners"]


def test_the_chart_has_the_version_of_the_package() -> None:
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == __version__
