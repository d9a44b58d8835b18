from barnabas import testing as testing
from barnabas.client.admin.api import Admin as Admin
from barnabas.client.admin.errors import AdminError as AdminError
from barnabas.client.column import Column as Column
from barnabas.client.consumer.api import Consumer as Consumer
from barnabas.client.consumer.records import Event as Event
from barnabas.client.consumer.running import RebalanceListener as RebalanceListener
from barnabas.client.consumer.subscription_state import CommitRefused as CommitRefused
from barnabas.client.consumer.subscription_state import OffsetAndMetadata as OffsetAndMetadata
from barnabas.client.processing.failures import Reject as Reject
from barnabas.client.processing.failures import Retry as Retry
from barnabas.client.processing.failures import RetryAfter as RetryAfter
from barnabas.client.producer.api import Producer as Producer
from barnabas.client.producer.deliveries import RecordMetadata as RecordMetadata

__version__: str
