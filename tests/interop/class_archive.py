"""Archives the classes that a broker, clients and tools load: with it a JVM starts in half the time."""

import tempfile
from pathlib import Path

from tests.interop.kafka import CLASS_ARCHIVE, QUICK_JVM, KafkaProcess, java_command, run


def main() -> None:
    """Run a broker and clients in one JVM, which writes at its end what it had loaded."""
    jvm = tuple(option for option in QUICK_JVM if "SharedArchiveFile" not in option)
    options = ("-Xmx512m", f"-XX:ArchiveClassesAtExit={CLASS_ARCHIVE}")
    with tempfile.TemporaryDirectory() as directory:
        node = KafkaProcess(Path(directory), {"log.retention.ms": "-1"})  # the records are old
        node.prepare()
        where = (node.address, str(node.properties_path))
        run(java_command("ClassArchive", *where, options=options, jvm=jvm), timeout=600)


if __name__ == "__main__":
    main()
