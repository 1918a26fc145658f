"""The secrets engines whose changes are events."""

from collections.abc import Sequence

from holdfast.core.watch.event_source import list_event_types
from holdfast.core.watch.events import Describer
from holdfast.core.watch.rotation_events import RotationEvents
from holdfast.engines.aws import records as aws
from holdfast.engines.database import records as database
from holdfast.engines.kv.stream_events import SecretEvents
from holdfast.engines.ldap import records as ldap
from holdfast.engines.pki.managed.stream_events import RenewalEvents

DESCRIBERS: Sequence[Describer] = (
    SecretEvents(),
    RotationEvents("database", database.STATIC, "static-creds"),
    RotationEvents("ldap", ldap.STATIC, "static-cred"),
    RotationEvents("aws", aws.STATIC, "static-creds"),
    RenewalEvents(),
)

EVENT_TYPES = list_event_types(DESCRIBERS)
