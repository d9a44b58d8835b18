"""Runs Kafka's command line tools against a node."""

import subprocess

from tests.interop.kafka import Node, java_tool

TOOLS = "org.apache.kafka.tools"


def tool(
    name: str, node: Node, *arguments: str, check: bool = True, stdin: str | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a tool of Kafka's that takes --bootstrap-server."""
    main_class = f"{TOOLS}.{name}"
    return java_tool(
        main_class, "--bootstrap-server", node.address, *arguments, check=check, stdin=stdin
    )
