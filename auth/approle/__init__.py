"""The `approle` auth method, for machines and applications."""

from holdfast.auth.approle.engine import ApproleMethod

__all__ = ["ApproleMethod"]
