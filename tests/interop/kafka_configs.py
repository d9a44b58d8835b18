"""Apache Kafka's opinion on the configs of a running node, through its Admin client."""

import json
import subprocess
from types import TracebackType
from typing import IO, Any, cast

from tests.interop.kafka import java_command

Json = dict[str, Any]


class ConfigAdmin:
    """Kafka's Admin client on a running node (tools/java/ConfigAdmin.java)."""

    def __init__(self, address: str) -> None:
        command = java_command("ConfigAdmin", address, log_level="off")
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def ask(self, question: Json) -> Json:
        """One answer to one question."""
        stdin = cast("IO[str]", self._process.stdin)
        stdin.write(json.dumps(question) + "\n")
        stdin.flush()
        line = cast("IO[str]", self._process.stdout).readline()
        assert line, "the Admin client ended"
        return cast(Json, json.loads(line))

    def __enter__(self) -> ConfigAdmin:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        with self._process:
            pass  # closes both pipes; the client ends with its input
