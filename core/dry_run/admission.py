"""The request path's admission, for a caller that is assumed instead of authenticated.

These subclasses replace only the inputs that a dry run lacks, and the parts that have effects. Every decision is left
to the classes that decide real requests.
"""

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NoReturn

import msgspec

from holdfast.core.access.evaluator import Evaluation, Unknowns
from holdfast.core.dry_run.messages import UNKNOWN, has_unknown
from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.mounts.undeclared_parameters import declared_only
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call, Target
from holdfast.core.pipeline.contexts import Contexts
from holdfast.core.pipeline.effect_guard import RoutedRequest
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.policy.acl import AccessRequest, Decision
from holdfast.core.policy.evaluation import operation_spec
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.reads.decision_cache import DecisionCache, Session
from holdfast.core.scheduling.worker_pool import Memo
from holdfast.core.tokens import INVALID_TOKEN_MESSAGE, AuthenticatedToken
from holdfast.proto.errors import HoldfastError, Unauthenticated
from holdfast.storage.transaction import Transaction


@dataclass(kw_only=True, repr=False)
class Trial:
    """What one evaluation of a request assumes, and what it has observed."""

    token: AuthenticatedToken | None = None
    exists: bool | None = None
    """Whether the target of a write exists; None to look it up."""
    match: MatchedPath | HoldfastError | None = None
    """The matched path or the routing error, once it is known."""
    is_public: bool = False
    operation: Operation | None = None
    """The effective operation, once it is known."""
    decisions: list[tuple[AccessRequest, Decision]] = field(default_factory=list)
    """The policy decisions, beginning with that for the request's own path."""
    assumed: list[str] = field(default_factory=list)
    """The parameters with an unknown value, on which a rule's constraint was assumed to be met."""


class CallsExternal(Exception):
    """A handler tried to contact another server. Engines catch HoldfastError, so this is not one."""


class DryRunPolicy:
    """Implements Policy with the stored policies, and notes each decision in the current trial."""

    def __init__(self, policies: StoredPolicies) -> None:
        self._policies = policies
        self.trial = Trial()

    async def decide(self, txn: Transaction, token: AuthenticatedToken, access: AccessRequest) -> Decision:
        """Evaluate the token's policies. A constraint on an unknown value is assumed to be met."""
        decision = await self._policies.decide(txn, token, access)
        if decision.deciding is not None and decision.deciding.conditional and has_unknown(access.data):
            subject = None if token.identity is None else token.identity.subject
            acl = await self._policies.acl(txn, token.scope, token.policies)
            evaluation = Evaluation(self._policies, acl, subject, "", Unknowns(values=True))
            data = {name: UNKNOWN if has_unknown(value) else value for name, value in access.data.items()}
            decision = await evaluation.decide(msgspec.structs.replace(access, data=data))
            self.trial.assumed += [name for _, name, _ in evaluation.assumptions]
        self.trial.decisions.append((access, decision))
        return decision

    async def has_list_filters(self, txn: Transaction, token: AuthenticatedToken) -> bool:
        """Return whether any rule of the token's policies has a list filter."""
        return await self._policies.has_list_filters(txn, token)

    def clear_caches(self) -> None:
        """Do nothing: the stored policies have the only cache."""


class DryRunContexts(Contexts):
    """Builds handler contexts that cannot contact another server."""

    def memo(self, routed: RoutedRequest) -> Memo:  # noqa: ARG002
        """Return a runner that raises CallsExternal."""
        return Memo(_reject_call)


async def _reject_call(function: Callable[..., Any], /, *args: Any) -> NoReturn:  # noqa: ARG001
    raise CallsExternal


class _NoDecisionCache(DecisionCache):
    """Keeps an assumed decision from ever serving a real request."""

    def put(self, *args: Any, **options: Any) -> None:
        """Store nothing."""


class DryRunAdmission(Admission):
    """Admits requests under the assumptions of `policy.trial`."""

    def __init__(self, policy: DryRunPolicy, **parts: Any) -> None:
        super().__init__(
            policy=policy, decision_cache=_NoDecisionCache(parts["batch"], lambda _token, _now: None), **parts
        )
        self._dry_run = policy

    async def _vault_mode_would_grant(self, *_args: Any, **_options: Any) -> bool:
        return False  # the trial would note the hypothetical decision in place of the denial

    async def _find(self, *args: Any, **options: Any) -> MatchedPath | HoldfastError:
        found, trial = await super()._find(*args, **options), self._dry_run.trial
        trial.match = trial.match or found  # not that of a subrequest
        return found

    async def _session(self, call: Call, txn: Transaction) -> Session:  # noqa: ARG002
        if (token := self._dry_run.trial.token) is None:
            raise Unauthenticated(INVALID_TOKEN_MESSAGE)
        return Session(token, None)

    def _routed(self, target: Target) -> Route:
        """Route a request. A parameter with an unknown value is checked by name, and then counts as omitted."""
        found, request = target.match, target.call.request
        if not (isinstance(found, MatchedPath) and has_unknown(request.data)):
            return super()._routed(target)
        if (spec := operation_spec(found, request.operation)) is None:
            return super()._routed(target)
        if not spec.free_form:
            declared_only(request.data, spec.fields, found.endpoint, path=request.path)
        data = {name: value for name, value in request.data.items() if not has_unknown(value)}
        optional = {
            name: dataclasses.replace(spec.fields[name], required=False)
            for name in request.data.keys() - data.keys()
            if name in spec.fields and spec.fields[name].required
        }
        if optional:
            operations = {request.operation: dataclasses.replace(spec, fields={**spec.fields, **optional})}
            path_spec = dataclasses.replace(found.spec, operations={**found.spec.operations, **operations})
            found = msgspec.structs.replace(found, spec=path_spec)
        return self.router.resolve(found, msgspec.structs.replace(request, data=data))

    async def _effective_operation(self, txn: Transaction, route: Route, context: HandlerContext) -> Operation:
        trial = self._dry_run.trial
        if route.is_binary and context.operation in (Operation.CREATE, Operation.UPDATE):  # a dry run calls no plugin
            trial.operation = Operation.CREATE if trial.exists is False else Operation.UPDATE
        elif trial.exists is None or route.path_spec.exists is None:
            trial.operation = await super()._effective_operation(txn, route, context)
        else:
            trial.operation = Operation.UPDATE if trial.exists else Operation.CREATE
        return trial.operation
