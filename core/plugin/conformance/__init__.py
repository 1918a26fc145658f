"""The conformance kit: checks that an engine's or auth method's own tests run to verify the plug-in contract."""

from holdfast.core.plugin.conformance.kit import Conformance
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.conformance.trial import NotConforming, Sample

__all__ = ["Conformance", "MemoryView", "NotConforming", "Sample"]
