"""The built-in connectors. Their modules are imported when they are first used."""

from barnabas.connect.plugin import Plugin

BUILT_IN = (
    Plugin(
        "source",
        "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "barnabas.connect.connectors.file",
        "FileSource",
    ),
    Plugin(
        "sink",
        "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "barnabas.connect.connectors.file",
        "FileSink",
    ),
)
