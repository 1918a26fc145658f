"""Decides one hypothetical request, and names the cause if it would fail."""

import re
from collections.abc import Mapping
from functools import partial
from typing import Any

from holdfast.core.dry_run.admission import CallsExternal, DryRunAdmission, DryRunPolicy, Trial
from holdfast.core.dry_run.callers import find_callers, with_alias_metadata
from holdfast.core.dry_run.handler_effects import TOO_MANY, find_restriction, handler_effects
from holdfast.core.dry_run.messages import HEAD_OPERATION, Outcome, Result, has_unknown
from holdfast.core.dry_run.stored_identities import with_stored_identity
from holdfast.core.mounts import read_forms
from holdfast.core.mounts.resolved_route import resolve_route
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.table import mount_table
from holdfast.core.mounts.vault_parameters import Rejected, classify
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.call import Admitted, Call, CallKind
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin import Operation
from holdfast.core.plugin.internal.contract import Guard
from holdfast.core.plugin.internal.hooks import NO_HOOKS
from holdfast.core.policy.acl import AccessRequest, Decision, Source
from holdfast.core.policy.effects import describe_denial
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.request import Request
from holdfast.core.tokens import NOBODY, AuthenticatedToken, global_store, store
from holdfast.proto.errors import (
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

_UNCERTAIN = {
    "existence": "the object does not exist now, and the result depends on whether it existed then",
    "metadata": "a policy template uses alias metadata that a later login has replaced",
    "token_namespace": "the result depends on the token's namespace, which is not known",
}


class Decider:
    """Decides requests one at a time, each in a transaction that is discarded."""

    def __init__(
        self, intake: Intake, admission: DryRunAdmission, policy: DryRunPolicy, policies: StoredPolicies
    ) -> None:
        self._intake = intake
        self._admission = admission
        self._policy = policy
        self._policies = policies

    async def decide(self, question: Mapping[str, Any]) -> Result:
        """Return the decision about a request, which has the fields of `messages.QUESTION`."""
        try:
            call = self._intake.accept(_to_request(question), kind=CallKind.DELEGATED)
            return await self._intake.committer.current(call, partial(self._decide, question))
        except InvalidArgument as error:
            cause = "invalid_parameter" if error.field == "data" else "path"
            return Result(outcome=Outcome.UNSUPPORTED, cause=cause, detail=error.message)

    async def _decide(self, question: Mapping[str, Any], call: Call, txn: Transaction) -> Result:
        """Evaluate the request under each possible assumption. The result is unknown unless they all agree."""
        target = (await stored_namespaces(txn)).locate(call.request.namespace, call.request.path)
        try:
            tokens, is_stored = await find_callers(txn, question, target.scope, self._intake.runtime.now())
        except PermissionDenied as error:
            result = await self._evaluate(call, txn, Trial(), is_stored=False)  # a path may need no token
            if result.cause == "token":
                result.cause, result.detail = "entity", error.message
            return result
        token = tokens[0] if tokens else None
        exists = False if question["operation"] == Operation.CREATE else None
        trial = Trial(token=token, exists=exists)
        result = await self._evaluate(call, txn, trial, is_stored=is_stored)
        others = [("token_namespace", Trial(token=other, exists=exists)) for other in tokens[1:]]
        if question["may_exist"] and exists is None and trial.operation is Operation.CREATE:
            others.append(("existence", Trial(token=token, exists=True)))
        if token and question["metadata"] and (earlier := with_alias_metadata(token, question["metadata"])):
            others.append(("metadata", Trial(token=earlier, exists=exists)))
        for cause, other in others:
            alternative = await self._evaluate(call, txn, other, is_stored=is_stored)
            if alternative.outcome is not result.outcome:
                result.outcome, result.cause, result.detail = Outcome.UNKNOWN, cause, _UNCERTAIN[cause]
                break
            if alternative.cause == "template":
                result = alternative
        return result

    async def _evaluate(self, call: Call, txn: Transaction, trial: Trial, *, is_stored: bool) -> Result:
        self._policy.trial = trial
        result = Result(outcome=Outcome.ALLOWED, is_stored_token=is_stored)
        try:
            admitted = await self._admit(call, txn, trial)
            if admitted is not None and (renewed := await _renewed_token(txn, admitted, is_stored=is_stored)):
                await self._renew(txn, admitted, renewed, result)
            elif admitted is not None and trial.decisions and handler_effects(admitted.route):
                await self._check_handler_effects(txn, admitted, trial, result)
        except Fatal, Unavailable:
            raise
        except CallsExternal:
            result.outcome, result.cause = Outcome.UNKNOWN, "external"
            result.detail = "the result depends on another server, which a dry run does not contact"
        except NeedsAuthorization:
            result.outcome, result.cause, result.detail = Outcome.DENIED, "mfa", "a rule requires MFA or approval"
        except HoldfastError as error:
            result.outcome, result.cause = _classify(call, trial, error)
            result.detail = error.message
            await self._explain_denial(txn, trial, error, result)
        if trial.assumed and result.outcome is Outcome.ALLOWED:
            result.outcome, result.cause = Outcome.UNKNOWN, "hashed_value"
            result.detail = f"a rule restricts a value that is not known: {', '.join(sorted(set(trial.assumed)))}"
        if result.outcome is not Outcome.DENIED and trial.decisions and not result.rule:
            _name_rule(trial.decisions[0][1], result)
        if trial.token and trial.token.identity and trial.decisions:
            acl = await self._policies.acl(txn, trial.token.scope, trial.token.policies)
            result.uses_template = acl.depends_on_subject(trial.decisions[0][0])
        _describe(call, trial, result)
        return result

    async def _admit(self, call: Call, txn: Transaction, trial: Trial) -> Admitted | None:
        """Authenticate, route and authorize a request. Return None for a node operation that needs no token."""
        declared = self._admission.router.action(call.request)
        if declared is not None and call.request.wrap_ttl_s:
            raise Unimplemented("the response of a node operation cannot be wrapped")
        if declared is not None and declared.action.guard is not Guard.TOKEN:
            trial.is_public = True
            return None
        target = await self._admission.locate(call, txn)
        token = await self._admission.identify(target)
        trial.is_public = token is NOBODY
        if declared is not None and token.entry.num_uses:
            raise PermissionDenied("a token with a use limit cannot be used for node operations")
        return await self._admission.route(target, token)

    async def _renew(self, txn: Transaction, admitted: Admitted, token: AuthenticatedToken, result: Result) -> None:
        """Run the handler of a renewal, and discard its writes."""
        mount = (await mount_table(txn, token.scope)).by_uuid.get(token.entry.mount)
        if token.entry.renewable and mount and mount.plugin:
            result.outcome, result.cause = Outcome.UNKNOWN, "renewal"
            result.detail = "a binary plugin decides the renewal, and a dry run does not call it"
            return
        savepoint = txn.savepoint()
        try:
            response = await run_handler(admitted)
        except (FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated) as error:
            result.outcome, result.cause, result.detail = Outcome.DENIED, "renewal", error.message
            if token.entry.renewable and mount and self._intake.methods.get(mount.type, NO_HOOKS).authorities:
                result.outcome, result.cause = Outcome.UNKNOWN, "certificate"
                result.detail = "the renewal checks the client's TLS certificate, which a dry run does not have"
        else:
            result.ttl_s = response.auth_entry.ttl_s
        finally:
            txn.roll_back(savepoint)

    async def _check_handler_effects(self, txn: Transaction, admitted: Admitted, trial: Trial, result: Result) -> None:
        """Make the result unknown if a rule on another route may deny the request in its handler."""
        access, _ = trial.decisions[0]
        scope = admitted.target.namespace_path.scope
        route = await with_stored_identity(txn, scope, admitted.route)
        prefix = scope.path.removeprefix(admitted.token.scope.path)
        for token in (admitted.token, *admitted.token.ceilings):
            acl = await self._policies.acl(txn, token.scope, token.policies, token.caller.facts)
            decide = partial(self._policies.decide, txn, token)
            if found := await find_restriction(decide, acl.merged_rules(), route, access, await decide(access), prefix):
                effect, decision = found
                result.outcome, result.cause = Outcome.UNKNOWN, "effect"
                detail = TOO_MANY if decision.detail == TOO_MANY else "a rule may deny it"
                result.detail = describe_denial(effect, detail)
                _name_rule(decision, result)
                return

    async def _explain_denial(self, txn: Transaction, trial: Trial, error: HoldfastError, result: Result) -> None:
        """Replace the general message of a policy denial with the rule's reason."""
        if not (isinstance(error, PermissionDenied) and trial.token and trial.decisions):
            return
        token, (access, decision) = trial.token, trial.decisions[-1]
        if decision.allowed:
            return
        result.cause = decision.reason.value
        if access.path == trial.decisions[0][0].path:  # otherwise the message names the effect that was denied
            result.detail = decision.detail
        _name_rule(decision, result)
        if token.identity is not None and decision.reason in ("no_rule", "missing_capability"):
            acl = await self._policies.acl(txn, token.scope, token.policies, token.identity.subject)
            if source := next((source for source in acl.unfilled if _might_grant(source, access)), None):
                result.cause, result.rule, result.rule_policies = "template", source.rule.pattern, (source.policy,)
                result.detail = "a templated rule grants nothing, because the entity's value is missing or unsafe"


def _to_request(question: Mapping[str, Any]) -> Request:
    """Return the request that Vault's HTTP API would pass to the core."""
    is_head = question["operation"] == HEAD_OPERATION
    operation = Operation.READ if is_head else Operation(question["operation"])
    route = resolve_route(question["namespace"], question["path"])
    address = question["address"]
    has_token = question["accessor"] or question["policies"] is not None
    return Request(
        operation=Operation.UPDATE if operation is Operation.CREATE else operation,
        path=question["path"].removesuffix("/"),
        namespace=question["namespace"],
        data=question["data"] or {},
        token="assumed" if has_token else "",
        remote_address=address and (f"[{address}]:0" if ":" in address else f"{address}:0"),
        wrap_ttl_s=question["wrap_ttl_s"],
        needs=read_forms.form_of(operation, route, has_slash=question["path"].endswith("/"), is_head=is_head),
        vault_api=True,
    )


async def _renewed_token(txn: Transaction, admitted: Admitted, *, is_stored: bool) -> AuthenticatedToken | None:
    """Return the stored token that a request renews, if there is one."""
    route, ctx = admitted.route, admitted.context
    if route.mount_path != "auth/token/":
        return None
    if route.path == "renew-self":
        return admitted.token if is_stored else None
    if route.path != "renew-accessor" or not ctx.data["accessor"]:
        return None
    scope = admitted.target.namespace_path.scope
    view = await global_store.find_store(txn, scope, ctx.data["accessor"])
    token = await store.by_accessor(view, ctx.data["accessor"], now=ctx.now, mounted=ctx.auth_mounts)
    return token and AuthenticatedToken(token.hash, token.entry, scope)


def _classify(call: Call, trial: Trial, error: HoldfastError) -> tuple[Outcome, str]:
    """Return the outcome and the cause of a request that admission rejected."""
    if isinstance(error, Unauthenticated):
        return Outcome.DENIED, "token" if trial.token is None else "address"
    if isinstance(error, PermissionDenied | NamespaceLocked):
        return Outcome.DENIED, "other"
    if isinstance(trial.match, HoldfastError):
        return Outcome.UNSUPPORTED, "path"
    if isinstance(error, NotFound) and trial.match and read_forms.names_folder(call.request.needs, trial.match):
        return Outcome.ALLOWED, ""  # like the read of a missing secret
    if not isinstance(error, InvalidArgument) or trial.match is None:
        return Outcome.UNSUPPORTED, "operation"
    name = error.field or ""
    entry = classify(*trial.match.endpoint, name)
    if isinstance(entry, Rejected) and entry.accepts and has_unknown(call.request.data.get(name)):
        return Outcome.UNKNOWN, "hashed_value"
    return Outcome.UNSUPPORTED, "invalid_parameter"


def _describe(call: Call, trial: Trial, result: Result) -> None:
    """Add the route and the caller to a result."""
    result.operation, result.is_public = (trial.operation or call.request.operation).value, trial.is_public
    if trial.token is not None:
        result.policies = trial.token.policies
    if isinstance(found := trial.match, MatchedPath):
        prefix = found.mount_path if found.mount is None else f"{found.mount.type}:"
        result.route, result.mount = f"{prefix}{found.spec.pattern}".rstrip("/"), found.mount_path


def _name_rule(decision: Decision, result: Result) -> None:
    if decision.deciding is not None and (sources := decision.deciding.sources):
        result.rule, result.rule_policies = sources[0].rule.pattern, tuple(sorted({one.policy for one in sources}))


def _might_grant(source: Source, access: AccessRequest) -> bool:
    """Return whether a templated rule would grant an access, with some values in place of its directives."""
    template = source.rule.template
    if template is None or access.operation.value not in source.rule.capabilities:
        return False
    rest, parts = access.path, [part for part in template.parts if isinstance(part, str)]
    for index, literal in enumerate(piece for part in parts for piece in re.split(r"[+*]", part)):
        position = rest.find(literal)
        if position < 0 or (position and not index and isinstance(template.parts[0], str)):
            return False
        rest = rest[position + len(literal) :]
    return True
