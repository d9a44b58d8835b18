"""Replacements for Kafka's scripts, such as `kafka-topics.sh`.

Health checks and init services parse the scripts' output and rely on their exit codes. The flags,
output and exit codes therefore follow Kafka 4.4, even where the `barnabas` command behaves
differently. Health checks run every few seconds, so each script imports only what it needs.

`main.py` runs a script, and `command.py` installs the launchers. The scripts share `flags.py` for
parsing, `connecting.py` for reaching the cluster, and `output.py` for printing.
"""

from typing import Final

SCRIPTS: Final = {
    "kafka-topics": "barnabas.cli.scripts.topics",
    "kafka-console-producer": "barnabas.cli.scripts.producer",
    "kafka-console-consumer": "barnabas.cli.scripts.consumer",
    "kafka-consumer-groups": "barnabas.cli.scripts.groups",
    "kafka-configs": "barnabas.cli.scripts.configs",
    "kafka-broker-api-versions": "barnabas.cli.scripts.api_versions",
    "kafka-cluster": "barnabas.cli.scripts.cluster",
    "kafka-storage": "barnabas.cli.scripts.storage",
    "kafka-acls": "barnabas.cli.scripts.acls",
    "kafka-reassign-partitions": "barnabas.cli.scripts.reassign_partitions",
    "kafka-get-offsets": "barnabas.cli.scripts.get_offsets",
    "kafka-metadata-quorum": "barnabas.cli.scripts.metadata_quorum",
    "kafka-leader-election": "barnabas.cli.scripts.leader_election",
    "kafka-delete-records": "barnabas.cli.scripts.delete_records",
    "kafka-producer-perf-test": "barnabas.cli.scripts.producer_perf_test",
    "kafka-consumer-perf-test": "barnabas.cli.scripts.consumer_perf_test",
    "cub": "barnabas.cli.scripts.cub",
}
"""The module of each script. Its `main` takes the arguments and returns the exit code."""
