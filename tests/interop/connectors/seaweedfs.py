"""SeaweedFS's S3 API on loopback, with explicit keys."""

import contextlib
import json

from tests.interop import outside
from tests.interop.connectors.installed import running
from tests.interop.kafka import free_port
from tests.support.waiting import eventually

KEY, SECRET = "test-key", "test-secret"


@contextlib.contextmanager
def seaweedfs(tmp_path):
    """The endpoint and a file system, with the bucket `lake`. Needs the fixture `libraries`."""
    import s3fs

    names = [
        f"{part}.port{kind}"
        for part in ("master", "volume", "filer", "s3")
        for kind in ("", ".grpc")
    ]
    port_of = {name: free_port() for name in names}
    user = {
        "name": "test",
        "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
        "actions": ["Admin"],
    }
    (tmp_path / "s3.json").write_text(json.dumps({"identities": [user]}))
    arguments = [outside.SEAWEEDFS.need() / "bin/weed", "server", "-s3", f"-dir={tmp_path}"]
    arguments += [
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-s3.ip.bind=127.0.0.1",
        "-s3.port.iceberg=0",
    ]
    arguments += ["-master.telemetry=false", "-master.volumeSizeLimitMB=16", "-volume.max=30"]
    arguments += ["-volume.minFreeSpace=0", f"-s3.config={tmp_path}/s3.json"]
    arguments += [f"-{name}={port}" for name, port in port_of.items()]
    endpoint = f"http://127.0.0.1:{port_of['s3.port']}"
    with running(arguments, tmp_path / "weed.log", cwd=tmp_path):
        files = s3fs.S3FileSystem(
            key=KEY, secret=SECRET, endpoint_url=endpoint, use_listings_cache=False
        )

        def ready():
            with contextlib.suppress(Exception):
                return (
                    files.mkdirs("lake", exist_ok=True)
                    or files.pipe_file("lake/ready", b"x")
                    or True
                )

        eventually(lambda: "Start Seaweed S3" in (tmp_path / "weed.log").read_text())
        eventually(ready)
        yield endpoint, files
