"""The `azure` auth method."""

from holdfast.auth.azure.engine import AzureMethod

__all__ = ["AzureMethod"]
