"""The transform engine: format-preserving encryption, masking and tokenization."""

from holdfast.engines.transform.engine import TransformEngine

__all__ = ["TransformEngine"]
