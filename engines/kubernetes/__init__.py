"""The Kubernetes secrets engine: tokens for generated or existing service accounts."""

from holdfast.engines.kubernetes.engine import KubernetesEngine

__all__ = ["KubernetesEngine"]
