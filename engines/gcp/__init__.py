"""The Google Cloud secrets engine: keys and access tokens for generated or existing service accounts."""

from holdfast.engines.gcp.engine import GcpEngine

__all__ = ["GcpEngine"]
