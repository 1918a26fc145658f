"""What a new secondary takes from its primary besides the data: audit devices, and a comparison of their settings."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

import msgspec

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.replication.records import Mode
from holdfast.core.audit import table
from holdfast.core.audit.devices import AuditDevices, chain_key, enabled_devices
from holdfast.core.audit.engine import untested_warnings
from holdfast.core.audit.hashing import KEY_PATH
from holdfast.core.audit.table import Device
from holdfast.core.plugin.internal.audit_device import chain_mac
from holdfast.proto.errors import Conflict, FailedPrecondition
from holdfast.server.settings.scopes import CLUSTER_SETTINGS, find_differing
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

COMMIT_S = 10.0

_REMEDY = (
    "No data was replaced, and the activation token is still valid. Correct that and retry, enable another device at"
    " the same path, or decline the primary's devices with skip_audit_devices (-skip-audit-devices)"
)


class Profile(msgspec.Struct, frozen=True, kw_only=True):
    """What a primary tells a new secondary, for comparison."""

    digests: dict[str, bytes]
    has_stored_devices: bool
    has_declared_devices: bool


@dataclass(frozen=True, kw_only=True)
class Inheritance:
    """Both clusters' part in an activation. barrier: returns the barrier or raises Sealed."""

    digests: Mapping[str, bytes]
    devices: AuditDevices
    consensus: Consensus
    barrier: Callable[[], Barrier]

    async def read_profile(self) -> Profile:
        """Return this cluster's profile."""
        return Profile(
            digests={key: digest for key, digest in self.digests.items() if CLUSTER_SETTINGS[key].across_clusters},
            has_stored_devices=bool(await self._read_stored()),
            has_declared_devices=self._has_declared(),
        )

    async def compare(self, primary: Profile | None, mode: Mode) -> tuple[str, ...]:
        """On the secondary, return the warnings of an activation. primary: None if its release sends no profile."""
        if mode is Mode.DR:  # its table is about to be replaced, and is unreadable during a copy
            has_stored_devices = primary is None or primary.has_stored_devices
            remedy = "declare one in node.yaml"
        else:
            has_stored_devices = bool(await self._read_stored())
            remedy = "run `holdfast audit enable`, or declare one in node.yaml"
        warnings = []
        if not (has_stored_devices or self._has_declared()):
            if primary is None:
                warnings.append(f"this secondary has no audit device, and its primary's release sends none: {remedy}")
            elif primary.has_stored_devices or primary.has_declared_devices:
                warnings.append(f"the primary is audited, but this secondary has no audit device: {remedy}")
        if primary is not None and (differing := find_differing(self.digests, primary.digests)):
            warnings.append(f"node.yaml differs from the primary's in {', '.join(differing)}: use the same values")
        return tuple(warnings)

    async def offer_devices(self) -> dict[str, Device]:
        """On the primary, return the audit devices that are not local. Those that node.yaml declares are local."""
        stored = await self._read_stored()
        return {path: device for path, device in stored.items() if not (device.local or path in self.devices.declared)}

    async def _read_stored(self) -> dict[str, Device]:
        record = await Transaction(self.consensus, self.barrier()).get(table.TABLE_PATH)
        return table.select_recording(table.decode(record))

    def _has_declared(self) -> bool:
        return any(not declared.device.discards for declared in self.devices.declared.values())

    async def adopt_devices(self, offered: Mapping[str, Device]) -> tuple[str, ...]:
        """Test the primary's devices on every node, enable them, and return warnings. This cluster's own are kept.

        Raises FailedPrecondition and Conflict; none is enabled then.
        """
        txn = Transaction(self.consensus, self.barrier())
        record = await txn.get(table.TABLE_PATH)
        own = enabled_devices(record, self.devices.declared)
        new = {path: device for path, device in offered.items() if not (path in own or _repeats(device, own.values()))}
        if not new:
            return ()
        merged = table.decode(record) | new
        if len(merged) > table.DEVICES_MAX:
            raise FailedPrecondition(f"this cluster would have more than {table.DEVICES_MAX} audit devices. {_REMEDY}")
        mac = chain_mac(chain_key(await txn.get(KEY_PATH)))
        untested: set[str] = set()
        for path, device in new.items():
            try:
                untested.update(await self.devices.test(path, device, mac))
            except FailedPrecondition as error:
                raise FailedPrecondition(
                    f"this cluster cannot use the primary's audit device {path}: {error.message}. {_REMEDY}"
                ) from None
        txn.put(table.TABLE_PATH, table.encode(merged))
        if isinstance(await self.consensus.propose(txn.batch(), timeout_s=COMMIT_S), Conflicted):
            raise Conflict("this cluster's audit devices changed during the activation: retry with the same token")
        return untested_warnings(sorted(untested))


def _repeats(device: Device, others: Iterable[Device]) -> bool:
    """Return whether another device writes to the same destination."""
    names = ("file_path", "address", "uri")
    return any(
        other.type == device.type and all(other.options.get(name) == device.options.get(name) for name in names)
        for other in others
    )
