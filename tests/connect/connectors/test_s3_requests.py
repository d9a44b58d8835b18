"""What the sink asks of S3, as a server on loopback sees it."""

import base64
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from barnabas.connect import ConfigError, ConnectError
from barnabas.connect.testing import SinkHarness
from barnabas.host.object_stores import open_object_store

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]
OWN_KEY = base64.b64encode(bytes(range(200, 232))).decode()
SSE = "x-amz-server-side-encryption"
ROLE = b"""<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>role-key</AccessKeyId>
<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleResult></AssumeRoleResponse>"""


class Bucket(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self):
        server, body = self.server, self.rfile.read(int(self.headers.get("Content-Length", 0)))
        server.requests.append((self.command, self.path, self.headers))
        status, reply = 200, b""
        if self.command == "POST":
            server.assumed, reply = body.decode(), ROLE
        elif server.region not in self.headers.get("Authorization", ""):
            status = 301
        elif server.refusal and self.command in server.refused:
            status, reply = (
                server.refusal[0],
                f"<Error><Code>{server.refusal[1]}</Code><Message>no</Message></Error>".encode(),
            )
        elif self.command == "PUT":
            server.objects[self.path] = body
        elif self.command == "DELETE":
            server.objects.pop(self.path, None)
        elif self.path in server.objects:
            reply = server.objects[self.path]
        else:
            status, reply = 404, b"<Error><Code>NoSuchKey</Code></Error>"
        self.send_response(status)
        self.send_header("Content-Length", str(len(reply)))
        self.send_header("x-amz-bucket-region", server.region)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else reply)

    do_GET = do_HEAD = do_PUT = do_DELETE = do_POST = respond

    def log_message(self, *_):
        pass


@pytest.fixture
def bucket():
    with ThreadingHTTPServer(("127.0.0.1", 0), Bucket) as server:
        server.requests, server.objects, server.refusal = [], {}, None
        server.region = "us-east-1"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


def sink(bucket, more=None):
    config = {
        "store.url": f"http://127.0.0.1:{bucket.server_port}",
        "s3.bucket.name": "lake",
        "s3.region": "us-east-1",
        "aws.access.key.id": "test-key",
        "aws.secret.access.key": "test-secret",
        "flush.size": 1,
    }
    return SinkHarness("S3SinkConnector", config | (more or {}))


@pytest.mark.parametrize(
    ("settings", "headers"),
    [
        (
            {"s3.ssea.name": "AES256", "s3.acl.canned": "private"},
            {SSE: "AES256", "x-amz-acl": "private"},
        ),
        (
            {"s3.ssea.name": "aws:kms", "s3.sse.kms.key.id": "ours"},
            {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "ours"},
        ),
        (
            {"s3.ssea.name": "AES256", "s3.sse.customer.key": OWN_KEY},
            {SSE: None, f"{SSE}-customer-key": OWN_KEY},
        ),
    ],
)
def test_every_write_requests_server_side_encryption(bucket, settings, headers):
    with sink(bucket, settings) as task:
        task.put([{"n": 1}])
        task.restart()
    assert "/lake/topics/test/partition%3D0/test%2B0%2B0000000000.json" in bucket.objects
    methods = ("PUT", "GET", "HEAD") if "s3.sse.customer.key" in settings else ("PUT",)
    for method, path, sent in bucket.requests:
        if method in methods and "list-type" not in path:  # a listing takes no key
            assert {name: sent[name] for name in headers} == headers
            assert all(name in sent["Authorization"] for name in headers if headers[name])


def test_a_key_without_its_algorithm_is_refused(bucket):
    with pytest.raises(ConfigError, match="name=aws:kms"):
        sink(bucket, {"s3.sse.kms.key.id": "ours"})


@pytest.mark.parametrize(
    ("refusal", "advice"),
    [
        ((404, "NoSuchBucket"), "create the bucket"),
        ((403, "AccessDenied"), "check the credentials.*s3:ListBucket"),
        ((400, "KMS.NotFoundException"), "encryption"),
    ],
)
def test_a_permanent_s3_error_fails_the_start_and_is_not_retried(bucket, refusal, advice):
    bucket.refusal, bucket.refused = refusal, ("PUT",)
    harness = sink(bucket)
    with pytest.raises(ConnectError, match=advice) as caught, harness:
        pass
    assert not harness.task.is_transient(caught.value)


def test_the_delete_permission_is_not_needed_to_start(bucket, caplog):
    bucket.refusal, bucket.refused = (403, "AccessDenied"), ("DELETE",)
    with sink(bucket):
        assert "can't be deleted" in caplog.text


def signers(bucket):
    """The keys that have signed writes."""
    puts = (sent for method, _, sent in bucket.requests if method == "PUT")
    return {sent["Authorization"].partition("=")[2].partition("/")[0] for sent in puts}


def test_sinks_and_backups_take_keys_and_region_from_the_profile(bucket, tmp_path, monkeypatch):
    (path := tmp_path / "config").write_text(
        "[profile lake]\naws_access_key_id=profile-key\naws_secret_access_key=s\nregion=eu-west-1\n"
    )
    for name in [name for name in os.environ if name.startswith("AWS_") and "METADATA" not in name]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(path))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("AWS_PROFILE", "lake")
    bucket.region = "eu-west-1"
    with sink(
        bucket, dict.fromkeys(("aws.access.key.id", "aws.secret.access.key", "s3.region"), "")
    ):
        options = {"endpoint": f"http://127.0.0.1:{bucket.server_port}"}
        open_object_store("s3://lake/backups", options).put("a", [b""])
    assert signers(bucket) == {"profile-key"}


def test_a_role_is_assumed_with_the_connectors_keys(bucket, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", f"http://127.0.0.1:{bucket.server_port}")
    role = {
        "class": "io.confluent.connect.s3.auth.AwsAssumeRoleCredentialsProvider",
        "sts.role.arn": "arn:aws:iam::000000000000:role/lake",
        "sts.role.external.id": "outer",
    }
    with sink(bucket, {f"s3.credentials.provider.{name}": text for name, text in role.items()}):
        assert signers(bucket) == {"role-key"}
    assert "ExternalId=outer" in bucket.assumed


def test_a_bucket_is_found_in_another_region(bucket):
    bucket.region = "eu-north-1"
    with sink(bucket) as task:
        task.put([{"n": 1}])
    assert b'{"n":1}\n' in bucket.objects.values()


def test_requests_go_through_the_proxy(bucket):
    url = f"http://127.0.0.1:{bucket.server_port}"
    with sink(bucket, {"s3.proxy.url": url, "s3.proxy.user": "u", "s3.proxy.password": "p@"}):
        logins = {sent["Proxy-Authorization"] for *_, sent in bucket.requests}
    assert logins == {"Basic " + base64.b64encode(b"u:p@").decode()}


@pytest.mark.parametrize("url", ["az://lake/x", "abfs://lake/x", "abfss://lake/x"])
def test_azures_released_urls_work_with_a_connection_string(bucket, monkeypatch, url):
    bucket.region = ""
    text = (
        f"AccountName=test;AccountKey={OWN_KEY};BlobEndpoint=http://127.0.0.1:{bucket.server_port}"
    )
    monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", text)
    store = open_object_store(url)
    assert store._config["endpoint"].startswith("http://127.0.0.1")
    store.put("a", [b"1"])
    assert bucket.objects == {"/lake/x/a": b"1"}


@pytest.mark.parametrize(
    "url", ["gs://lake/x", "gcs://lake", "abfss://lake@test.dfs.core.windows.net/x"]
)
def test_released_urls_are_valid(url):
    """Validation sends no request."""
    assert SinkHarness("ObjectStoreSink", {"store.url": url}).task_configs
