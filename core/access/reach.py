"""Summarizes where a token has access: by path pattern, and by mount or namespace."""

from collections.abc import Sequence
from functools import cached_property, partial

from msgspec.structs import replace

from holdfast.common.policy_patterns import overlaps
from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Operation
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import AccessRequest, Acl, Reason
from holdfast.core.policy.evaluation import Evaluator
from holdfast.core.policy.resultant import list_resultant, list_typical_paths
from holdfast.core.policy.rules import Capability
from holdfast.storage.transaction import Transaction


class Reach:
    """A token's access. scope: its namespace, to which paths are relative. acls: its own rules, then its ceilings'."""

    def __init__(self, services: Services, txn: Transaction, scope: Scope, acls: Sequence[Acl]) -> None:
        self._services, self._txn, self._scope, self._acls = services, txn, scope, acls

    async def list_capabilities(self) -> dict[str, frozenset[Capability]]:
        """Return the capabilities by pattern, without those that a denial or a ceiling overrules."""
        return await list_resultant(self._acls, self._locate)

    async def includes(self, prefix: str) -> bool:
        """Return whether the token and each ceiling have a grant that holds at or below a prefix, which ends in "/"."""
        for index, patterns in enumerate(self._granting):
            overlapping = [pattern for pattern in patterns if overlaps(pattern, prefix)]
            if not overlapping or (self._acls[index].has_denials and await self._overrules(index, overlapping, prefix)):
                return False
        return True

    @cached_property
    def _granting(self) -> list[list[str]]:
        return [
            [pattern for pattern, rule in acl.merged_rules().items() if Capability.DENY not in rule.capabilities]
            for acl in self._acls
        ]

    async def _overrules(self, index: int, patterns: Sequence[str], prefix: str) -> bool:
        """Return whether the denials of one set of rules cover all that its patterns match below a prefix."""
        async for pattern in paced(patterns):
            for path in _list_paths_below(pattern, prefix):
                evaluator, inner = await self._locate(path)
                access = AccessRequest(inner, Operation.LIST if path.endswith("/") else Operation.READ)
                decision = await replace(evaluator, deciders=(evaluator.deciders[index],)).decide(access)
                if decision.reason is not Reason.DENIED:
                    return False
        return True

    async def _locate(self, path: str) -> tuple[Evaluator, str]:
        place = (await stored_namespaces(self._txn)).locate(self._scope.path, path)
        evaluator = Evaluator(
            deciders=tuple(partial(self._services.policies.apply, acl) for acl in self._acls),
            match=(await Routes.load(self._services, self._txn, place.scope)).match,
            prefix=place.scope.path.removeprefix(self._scope.path),
            vault_mode=self._acls[0].vault_mode,
        )
        return evaluator, place.path


def _list_paths_below(pattern: str, prefix: str) -> list[str]:
    """Return the typical paths of a pattern at or below a prefix that it overlaps."""
    if below := pattern.split("/")[prefix.count("/") :]:
        return list_typical_paths(prefix + "/".join(below))
    if not pattern.endswith("*"):
        return [prefix.removesuffix("/")]
    paths = list_typical_paths(f"{prefix}*")
    return [*paths, prefix.removesuffix("/")] if "sys" in prefix.split("/")[:-2] else paths  # such as `sys/health`
