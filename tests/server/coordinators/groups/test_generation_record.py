"""The record of a generation has the bytes of its message."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.server.coordinators.core.framing import CoordinatorRecord, encode_record
from barnabas.server.coordinators.groups.classic.generation import VALUE_VERSION, GenerationRecord
from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.classic.member import ClassicMember, Protocol
from barnabas.server.coordinators.groups.records.group_metadata_key import GroupMetadataKey
from barnabas.server.coordinators.groups.records.group_metadata_value import (
    GroupMetadataValue,
    MemberMetadata,
)

texts = st.text(max_size=20)
numbers = st.integers(0, (1 << 31) - 1)
members = st.builds(
    ClassicMember,
    member_id=texts,
    instance_id=st.none() | texts,
    client_id=texts,
    client_host=texts,
    rebalance_timeout_ms=numbers,
    session_timeout_ms=numbers,
    protocols=st.just(())
    | st.tuples(st.builds(Protocol, st.sampled_from(("range", "sticky")), st.binary(max_size=20))),
)


@given(
    st.lists(members, max_size=5, unique_by=lambda each: each.member_id),
    st.none() | st.sampled_from(("range", "sticky")),
    st.none() | texts,
    st.lists(st.binary(max_size=9), min_size=5, max_size=5),
)
def test_the_bytes_are_those_of_the_message(
    everybody: list[ClassicMember],
    protocol: str | None,
    protocol_type: str | None,
    shares: list[bytes],
) -> None:
    group = ClassicGroup("g", 7)
    for member in everybody:
        group.add(member)
    group.protocol, group.protocol_type, group.generation = protocol, protocol_type, 3
    assignments = dict(zip([each.member_id for each in everybody[1:]], shares, strict=False))
    value = GroupMetadataValue(
        protocol_type or "",
        3,
        protocol,
        group.leader_id,
        7,
        [
            MemberMetadata(
                each.member_id,
                each.instance_id,
                each.client_id,
                each.client_host,
                each.rebalance_timeout_ms,
                each.session_timeout_ms,
                each.metadata(protocol or ""),
                assignments.get(each.member_id, b""),
            )
            for each in everybody
        ],
    )
    message = CoordinatorRecord(GroupMetadataKey("g"), value, VALUE_VERSION)
    record = GenerationRecord(group, assignments)
    assert encode_record(record) == encode_record(message)
    assert record == message


def test_a_member_id_over_32767_bytes_cannot_be_encoded() -> None:
    member = ClassicMember("m" * 32_768, None, "", "", 1, 1, ())
    with pytest.raises(ValueError, match="longer than 32767"):
        _ = member.identity
