"""Connect workers as processes: Java's and ours, started from the same properties file."""

import subprocess
import sys
from pathlib import Path

from barnabas.connect.rest.client import Unreachable
from tests.connect.workers import RestApi, distributed
from tests.interop.kafka import HOST, connect_command, free_port
from tests.support.waiting import eventually

STRING = "org.apache.kafka.connect.storage.StringConverter"


class WorkerProcess(RestApi):
    """A distributed worker of `group`. It is launched at once, and killed at the end of a block."""

    def __init__(self, kind, address, group, directory, jvm=None, jars=None, env=None, **more):
        port = free_port()
        self.url = f"http://{HOST}:{port}"
        settings = {
            "bootstrap.servers": address,
            "listeners": self.url,
            "key.converter": STRING,
            "value.converter": STRING,
            "offset.flush.interval.ms": "200",
            "plugin.discovery": "service_load",
            **{f"{s}.storage.replication.factor": "1" for s in ("config", "offset", "status")},
            **distributed(group, **more),
        }
        path = directory / f"{kind}-{port}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        if kind == "java":
            options = {"options": ("-Xmx160m",)} if jvm is None else {"jvm": jvm}
            command = connect_command(path, jars, **options)
        else:
            program = Path(sys.executable).with_name("barnabas")
            command = [str(program), "connect", "start", "--config", str(path)]
        self.log = path.with_suffix(".log")
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=env)

    def answers(self, path="/connectors"):
        assert self.process.poll() is None, self.log.read_text()[-3000:]
        try:
            return self.ask("GET", path)[0] == 200
        except Unreachable:
            return False

    def ready(self):
        eventually(lambda: self.answers("/health"))
        return self

    def stop(self):
        self.process.terminate()
        return self.process.wait(120)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
