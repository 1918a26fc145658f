"""Namespaces: isolated tenants with their own mounts, policies and tokens. See `core/DESIGN.md`."""

from holdfast.core.namespaces.table import Namespaces, Place, canonical

__all__ = ["Namespaces", "Place", "canonical"]
