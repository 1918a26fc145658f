"""Leases: the lifetime, renewal and revocation of dynamic secrets. See DESIGN.md."""

from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.store import LEASES_PREFIX

__all__ = ["LEASES_PREFIX", "LeaseEntry", "LeaseState"]
