"""Asks every member whether it has what the stored objects need."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence

import msgspec

from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.node import RaftNode
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.internal.needs import Need
from holdfast.proto.errors import HoldfastError, Sealed, Unimplemented
from holdfast.server.members.forwarding import call_member
from holdfast.server.requirements.host import Host, Unmet
from holdfast.server.requirements.stored import Requirement, StoredRequirements
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import Report, checked_job
from holdfast.storage.transaction import Transaction

_CALL = "member.needs"

_TIMEOUT_S = 15.0
"""For all calls to one member. It exceeds the HSM's timeout, so that a hanging HSM is reported as such."""

_NEEDS_PER_CALL = 200
_LINES_MAX = 20


class MemberRequirements:
    """Checks the members, and responds to their checks. barrier: raises Sealed. report: takes inconsistent records."""

    def __init__(
        self,
        stored: StoredRequirements,
        host: Host,
        raft: RaftNode,
        calls: PeerCalls,
        barrier: Callable[[], Barrier],
        report: Report,
    ) -> None:
        self._stored = stored
        self._host = host
        self._raft = raft
        self._calls = calls
        self._barrier = barrier
        self._report = report
        calls.serve(_CALL, self._reply)

    async def diagnose(self, txn: Transaction, selects: Callable[[Scope, str], bool]) -> list[tuple[str, Finding]]:
        """Implement `core.sys.diagnostics.CheckMembers`."""
        unmet, unchecked = await self._check(await self._stored.read(txn, selects))
        findings = [(requirement.type, finding) for requirement, finding in unmet]
        return list(dict.fromkeys([*(("member", finding) for finding in unchecked), *findings]))

    async def check_promotion(self) -> tuple[list[str], list[str]]:
        """Return the problems and the warnings of a promotion's dry run."""
        txn = Transaction(self._raft, self._barrier())
        requirements = await checked_job(txn, txn.unchecked(self._stored.read(txn, lambda *_: True)), self._report)
        unmet, unchecked = await self._check(requirements)
        used = [finding for requirement, finding in unmet if requirement.is_used]
        unused = [finding for requirement, finding in unmet if not requirement.is_used]
        return _summarize(used), _summarize([*unchecked, *unused])

    async def _check(
        self, requirements: Sequence[Requirement]
    ) -> tuple[list[tuple[Requirement, Finding]], list[Finding]]:
        """Return the findings of the unmet requirements, and those of the members that were not fully checked."""
        needs = list(dict.fromkeys(requirement.need for requirement in requirements))
        lacking: dict[Need, dict[Unmet, list[str]]] = defaultdict(lambda: defaultdict(list))

        async def check_member(node_id: str) -> Finding | None:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    for start in range(0, len(needs), _NEEDS_PER_CALL):
                        page = needs[start : start + _NEEDS_PER_CALL]
                        for need, unmet in zip(page, await self._query(node_id, page), strict=True):
                            if unmet is not None:
                                lacking[need][unmet].append(node_id)
            except (HoldfastError, TimeoutError) as error:
                return _unchecked(node_id, error)
            return None

        node_ids = sorted(peer.member.node_id for peer in self._raft.status().peers)
        unchecked = await asyncio.gather(*map(check_member, node_ids))
        findings = [
            (one, Finding(one.path, f"on {', '.join(sorted(nodes))}: {unmet.problem}", unmet.remedy, invalid=True))
            for one in requirements
            for unmet, nodes in lacking.get(one.need, {}).items()
        ]
        return findings, list(filter(None, unchecked))

    async def _query(self, node_id: str, needs: Sequence[Need]) -> list[Unmet | None]:
        if node_id == self._raft.status().node_id:
            return await self._host.check(needs)
        reply = await call_member(self._calls, node_id, _CALL, msgspec.msgpack.encode(needs), timeout_s=_TIMEOUT_S)
        return msgspec.msgpack.decode(reply, type=list[Unmet | None])

    async def _reply(self, _caller: str, payload: bytes) -> bytes:
        self._barrier()  # a sealed node does not log in to its HSM
        try:
            needs = msgspec.msgpack.decode(payload, type=list[Need])
        except msgspec.DecodeError:
            raise Unimplemented("this node does not know these requirements: upgrade it") from None
        return msgspec.msgpack.encode(await self._host.check(needs))


def _unchecked(node_id: str, error: Exception) -> Finding:
    problem = f"the drivers, plugins and HSM of {node_id} were not checked, because it"
    if isinstance(error, Sealed):
        return Finding("", f"{problem} is sealed", "unseal it, and check again")
    if isinstance(error, Unimplemented):
        return Finding("", f"{problem} runs an earlier release", "check again after its upgrade")
    return Finding("", f"{problem} did not respond in time", "see its log, and check again")


def _summarize(findings: Sequence[Finding]) -> list[str]:
    lines = sorted({f"{finding.path} {finding.problem}: {finding.remedy}".lstrip() for finding in findings})
    omitted = len(lines) - _LINES_MAX
    return [*lines[:_LINES_MAX], f"and {omitted} more"] if omitted > 0 else lines
