"""The script `kafka-broker-api-versions`, which prints the API versions of each broker.

Unlike the other scripts, it does not wait for a broker to come up, because Java's version doesn't.
"""

from barnabas import __version__
from barnabas.cli.scripts.connecting import target, with_cluster
from barnabas.cli.scripts.flags import Flags
from barnabas.cli.scripts.output import error_text, say
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.wire.apis import API
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse


def main(arguments: list[str]) -> int:
    """Run the script."""
    known = "bootstrap-server=HOST:PORT command-config=FILE"
    flags = Flags("Print the versions of each API that the brokers have.", known, arguments)
    with_cluster(target(flags), _print_brokers, wait=False)
    return 0


async def _print_brokers(cluster: Cluster) -> None:
    for broker in (await cluster.refresh()).brokers:
        rack = "null" if broker.rack is None else broker.rack
        name = f"{broker.host}:{broker.port} (id: {broker.node_id} rack: {rack} isFenced: false)"
        request = ApiVersionsRequest("barnabas", __version__)
        try:
            response = await cluster.ask(request, ApiVersionsResponse, node=broker.node_id)
        except ClientError as error:
            # As in Java, an unreachable advertised address is printed but does not fail the script,
            # so health checks still pass.
            say(f"{name} -> ERROR: {error_text(error)}")
        else:
            say(f"{name} -> (\n\t" + ",\n\t".join(_lines(response)) + "\n)")


def _lines(response: ApiVersionsResponse) -> list[str]:
    of_kafka = [api for api in API.values() if api.on_broker and not api.own]
    lines = {api.key: f"{api.name}({api.key}): UNSUPPORTED" for api in of_kafka}
    for found in response.api_keys:
        key, low, high = found.api_key, found.min_version, found.max_version
        versions = f"{low} to {high}" if low != high else str(low)
        api = API.get(key)
        if api is None:
            lines[key] = f"UNKNOWN({key}): {versions}"
            continue
        if api.own:
            continue  # Kafka's script would not be told of it.
        usable = f"usable: {min(high, api.max_version)}"
        if low > api.max_version or high < api.min_version:
            usable = f"unusable: node too {'new' if low > api.max_version else 'old'}"
        lines[key] = f"{api.name}({key}): {versions} [{usable}]"
    return [lines[key] for key in sorted(lines)]
