"""Namespaces: isolated tenants with their own mounts, policies and tokens. See DESIGN.md."""

from holdfast.core.namespaces.table import NamespacePath, Namespaces, canonical

__all__ = ["NamespacePath", "Namespaces", "canonical"]
