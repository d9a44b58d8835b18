"""The calls of `Admin` that stand for Kafka's own requests.

Calls that are built from several of them, such as `create_queue`, are written against this class.
`Admin` can then inherit those too, without an import cycle.
"""

from barnabas.client.admin.acls import Acls
from barnabas.client.admin.cluster import ClusterCalls
from barnabas.client.admin.configs import Configs
from barnabas.client.admin.credentials import Credentials
from barnabas.client.admin.offsets import Offsets
from barnabas.client.admin.quotas import Quotas
from barnabas.client.admin.replicas import Replicas
from barnabas.client.admin.storage import Storage
from barnabas.client.admin.streams_groups import StreamsGroups
from barnabas.client.admin.tokens import DelegationTokens
from barnabas.client.admin.topics import Topics
from barnabas.client.admin.transactions import Transactions


class BasicAdmin(
    Topics,
    Configs,
    ClusterCalls,
    StreamsGroups,
    Offsets,
    Storage,
    Transactions,
    Replicas,
    Quotas,
    Credentials,
    DelegationTokens,
    Acls,
):
    """The mixins that need no other subject's calls."""
