"""The `gcp` auth method."""

from holdfast.auth.gcp.engine import GcpMethod

__all__ = ["GcpMethod"]
