"""The ACLs in the metadata, stored in the records of Kafka's StandardAuthorizer."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from barnabas.security.acls import Acl as Acl
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.image.changes import MapDelta
from barnabas.server.metadata.record_types import (
    AccessControlEntryRecord,
    RemoveAccessControlEntryRecord,
)
from barnabas.wire import uuids


class AclsImage(NamedTuple):
    """All access control entries, by id."""

    acls: Mapping[bytes, Acl]

    @classmethod
    def empty(cls) -> AclsImage:
        """An image without entries."""
        return cls({})

    def records(self) -> Iterator[AccessControlEntryRecord]:
        """Yield the records that recreate these entries, for a snapshot."""
        for acl_id, acl in self.acls.items():
            yield AccessControlEntryRecord(id=acl_id, **acl._asdict())


class AclsDelta:
    """Collects the changes that ACL records make to an `AclsImage`."""

    __slots__ = ("acls",)

    def __init__(self, image: AclsImage) -> None:
        self.acls: MapDelta[bytes, Acl] = MapDelta(image.acls)

    def add(self, record: AccessControlEntryRecord) -> None:
        """Add an entry."""
        acl = Acl(
            record.resource_type,
            record.resource_name,
            record.pattern_type,
            record.principal,
            record.host,
            record.operation,
            record.permission_type,
        )
        self.acls.put(record.id, acl)

    def remove(self, record: RemoveAccessControlEntryRecord) -> None:
        """Remove an entry. Raises MetadataError if it does not exist."""
        if self.acls.get(record.id) is None:
            raise MetadataError(f"no access control entry {uuids.to_text(record.id)} to remove")
        self.acls.remove(record.id)

    def apply(self) -> AclsImage:
        """Build the image with these changes."""
        return AclsImage(self.acls.apply())
