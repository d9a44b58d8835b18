"""Every metadata record type of Apache Kafka 4.4.0 in one place, and the table by type number."""

from collections.abc import Mapping
from types import MappingProxyType

from barnabas.server.metadata.records.abort_transaction_record import AbortTransactionRecord
from barnabas.server.metadata.records.access_control_entry_record import AccessControlEntryRecord
from barnabas.server.metadata.records.begin_transaction_record import BeginTransactionRecord
from barnabas.server.metadata.records.broker_registration_change_record import (
    BrokerRegistrationChangeRecord,
)
from barnabas.server.metadata.records.clear_elr_record import ClearElrRecord
from barnabas.server.metadata.records.client_quota_record import ClientQuotaRecord
from barnabas.server.metadata.records.config_record import ConfigRecord
from barnabas.server.metadata.records.delegation_token_record import DelegationTokenRecord
from barnabas.server.metadata.records.end_transaction_record import EndTransactionRecord
from barnabas.server.metadata.records.feature_level_record import FeatureLevelRecord
from barnabas.server.metadata.records.fence_broker_record import FenceBrokerRecord
from barnabas.server.metadata.records.no_op_record import NoOpRecord
from barnabas.server.metadata.records.partition_change_record import PartitionChangeRecord
from barnabas.server.metadata.records.partition_record import PartitionRecord
from barnabas.server.metadata.records.producer_ids_record import ProducerIdsRecord
from barnabas.server.metadata.records.register_broker_record import RegisterBrokerRecord
from barnabas.server.metadata.records.register_controller_record import RegisterControllerRecord
from barnabas.server.metadata.records.remove_access_control_entry_record import (
    RemoveAccessControlEntryRecord,
)
from barnabas.server.metadata.records.remove_delegation_token_record import (
    RemoveDelegationTokenRecord,
)
from barnabas.server.metadata.records.remove_topic_record import RemoveTopicRecord
from barnabas.server.metadata.records.remove_user_scram_credential_record import (
    RemoveUserScramCredentialRecord,
)
from barnabas.server.metadata.records.topic_record import TopicRecord
from barnabas.server.metadata.records.unfence_broker_record import UnfenceBrokerRecord
from barnabas.server.metadata.records.unregister_broker_record import UnregisterBrokerRecord
from barnabas.server.metadata.records.unregister_controller_record import UnregisterControllerRecord
from barnabas.server.metadata.records.user_scram_credential_record import UserScramCredentialRecord
from barnabas.server.metadata.records.zk_migration_state_record import ZkMigrationStateRecord
from barnabas.wire.message import Message

__all__ = [
    "RECORD_TYPES",
    "AbortTransactionRecord",
    "AccessControlEntryRecord",
    "BeginTransactionRecord",
    "BrokerRegistrationChangeRecord",
    "ClearElrRecord",
    "ClientQuotaRecord",
    "ConfigRecord",
    "DelegationTokenRecord",
    "EndTransactionRecord",
    "FeatureLevelRecord",
    "FenceBrokerRecord",
    "NoOpRecord",
    "PartitionChangeRecord",
    "PartitionRecord",
    "ProducerIdsRecord",
    "RegisterBrokerRecord",
    "RegisterControllerRecord",
    "RemoveAccessControlEntryRecord",
    "RemoveDelegationTokenRecord",
    "RemoveTopicRecord",
    "RemoveUserScramCredentialRecord",
    "TopicRecord",
    "UnfenceBrokerRecord",
    "UnregisterBrokerRecord",
    "UnregisterControllerRecord",
    "UserScramCredentialRecord",
    "ZkMigrationStateRecord",
]

RECORD_TYPES: Mapping[int, type[Message]] = MappingProxyType(
    {
        record.API_KEY: record
        for record in (
            AbortTransactionRecord,
            AccessControlEntryRecord,
            BeginTransactionRecord,
            BrokerRegistrationChangeRecord,
            ClearElrRecord,
            ClientQuotaRecord,
            ConfigRecord,
            DelegationTokenRecord,
            EndTransactionRecord,
            FeatureLevelRecord,
            FenceBrokerRecord,
            NoOpRecord,
            PartitionChangeRecord,
            PartitionRecord,
            ProducerIdsRecord,
            RegisterBrokerRecord,
            RegisterControllerRecord,
            RemoveAccessControlEntryRecord,
            RemoveDelegationTokenRecord,
            RemoveTopicRecord,
            RemoveUserScramCredentialRecord,
            TopicRecord,
            UnfenceBrokerRecord,
            UnregisterBrokerRecord,
            UnregisterControllerRecord,
            UserScramCredentialRecord,
            ZkMigrationStateRecord,
        )
    }
)
"""The record class for each type number. Kafka has retired the numbers 6, 13 and 16."""
