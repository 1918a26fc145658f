"""Makes the stored seal providers follow the members' files and their keys' versions.

`cluster/seal/DESIGN.md`, "Declared providers", has the rules.
"""

import asyncio
import math
from collections.abc import Callable, Collection
from typing import Any

import msgspec
import structlog

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.initialize import Initialization
from holdfast.cluster.seal.providers import baselines
from holdfast.cluster.seal.providers.baselines import UNDECLARED, UNKNOWN
from holdfast.cluster.seal.providers.contract import ProviderError
from holdfast.cluster.seal.providers.declarations import (
    BACKUPS_WARNING,
    compute_digest,
    compute_key_digest,
    find_misplaced,
)
from holdfast.cluster.seal.providers.manager import ProviderManager
from holdfast.cluster.seal.providers.records import ProviderRecord
from holdfast.cluster.seal.providers.wraps import ProviderView, ProviderWraps, Spec
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument
from holdfast.server.config import SealSettings
from holdfast.storage.batch import Put
from holdfast.storage.decoding import decode_message

REPORT_CALL = "seal-provider.report"
REST_S = 10.0

VERSION_INTERVAL_S_MIN = 60.0
"""Asking for a key's version starts a process, so a short `provider_check_interval` does not apply to it."""

_REPORT_TIMEOUT_S = 3.0
_TIMEOUT_S = 30.0

_log = structlog.stdlib.get_logger(__name__)


class MemberReport(msgspec.Struct, frozen=True, kw_only=True):
    """What a member declares and what it has verified, by provider."""

    digests: dict[str, str]
    verified: dict[str, bytes]
    key_digests: dict[str, str] = {}
    """The digests without the keys' locations."""


class ProviderEnrolment:
    """A LeaderLoop job, and the commands that end its waits. event: records an audit event."""

    def __init__(
        self,
        settings: SealSettings,
        *,
        consensus: Consensus,
        seal: SealManager,
        calls: PeerCalls,
        wraps: ProviderWraps,
        manager: ProviderManager,
        event: Callable[..., None],
        runtime: Runtime,
    ) -> None:
        self._specs = {
            name: Spec(name=name, type=wraps.declarations[name].type, priority=priority, parameters=parameters)
            for priority, (name, parameters) in enumerate(settings.provider_keys.items(), 1)
        }
        self._digests = {name: compute_digest(declaration) for name, declaration in wraps.declarations.items()}
        self._key_digests = {name: compute_key_digest(declaration) for name, declaration in wraps.declarations.items()}
        self._consensus = consensus
        self._seal = seal
        self._calls = calls
        self._wraps = wraps
        self._manager = manager
        self._event = event
        self._runtime = runtime
        self._version_interval_s = max(settings.check_interval_s, VERSION_INTERVAL_S_MIN)
        self._version_due_s: dict[str, float] = {}
        serve_member(calls, REPORT_CALL, self._serve_report, runtime.on_fatal)

    async def wrap_new_key(self, new: Initialization[Any]) -> list[Put]:
        """Return the providers' records of a new cluster. Raises InvalidArgument and FailedPrecondition."""
        providers = await self._wraps.wrap_first_key(list(self._specs.values()), new.config.cluster_id, new.root_key)
        return [providers, baselines.encode(self._digests)]

    async def step(self) -> float:
        """Take each provider's next step. Raises Sealed, or FailedPrecondition after trying every provider."""
        if not self._consensus.leads():
            return REST_S
        stored = [record.name for record in (await self._wraps.stored()).providers]
        problems = []
        for name in dict.fromkeys([*self._specs, *stored, *await baselines.load(self._consensus)]):
            _ = self._seal.barrier
            for follow in (self._follow_members, self._follow_files, self._follow_version):
                try:
                    await follow(await self._wraps.read(), name)
                except (FailedPrecondition, InvalidArgument) as error:
                    problems.append(error.message)
        if problems:
            raise FailedPrecondition("; ".join(problems))
        return REST_S

    async def apply(self, name: str, *, timeout_s: float) -> ProviderRecord:
        """Wrap the root key with the declared key, or again with the stored key if the provider is not declared.

        Raises NotFound, FailedPrecondition if a reachable member declares something else, or an error of `enrol`.
        """
        view = await self._wraps.read()
        reports = await self._collect_reports()
        differing = [member for member, report in reports.items() if report and not self._has_same_key(report, name)]
        if differing:
            raise FailedPrecondition(
                f"nothing was changed, because the leader and {', '.join(differing)} declare different keys:"
                " restart every member with the same key in its file"
            )
        spec = self._specs.get(name) or _spec_of(view.require(name))
        if name not in find_misplaced(self._specs, view.providers):
            spec = _with_stored_priority(spec, view)
        baseline = self._find_shared_digest(reports.values(), name) or UNKNOWN
        return await self._enrol(view, spec, baseline, why="command", timeout_s=timeout_s)

    async def finish(self, name: str, *, timeout_s: float) -> None:
        """Drop a provider's previous wraps without waiting for the members. Raises NotFound or FailedPrecondition."""
        view = await self._wraps.read()
        record = view.require(name)
        if not record.previous:
            return
        try:
            await self._wraps.check(record)
        except ProviderError as error:
            raise FailedPrecondition(f"the old wrap stays, because the new one fails: {error.message}") from None
        await self._drop_previous(view, record, timeout_s=timeout_s)

    async def _follow_files(self, view: ProviderView, name: str) -> None:
        """Add a newly declared provider, or apply a declaration that has changed on every member."""
        record = view.providers.find(name)
        digest = self._digests.get(name, UNDECLARED)
        known = await baselines.load(self._consensus)
        if record is None and name not in known and name in self._specs:
            await self._enrol(view, self._specs[name], digest, why="file")
            return
        baseline = known.get(name, UNKNOWN)
        declaration = self._wraps.declarations.get(name)
        if digest == baseline or (declaration is not None and declaration.problem):
            return
        reports = (await self._collect_reports()).values()
        shared = self._find_shared_digest(reports, name)
        if shared is None or shared == baseline:
            return
        is_changed = baseline != UNKNOWN and all(report and report.digests.get(name) != baseline for report in reports)
        if declaration is None:
            await self._wraps.set_baseline(view, name, None if record is None else shared, timeout_s=_TIMEOUT_S)
        elif is_changed and (record is None or declaration.compare(record.type, record.parameters)):
            await self._enrol(view, _with_stored_priority(self._specs[name], view), shared, why="file")
        else:
            await self._wraps.set_baseline(view, name, shared, timeout_s=_TIMEOUT_S)

    def _find_shared_digest(self, reports: Collection[MemberReport | None], name: str) -> str | None:
        """Return the digest of what all members declare: the key and its location, only the key, or None.

        It is the same on every member, so a new leader with its own address sees no change.
        """
        digest = self._digests.get(name, UNDECLARED)
        if all(report and report.digests.get(name, UNDECLARED) == digest for report in reports):
            return digest
        if all(report and self._has_same_key(report, name) for report in reports):
            return self._key_digests[name]
        return None

    def _has_same_key(self, report: MemberReport, name: str) -> bool:
        if name in report.key_digests:
            return report.key_digests[name] == self._key_digests.get(name)
        return report.digests.get(name, UNDECLARED) == self._digests.get(name, UNDECLARED)

    async def _follow_version(self, view: ProviderView, name: str) -> None:
        """Wrap the root key again if a healthy provider's key has a new version."""
        record = view.providers.find(name)
        if record is None or self._manager.verified.get(name) != record.wrap:
            return
        now_s = self._runtime.monotonic()
        if now_s < self._version_due_s.get(name, -math.inf):
            return
        self._version_due_s[name] = now_s + self._version_interval_s
        try:
            is_outdated = await self._manager.check_version(record)
        except ProviderError as error:
            _log.warning("seal_key_version_unknown", provider=name, message=error.message)
            return
        if is_outdated:
            baseline = (await baselines.load(self._consensus)).get(name, UNKNOWN)
            await self._enrol(view, _spec_of(record), baseline, why="version")

    async def _follow_members(self, view: ProviderView, name: str) -> None:
        """Drop the previous wraps once every member has verified the new one."""
        record = view.providers.find(name)
        if record is None or not record.previous:
            return
        reports = (await self._collect_reports()).values()
        if all(report and report.verified.get(name) == record.wrap for report in reports):
            await self._drop_previous(view, record, timeout_s=_TIMEOUT_S)

    async def _enrol(
        self, view: ProviderView, spec: Spec, baseline: str, *, why: str, timeout_s: float = _TIMEOUT_S
    ) -> ProviderRecord:
        record = await self._wraps.enrol(view, spec, baseline, timeout_s=timeout_s)
        if record.previous:
            _log.info("seal_provider_rewrapped", provider=spec.name, why=why)
            self._event("seal_provider_rewrapped", provider=spec.name, why=why)
        return record

    async def _drop_previous(self, view: ProviderView, record: ProviderRecord, *, timeout_s: float) -> None:
        await self._wraps.drop_previous(view, record, timeout_s=timeout_s)
        _log.warning("seal_provider_moved", provider=record.name, message=BACKUPS_WARNING)
        self._event("seal_provider_moved", provider=record.name)

    async def _collect_reports(self) -> dict[str, MemberReport | None]:
        """Return every member's report, or None for one that does not respond."""
        status = self._consensus.status()
        others = sorted({peer.member.node_id for peer in status.peers} - {status.node_id})
        reports = await asyncio.gather(*map(self._query, others))
        return {status.node_id: self._report(), **dict(zip(others, reports, strict=True))}

    async def _query(self, member: str) -> MemberReport | None:
        try:
            reply = await self._calls.call(member, REPORT_CALL, b"", timeout_s=_REPORT_TIMEOUT_S)
            return decode_message(reply, MemberReport, "a member's report on its seal providers")
        except HoldfastError:  # a peer's Fatal must not stop this node
            return None

    def _report(self) -> MemberReport:
        return MemberReport(digests=self._digests, verified=self._manager.verified, key_digests=self._key_digests)

    async def _serve_report(self, _caller: str, _payload: bytes) -> bytes:
        return msgspec.msgpack.encode(self._report())


def _with_stored_priority(spec: Spec, view: ProviderView) -> Spec:
    record = view.providers.find(spec.name)
    return spec if record is None else msgspec.structs.replace(spec, priority=record.priority)


def _spec_of(record: ProviderRecord) -> Spec:
    return Spec(name=record.name, type=record.type, priority=record.priority, parameters=record.parameters)
