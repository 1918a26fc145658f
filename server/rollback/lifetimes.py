"""Predicts, without Vault, which tokens and leases a rollback loses, and which only recovery mode saves."""

from collections import Counter
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from holdfast.common.content_digest import changed_fields
from holdfast.common.migration.terms import Terms
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.records import GroupType
from holdfast.core.leases.after_rollback import name_credential
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.tokens.entries import TokenEntry
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers import tokens
from holdfast.server.rollback.copiers.periods import find_period
from holdfast.server.rollback.report import Severity


@dataclass(frozen=True, order=True)
class Risk:
    """Why Vault would revoke a valid credential. The smallest is the most serious."""

    is_avoidable: bool
    """Whether recovery mode saves the credential."""
    deadline: float
    """Until when the rollback alone saves it, in Unix seconds; 0 if it never does."""
    cause: str


def format_time(seconds: float) -> str:
    """Format a deadline."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"


class Lifetimes:
    """The tokens and leases of one namespace. obstacle: why Vault's storage cannot be written, or ""."""

    def __init__(self, namespace: Area, obstacle: str) -> None:
        self.deadlines: list[float] = []
        """One for each credential that recovery mode saves."""
        self._namespace = namespace
        self._obstacle = obstacle
        self._tokens: dict[str, TokenEntry] = {}
        self._lost_mounts: set[str] = set()
        self._former_members: set[str] = set()
        self._renewed_periodic: set[str] = set()

    async def report(self) -> None:
        """Add a finding for each credential that is at risk. `Run.disabled` must be complete."""
        namespace = self._namespace
        run = namespace.run
        self._tokens = await tokens.valid_tokens_by_hash(run.snapshot, namespace.scope)
        for path, mount in (await run.snapshot.mounts(namespace.scope)).mounts.items():
            if run.baseline.mounts.get(mount.uuid) != namespace.path + path or namespace.path + path in run.disabled:
                self._lost_mounts.add(mount.uuid)
        for token in self._tokens.values():
            if tokens.was_renewed(run, token) and await find_period(namespace, token):
                self._renewed_periodic.add(token.accessor)
        await self._find_former_members()
        await self._report_tokens()
        await self._report_leases()

    async def _find_former_members(self) -> None:
        snapshot = self._namespace.run.snapshot
        prefix = identity_prefix(self._namespace.scope)
        directory = Directory(snapshot.transaction().view(prefix))
        groups = [await directory.group(group_id) async for group_id in snapshot.walk(prefix, "group")]
        external = {group.id for group in groups if group and group.type is GroupType.EXTERNAL}
        for entity_id in {token.entity_id for token in self._tokens.values()} if external else ():
            digests = self._namespace.imported_detail(f"identity/entity/id/{entity_id}")
            if not digests or (entity := await directory.entity(entity_id)) is None:
                continue
            if changed_fields(digests, dict.fromkeys(external.difference(entity.groups), False)):
                self._former_members.add(entity_id)

    async def _report_tokens(self) -> None:
        issued = Counter[str]()
        for token in self._tokens.values():
            if self._namespace.was_imported(tokens.ACCESSORS + token.accessor):
                self._add("token", token.accessor, "it", self._assess(token) + self._inherit(token.parent))
            else:
                issued[token.path] += 1
        for path, count in issued.items():
            tokens.report_lost(self._namespace, path, count, was_imported=False)
        await tokens.report_global_keys(self._namespace)

    async def _report_leases(self) -> None:
        namespace = self._namespace
        jobs = await tokens.load_jobs(namespace.run.snapshot)
        lacks_tokens = any("(accessor " in name for name in namespace.run.baseline.left_out)
        for lease_id in await tokens.list_leases(namespace):
            lease, is_valid = await tokens.load_lease(namespace, jobs, lease_id)
            if lease is None or not is_valid:
                continue
            if not namespace.was_imported(tokens.LEASES + lease_id):
                tokens.report_unknown(namespace, lease_id, lease, is_managed=False, is_valid=True)
                continue
            risks = self._assess_common(lease, tokens.LEASES + lease_id) + self._inherit(lease.token)
            if lacks_tokens and not lease.token:
                risks.append(_unavoidable("its token was not imported, and may have expired"))
            username = name_credential(lease)
            self._add("lease", lease_id, f"the credential of {username}" if username else "it", risks)

    def _inherit(self, token_hash: str) -> list[Risk]:
        """Return the risks of a token and of its ancestors, for something that ends with it."""
        risks = []
        while token := self._tokens.get(token_hash):
            cause = f"it ends with the token {token.accessor}"
            risks += [replace(risk, cause=cause) for risk in self._assess(token)]
            token_hash = "" if token.orphan else token.parent
        return risks

    def _assess(self, token: TokenEntry) -> list[Risk]:
        path = tokens.ACCESSORS + token.accessor
        terms = Terms.decode(self._namespace.imported_detail(path))
        risks = self._assess_common(token, path)
        if token.entity_id in self._former_members:
            risks.append(_unavoidable("its entity has left an external group"))
        if token.accessor in self._renewed_periodic:
            risks.append(_avoidable("it is periodic, and Vault's API cannot repeat its last renewal"))
        if token.num_uses and (terms is None or token.num_uses < terms.uses):
            risks.append(_avoidable("Vault's API cannot lower its remaining uses"))
        if token.orphan and terms and terms.has_parent:
            risks.append(_avoidable("it has outlived its parent"))
        return risks

    def _assess_common(self, entry: TokenEntry | LeaseEntry, path: str) -> list[Risk]:
        if entry.mount in self._lost_mounts:
            return [_unavoidable("the rollback moves or disables its mount")]
        if not entry.expires or not tokens.was_renewed(self._namespace.run, entry):
            return []
        if (terms := Terms.decode(self._namespace.imported_detail(path))) is None:
            return [_avoidable("it was renewed, and may have expired by Vault's data")]
        if terms.expires and terms.expires < entry.expires.timestamp():
            return [_avoidable("it was renewed past its expiration in Vault", terms.expires)]
        return []

    def _add(self, kind: str, name: str, credential: str, risks: list[Risk]) -> None:
        if not risks:
            return
        namespace = self._namespace
        risk = min(risks)
        reason = f"{risk.cause}, so Vault revokes {credential}"
        if risk.deadline > namespace.run.snapshot.runtime.now().timestamp():
            reason += f" unless the rollback is complete by {format_time(risk.deadline)}"
        if risk.is_avoidable and not self._obstacle:
            self.deadlines.append(risk.deadline)
            namespace.add(Severity.NOTE, kind, name, f"{reason}: -recovery-mode saves it")
        else:
            namespace.add(Severity.NOT_CARRIED, kind, name, f"{reason}: its holder needs a new one")


def _avoidable(cause: str, deadline: float = 0) -> Risk:
    return Risk(is_avoidable=True, deadline=deadline, cause=cause)


def _unavoidable(cause: str) -> Risk:
    return Risk(is_avoidable=False, deadline=0, cause=cause)
