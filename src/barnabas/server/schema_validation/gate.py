"""`SchemaGate`: the Produce handler's entry to schema validation.

It imports the validator at the first use.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

from barnabas.server.replicas.append import Appended
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.schema_validation.validator import Validator

_VALIDATOR: Final = "barnabas.server.schema_validation.validator"


class SchemaGate:
    """Checks produced batches against their topic's schema rules.

    Call it only for partitions whose config has `schema_rules`.
    """

    def __init__(self, node: NodeContext, partitions: Partitions, peers: BrokerPeers) -> None:
        self._node, self._partitions, self._peers = node, partitions, peers
        self._validator: Validator | None = None

    def passes(self, hosted: HostedPartition, batch: memoryview, version: int) -> bool:
        """The fast check, which never waits: whether a batch is already known to be valid.

        False does not mean that the batch is invalid. The caller must then await `refusal`.
        """
        return self._validator is not None and self._validator.passes(hosted, batch, version)

    async def refusal(
        self, hosted: HostedPartition, batch: memoryview, version: int
    ) -> Appended | None:
        """The full check: return the error for a batch, or None if it may be appended.

        `version` is the version of the Produce request.
        """
        if self._validator is None:
            try:
                module = await self._node.executor.run(lambda: import_module(_VALIDATOR))
            except ImportError as error:
                return not_installed(self._node.node_id, error)
            self._validator = self._validator or module.Validator(
                self._node, self._partitions, self._peers
            )
        try:
            return await self._validator.refusal(hosted, batch, version)
        except ImportError as error:
            return not_installed(self._node.node_id, error)


def not_installed(node_id: int, error: ImportError) -> Appended:
    """The error for a batch that this broker cannot check, because a library is not installed.

    The controller that accepted the topic's config may have had the library.
    """
    from barnabas.extras import install_hint

    text = f"Broker {node_id} can't check schemas ({error}). Run there: {install_hint('registry')}"
    return Appended(ErrorCode.INVALID_RECORD, message=text)
