"""The image: the cluster's metadata at one offset of the log, as an immutable value.

`metadata.MetadataImage` joins the areas, such as topics or ACLs, and each area has its own file. An
area is a small immutable value over plain dicts, which are never changed once they are built. The
area's delta class replays a batch of records, and copies the dict of a touched area at most once.

Plain dicts are a deliberate choice. A dict of 10,000 references is copied in well under 0.2 ms,
which is far less than the sync that every commit needs. A persistent map would make the copy
cheaper, but every look-up several times slower. Requests outnumber metadata commits by orders of
magnitude, so fast look-ups matter more.
"""

from barnabas.server.metadata.image.acls import Acl, AclsImage
from barnabas.server.metadata.image.cluster import (
    BrokerRegistration,
    ClusterImage,
    ControllerRegistration,
    Endpoint,
)
from barnabas.server.metadata.image.configs import ConfigsImage
from barnabas.server.metadata.image.features import FeaturesImage
from barnabas.server.metadata.image.metadata import MetadataImage, Provenance
from barnabas.server.metadata.image.partition import Partition
from barnabas.server.metadata.image.producer_ids import ProducerIdsImage
from barnabas.server.metadata.image.quotas import ClientQuotasImage
from barnabas.server.metadata.image.scram import ScramCredential, ScramImage
from barnabas.server.metadata.image.tokens import DelegationToken, DelegationTokensImage
from barnabas.server.metadata.image.topics import Topic, TopicsImage

__all__ = [
    "Acl",
    "AclsImage",
    "BrokerRegistration",
    "ClientQuotasImage",
    "ClusterImage",
    "ConfigsImage",
    "ControllerRegistration",
    "DelegationToken",
    "DelegationTokensImage",
    "Endpoint",
    "FeaturesImage",
    "MetadataImage",
    "Partition",
    "ProducerIdsImage",
    "Provenance",
    "ScramCredential",
    "ScramImage",
    "Topic",
    "TopicsImage",
]
