"""The audit log: a request is recorded before it takes effect, and its response before it is sent."""

from holdfast.core.audit.broker import AuditBroker, AuditDevice, AuditSource
from holdfast.core.audit.entries import AuditEntry
from holdfast.core.audit.hashing import AUDIT_PREFIX, Hasher, create_key
from holdfast.core.audit.trail import AuditTrail

__all__ = [
    "AUDIT_PREFIX",
    "AuditBroker",
    "AuditDevice",
    "AuditEntry",
    "AuditSource",
    "AuditTrail",
    "Hasher",
    "create_key",
]
