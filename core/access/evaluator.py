"""Evaluates compiled policies for a request that is not being served, and of which some details may be unknown."""

import dataclasses
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.messages import HASH_PREFIX
from holdfast.core.identity_templates import Subject
from holdfast.core.leases.other_clusters import OtherClusters
from holdfast.core.mounts.router import MatchedPath, MountedEngine
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable, mount_table
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, MergedRules, Reason, decide_by_rule
from holdfast.core.policy.asked_paths import FindPath
from holdfast.core.policy.engine import FindNetworkRule
from holdfast.core.policy.evaluation import Decider, Evaluator
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.request import Operation
from holdfast.core.tokens.batch import BatchTokens
from holdfast.proto.errors import InvalidArgument, NotFound, Unimplemented
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True)
class Services:
    """The parts of the core that an analysis uses. find, mounted: the router's methods."""

    policies: StoredPolicies
    batch: BatchTokens
    search: ClusterSearch
    find: FindPath
    mounted: Callable[[MountTable, Scope], Sequence[MountedEngine]]
    find_network_rule: FindNetworkRule
    other_clusters: Callable[[], OtherClusters | None]


@dataclass(frozen=True)
class Routes:
    """The mounts of the namespace that a request targets."""

    find: FindPath
    scope: Scope
    table: MountTable

    @classmethod
    async def load(cls, services: Services, txn: Transaction, scope: Scope) -> Routes:
        """Read a namespace's mounts. There are none if a replication filter excludes the namespace."""
        try:
            return cls(services.find, scope, await mount_table(txn, scope))
        except NotFound:
            return cls(services.find, scope, MountTable({}))

    def match(self, path: str, operation: Operation) -> MatchedPath | None:
        """Return the route of a path, or None if the namespace has no such route."""
        try:
            return self.find(self.table, path, operation, self.scope)
        except InvalidArgument, NotFound, Unimplemented:
            return None


@dataclass(frozen=True)
class Unknowns:
    """What is not known about a request.

    values: the parameter values that equal HASH_PREFIX are unknown.
    names: even the parameter names are unknown.
    wrapping: the wrapping TTL is unknown.
    """

    values: bool = False
    names: bool = False
    wrapping: bool = False


class Evaluation:
    """One evaluation of a policy set. A constraint on something unknown is assumed to be met.

    prefix: the path from the policies' namespace to the request's.
    assumptions: the constraints that were assumed to be met.
    rules: the rules that decided, for the request's own path and for those of its effects.
    used_subject: whether a template might match, so that the outcome can differ between entities.
    """

    def __init__(
        self,
        policies: StoredPolicies,
        acl: Acl,
        subject: Subject | None,
        prefix: str,
        unknowns: Unknowns = Unknowns(),
    ) -> None:
        self._policies = policies
        self._acl = acl
        self._subject = subject
        self._rendered: Acl | None = None
        self._prefix = prefix
        self._unknowns = unknowns
        self.assumptions: list[tuple[Any, ...]] = []
        self.rules: list[MergedRules] = []
        self.used_subject = False

    def evaluator(self, routes: Routes, ceilings: Sequence[Decider] = ()) -> Evaluator:
        """Return the checks that admission applies before a handler runs. ceilings: those of a token."""
        deciders = (self.decide, *ceilings)
        return Evaluator(deciders=deciders, match=routes.match, prefix=self._prefix, vault_mode=self._acl.vault_mode)

    async def decide(self, access: AccessRequest) -> Decision:
        """Evaluate the policies for one path of their own namespace."""
        acl = self._acl
        if acl.depends_on_subject(access):
            self.used_subject = True
            self._rendered = self._rendered or await self._policies.render(acl, partial(acl.fill, self._subject))
            acl = self._rendered
        decision = await self._policies.apply(acl, access)
        if (rule := decision.deciding) is None:
            return decision
        self.rules.append(rule)
        if decision.reason is Reason.DENIED:
            return decision
        relaxed = self._relax(rule, access)
        return decision if relaxed is rule else decide_by_rule(decision, relaxed, access)

    def _relax(self, rule: MergedRules, access: AccessRequest) -> MergedRules:
        """Return a rule without its constraints on unknown details, and record them as assumptions."""
        unknowns = self._unknowns
        if unknowns.wrapping and (rule.min_wrapping_s or rule.max_wrapping_s):
            self.assumptions.append(("wrapping", rule.min_wrapping_s, rule.max_wrapping_s))
            rule = dataclasses.replace(rule, min_wrapping_s=0, max_wrapping_s=0)
        if unknowns.names and (rule.allowed or rule.denied or rule.required):
            self.assumptions.append(("parameters", rule.allowed, rule.denied, rule.required))
            return dataclasses.replace(rule, allowed=None, denied={}, required=frozenset())
        if not unknowns.values:
            return rule
        for name in sorted({name.lower() for name, value in access.data.items() if value == HASH_PREFIX}):
            if rule.allowed and rule.allowed.get(name):
                self.assumptions.append(("allowed", name, rule.allowed[name]))
                rule = dataclasses.replace(rule, allowed={**rule.allowed, name: ()})
            field = access.fields.get(name)
            for alias in (name, *(field.deprecated.split(" or ") if field else ())):
                if rule.denied.get(alias):
                    self.assumptions.append(("denied", alias, rule.denied[alias]))
                    denied = {other: values for other, values in rule.denied.items() if other != alias}
                    rule = dataclasses.replace(rule, denied=denied)
        return rule
