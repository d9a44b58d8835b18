"""CreateAcls and DeleteAcls (KIP-801)."""

from collections.abc import Callable, Sequence
from typing import Final

from barnabas.placement.steps import STEP, Steps
from barnabas.security.acls import Acl, AclFilter
from barnabas.server.metadata.controller.decision import Decision, check_record_count
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.record_types import (
    AccessControlEntryRecord,
    RemoveAccessControlEntryRecord,
)
from barnabas.wire.errors import ErrorCode, KafkaError

MAX_ACLS: Final = 200_000


def create_acls(
    image: MetadataImage, acls: Sequence[Acl], new_uuid: Callable[[], bytes]
) -> Steps[Decision[None]]:
    """Store ACLs that are already validated, skipping those that exist. Raises `KafkaError`."""
    there = set(image.acls.acls.values())
    records = []
    for at, acl in enumerate(acls, 1):
        if acl not in there:
            there.add(acl)
            records.append(AccessControlEntryRecord(id=new_uuid(), **acl._asdict()))
        if not at % STEP:
            yield
    check_record_count(records)
    if records and len(there) > MAX_ACLS:
        raise KafkaError(
            ErrorCode.POLICY_VIOLATION, f"A cluster has at most {MAX_ACLS} ACLs; use prefixes."
        )
    return Decision(records, None)


def delete_acls(
    image: MetadataImage, filters: Sequence[AclFilter]
) -> Steps[Decision[list[list[Acl]]]]:
    """Remove the ACLs that the filters match. Raises `KafkaError`.

    The response lists the removed ACLs for each filter.
    """
    matched: list[list[Acl]] = []
    gone: dict[bytes, None] = {}
    listed = 0
    for each in filters:
        matched.append([])
        for at, (acl_id, acl) in enumerate(image.acls.acls.items()):
            if each.matches(acl):
                matched[-1].append(acl)
                gone[acl_id] = None
            if not at % (8 * STEP):
                yield
        listed += len(matched[-1])
        if listed > MAX_ACLS:
            raise KafkaError(ErrorCode.POLICY_VIOLATION, "The filters match too many ACLs.")
    records = [RemoveAccessControlEntryRecord(acl_id) for acl_id in gone]
    check_record_count(records)
    return Decision(records, matched)
