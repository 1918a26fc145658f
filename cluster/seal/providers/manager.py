"""Auto-unseal: tries the providers while the node is sealed, and checks their health while it is unsealed.

A check decrypts the stored wrap as unsealing would, because nothing less proves that the provider will work.

A check runs every `provider_check_interval`, with 25% jitter. A sealed node's unseal attempts count as checks too. Only
changes are logged.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.providers.contract import Health, ProviderError
from holdfast.cluster.seal.providers.declarations import (
    Difference,
    describe_misplaced,
    describe_missing,
    describe_outdated,
    differs_only_in_location,
    find_difference,
    find_misplaced,
)
from holdfast.cluster.seal.providers.health import HealthTable, ProviderStatus
from holdfast.cluster.seal.providers.records import PROVIDERS_KEY, ProviderList, ProviderRecord
from holdfast.cluster.seal.providers.wraps import ProviderWraps
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.common.tasks import SupervisedTasks
from holdfast.proto.errors import FailedPrecondition, Fatal, NotFound, Unavailable

CHECKS_AT_ONCE = 2
"""Each check starts a process, so concurrency is limited to avoid starving the node."""

_log = structlog.stdlib.get_logger(__name__)


class ProviderManager:
    """Runs auto-unseal and the periodic provider checks.

    interval_s: the time between checks, with 25% jitter.
    confirm_unseal: returns whether the root key that a provider has just decrypted may unseal the node.
    on_unsealed: called with the name and type of the provider that unsealed the node. Must not block.
    """

    def __init__(
        self,
        wraps: ProviderWraps,
        seal: SealManager,
        consensus: Consensus,
        *,
        interval_s: float,
        runtime: Runtime,
        confirm_unseal: Callable[[], Awaitable[bool]],
        on_unsealed: Callable[[str, str], None],
    ) -> None:
        self._wraps = wraps
        self._seal = seal
        self._consensus = consensus
        self._interval_s = interval_s
        self._runtime = runtime
        self._confirm_unseal = confirm_unseal
        self._on_unsealed = on_unsealed
        self._table = HealthTable()
        self.differences: dict[str, Difference] = {}
        """The providers that are not as this node's file declares them, or that still need an old key."""
        self.verified: dict[str, bytes] = {}
        """The wrap that each provider decrypted in its last check. Unsealing may use an older one instead."""
        self._outdated: dict[str, bytes] = {}
        """Each provider's wrap that this node, as the leader, found to be under an old key version."""
        self._found_at_own_location: dict[str, bytes] = {}
        """Each provider's wrap that was decrypted at the location in this node's file, which is not the stored one."""
        self._wake = asyncio.Event()
        self._tasks = SupervisedTasks()
        self._checks: list[asyncio.Task[None]] = []
        self._turns = asyncio.Semaphore(CHECKS_AT_ONCE)
        self._undo: list[Callable[[], None]] = []

    @property
    def statuses(self) -> Sequence[ProviderStatus]:
        """The status of every provider on this node, in the order in which they are tried."""
        return tuple(map(self._with_difference, self._table.statuses))

    def start(self) -> None:
        """Start the periodic checks. Call once, after the seal is loaded."""
        assert not self._undo, "started twice"
        self._undo = [self._consensus.subscribe(self._applied), self._seal.on_change(self._changed)]
        self._tasks.spawn(self._keep_checking(), name="seal providers")

    async def stop(self) -> None:
        """Stop the checks and cancel running calls. Idempotent, and safe without `start`."""
        for undo in self._undo:
            undo()
        self._undo = []
        await self._tasks.cancel_all()

    async def test(self, name: str) -> ProviderStatus:
        """Check one provider now. Raises NotFound."""
        record = (await self._refresh()).find(name)
        if record is None:
            raise NotFound("there is no such seal provider: `holdfast operator seal-provider list` shows them")
        await self._check(record)
        status = self._table.find(name)
        if status is None:
            raise NotFound("the seal provider was removed during the test")
        return self._with_difference(status)

    async def check_version(self, record: ProviderRecord) -> bool:
        """Return whether a provider's key has a new version, which is a difference. Raises ProviderError."""
        is_outdated = await self._wraps.is_outdated(record)
        self._outdated[record.name] = record.wrap if is_outdated else b""
        await self._refresh()
        return is_outdated

    async def unseal(self, wanted: Callable[[], bool]) -> None:
        """Try the providers in order until one unseals the node or `wanted` returns False.

        Provider errors are recorded in their status. Raises Fatal for damaged records, and Unavailable if the node is
        stopping.
        """
        for record in (await self._refresh()).providers:
            if not wanted():
                return
            began_s = self._runtime.monotonic()
            try:
                root_key = await self._wraps.recover(record)
                if not (wanted() and await self._confirm_unseal()):
                    return
                await self._seal.unseal_with_root_key(root_key)
            except ProviderError as error:
                self._report(record, error.health, error.message, began_s)
            except FailedPrecondition:
                self._report(
                    record,
                    Health.WRONG_KEY,
                    "the root key that the provider unwrapped does not decrypt the keyring",
                    began_s,
                )
            else:
                self._report(record, Health.HEALTHY, "", began_s)
                _log.warning("unsealed_by_provider", provider=record.name, type=record.type)
                self._on_unsealed(record.name, record.type)
                return

    async def _keep_checking(self) -> None:
        while True:
            self._wake.clear()
            try:
                providers = await self._refresh()
                if not self._seal.sealed:
                    await self._check_all(providers)
            except Unavailable:
                pass  # the node was sealed meanwhile, or is stopping
            except Fatal as error:
                self._runtime.on_fatal(error)
                return
            except Exception:  # noqa: BLE001 - whatever it is, the next check comes
                _log.exception("seal_providers_not_checked")
            jitter = int.from_bytes(self._runtime.random_bytes(2), "big") / 2**16
            with suppress(TimeoutError):
                async with asyncio.timeout(self._interval_s * (0.75 + jitter / 2)):
                    await self._wake.wait()

    async def _refresh(self) -> ProviderList:
        providers = await self._wraps.stored()
        self._table.keep(providers)
        logged = self.differences
        self.differences = dict(self._find_differences(providers))
        for name, difference in self.differences.items():
            if difference != logged.get(name):
                _log.warning("seal_provider_differs", provider=name, message=difference.message)
        self._wraps.keep(providers)
        return providers

    def _find_differences(self, providers: ProviderList) -> Iterator[tuple[str, Difference]]:
        misplaced = find_misplaced(self._wraps.declarations, providers)
        for record in providers.providers:
            is_declared_key = self._found_at_own_location.get(record.name) == record.wrap
            declaration = None if is_declared_key else self._wraps.declarations.get(record.name)
            if difference := find_difference(declaration, record):
                yield record.name, difference
            elif self._outdated.get(record.name) == record.wrap:
                yield record.name, describe_outdated(record.name)
            elif record.name in misplaced:
                yield record.name, describe_misplaced(record.name)
        for name, declaration in self._wraps.declarations.items():
            if self._seal.initialized and providers.find(name) is None:
                yield name, describe_missing(name, declaration)

    def _with_difference(self, status: ProviderStatus) -> ProviderStatus:
        return msgspec.structs.replace(status, difference=self.differences.get(status.name))

    async def _check_all(self, providers: ProviderList) -> None:
        """Check every provider. Sealing cancels the checks, so that a sealed node receives no wrapping key."""
        self._checks = [asyncio.create_task(self._check_serially(record)) for record in providers.providers]
        try:
            if self._checks:
                await asyncio.wait(self._checks)
            for check in self._checks:
                if not check.cancelled() and (error := check.exception()) is not None:
                    raise error
        finally:
            await self._end_checks()

    async def _end_checks(self) -> None:
        self._cancel_checks()
        # A task that was cancelled or failed retains its frames, and with them any wrapping key that it had received.
        checks, self._checks = self._checks, []
        if checks:
            await asyncio.wait(checks)

    async def _check_serially(self, record: ProviderRecord) -> None:
        async with self._turns:
            await self._check(record)

    async def _check(self, record: ProviderRecord) -> None:
        began_s = self._runtime.monotonic()
        try:
            await self._wraps.check(record)
        except ProviderError as error:
            if (await self._wraps.stored()).find(record.name) == record:  # otherwise it was replaced or removed
                self.verified.pop(record.name, None)
                self._report(record, error.health, error.message, began_s)
        else:
            self.verified[record.name] = record.wrap
            self._report(record, Health.HEALTHY, "", began_s)
            await self._check_own_location(record)

    async def _check_own_location(self, record: ProviderRecord) -> None:
        """Stop reporting another location as a difference, once it has proved to hold the stored key."""
        declaration = self._wraps.declarations.get(record.name)
        if declaration is None or not differs_only_in_location(declaration, record):
            return
        if self._found_at_own_location.get(record.name) == record.wrap:
            return
        with suppress(ProviderError):
            await self._wraps.check(msgspec.structs.replace(record, parameters=dict(declaration.parameters)))
            self._found_at_own_location[record.name] = record.wrap
            await self._refresh()

    def _report(self, record: ProviderRecord, health: Health, message: str, began_s: float) -> None:
        now_s, duration_s = self._runtime.wall_clock(), self._runtime.monotonic() - began_s
        if not self._table.report(record, health, message, began_s=began_s, now_s=now_s, duration_s=duration_s):
            return
        log = _log.info if health is Health.HEALTHY else _log.warning
        log("seal_provider_health", provider=record.name, type=record.type, health=health.value, message=message)

    def _applied(self, _index: int, keys: Sequence[bytes]) -> None:
        if PROVIDERS_KEY in keys:
            self._wake.set()
            self._cancel_checks()  # they check the old providers, and a hung check would delay the new ones

    def _changed(self, status: SealStatus) -> None:
        if not status.sealed:
            self._wake.set()
            return
        self._cancel_checks()

    def _cancel_checks(self) -> None:
        for check in self._checks:
            check.cancel()
