"""A stand-in for an audit device type, for a rehearsal: it validates options, but opens nothing."""

from collections.abc import Mapping

from holdfast.core.plugin.internal.audit_device import AuditDeviceType, AuditSink, Chain


class DiscardingDevice:
    """Accepts the same options as the type that it replaces, and discards every entry."""

    def __init__(self, replaced: AuditDeviceType) -> None:
        self.type = replaced.type
        self.options = replaced.options
        self.check = replaced.check

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:  # noqa: ARG002
        """Return a sink that stores nothing."""
        return DiscardingSink()


class DiscardingSink:
    """Stores nothing."""

    async def write(self, entry: bytes) -> None:
        pass

    async def close(self) -> None:
        pass
