"""The one evaluation of access: every policy check that precedes a handler.

Requests, node operations and dry runs enforce its outcome. `sys/capabilities`, `sys/why-denied` and access analysis
report it.
"""

import dataclasses
import inspect
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import NamedTuple

import msgspec

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.kv_paths import SECRET_ROUTES
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.mounts.vault_rights import needs_sudo, vault_rights
from holdfast.core.plugin import OperationSpec, PathSpec
from holdfast.core.plugin.effects import EffectRequest
from holdfast.core.plugin.internal.node_actions import Guard
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.effects import (
    NOT_GRANTING,
    applicable_effects,
    decide_effect,
    declared_effects,
    describe_denial,
    matched_by_wildcard,
    restricts_other_spelling,
)
from holdfast.core.policy.extensions import Extension
from holdfast.core.policy.kv_paths import is_versioned_kv
from holdfast.core.policy.list_filter import ListFilter
from holdfast.core.policy.rules import Capability
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument

NOT_GRANTED = (Reason.NO_RULE, Reason.MISSING)
"""The denials that do not apply to an operation that declares `delegates`."""

RESOLVABLE = (Reason.SECOND_FACTOR, Reason.APPROVAL)
"""Denials that MFA codes or an approval can resolve."""

type Decider = Callable[[AccessRequest], Awaitable[Decision]]
"""Applies one set of policies to one path, which is relative to the policies' namespace."""

_OTHER_WRITE = {Operation.CREATE: Operation.UPDATE, Operation.UPDATE: Operation.CREATE}

_IDENTITY_NAMES = (("entity", "name"), ("group", "name"))
_HEADER_MOUNTS = ("sys/config/ui/headers/", "sys/config/auditing/request-headers/")
"""These names ignore letter case too. Unlike a `caseless` path, they never need a second grant in lower case."""

_POLICIES_IGNORED = "policies do not apply to this path: it requires no token, or allows every token"
_NEEDS_NO_GRANT = (
    "this path needs no grant of its own: each read and write that it makes for the caller is authorized instead, so"
    " check the paths of the secrets, such as MOUNT/data/NAME and MOUNT/metadata/NAME"
)
_HANDLER_DECIDES = "the deciding rule allows it, but a rule on a route in effects_not_evaluated can still deny it"
_CANNOT_FILTER = "the rule filters the list, and this request cannot omit the hidden entries"


class FilteredList(NamedTuple):
    """A list filter that applies to a request."""

    list_filter: ListFilter
    path: str
    """The list on which a rule has the filter: the request's own, or its canonical route."""

    def access(self, key: str) -> AccessRequest | None:
        """Return the access that a token needs to see an entry. None if the template fails or names no valid path."""
        operation = Operation.LIST if key.endswith("/") else Operation.READ
        try:
            path = self.list_filter.render(self.path, key).removeprefix("/")
            split(path, operation)
        except TemplateError, InvalidArgument:
            return None
        return AccessRequest(policy_path(path, operation), operation)


class Outcome(msgspec.Struct, kw_only=True):
    """The result of an evaluation."""

    decision: Decision
    """The denial; else the first decision that awaits MFA or approval; else that for the request's own path."""
    path: str
    """The path of `decision`."""
    decisions: list[Decision] = []
    """All that apply, beginning with that for the request's own path. Empty if the request needs no grant."""
    is_denied: bool = False
    """Neither MFA nor an approval would allow the request."""
    is_denied_elsewhere: bool = False
    """The denial is that of a canonical route, which its detail names."""
    effects: list[EffectRequest] = []
    """The effects on other routes that were checked."""
    extension: Extension | None = None
    """The result of `matched_by_wildcard`."""
    not_evaluated: tuple[str, ...] = ()
    """From `explain`: the effects that only the handler can check, each with its canonical route."""
    list_filters: tuple[FilteredList, ...] = ()
    """The filters that each entry of the response must pass."""
    has_sudo: bool = False
    """Whether each rule whose grant the request needs also grants "sudo"."""

    def add(self, decision: Decision, path: str, *, is_resolvable: bool = True) -> None:
        """Include a decision. is_resolvable: the request can supply the MFA or approval that the decision awaits."""
        self.decisions.append(decision)
        self.add_filters(decision, path)
        if decision.allowed or self.is_denied:
            return
        self.is_denied = not (is_resolvable and decision.reason in RESOLVABLE)
        if self.is_denied or self.decision.allowed:
            self.decision = decision
            self.path = path

    def add_filters(self, decision: Decision, path: str) -> None:
        """Include the filters of a decision on a list. A filter that matches several routes applies to the first."""
        if decision.deciding is not None and decision.deciding.list_filters and path.endswith("/"):
            known = [filtered.list_filter for filtered in self.list_filters]
            added = (one for one in decision.deciding.list_filters if not any(one is other for other in known))
            self.list_filters += tuple(FilteredList(one, path) for one in added)

    def restrict(self, other: Outcome) -> None:
        """Include another evaluation of the request, which must allow it too."""
        if other.is_denied or (self.decision.allowed and not other.decision.allowed):
            self.decision = other.decision
            self.path = other.path
            self.is_denied = other.is_denied
            self.is_denied_elsewhere = other.is_denied_elsewhere
        self.decisions += [decision for decision in other.decisions if decision not in self.decisions]
        checked = [(effect.effect, effect.captures) for effect in self.effects]
        self.effects += [effect for effect in other.effects if (effect.effect, effect.captures) not in checked]
        self.extension = self.extension or other.extension
        self.list_filters += tuple(one for one in other.list_filters if one not in self.list_filters)
        self.has_sudo &= other.has_sudo


class Evaluator(msgspec.Struct, frozen=True, kw_only=True):
    """Evaluates one caller's policies. All paths are relative to the request's namespace."""

    deciders: tuple[Decider, ...]
    """For the caller's own policies, and then for each of its token's ceilings. Each must allow a request."""
    match: Callable[[str, Operation], MatchedPath | None]
    prefix: str
    """The path from the policies' namespace to the request's."""
    vault_mode: bool
    ignores_case: bool = False
    """On a route that `is_caseless`, the path and the patterns are compared in lower case."""

    def split(self, *, is_caseless: bool = False) -> Iterator[Evaluator]:
        """Yield the evaluations that a request must pass, each with one decider. is_caseless: its route is."""
        for decider in self.deciders:
            single = self if len(self.deciders) == 1 else msgspec.structs.replace(self, deciders=(decider,))
            yield single
            if is_caseless and not self.ignores_case:
                yield msgspec.structs.replace(single, ignores_case=True)

    def is_caseless(self, found: MatchedPath | None) -> bool:
        """Return whether a route's names ignore letter case, in any API."""
        if found is None:
            return False
        if found.mount_path == "identity/":
            return self.vault_mode and tuple(found.path[:2]) in _IDENTITY_NAMES
        return found.spec.caseless or found.mount_path in _HEADER_MOUNTS

    async def decide(self, access: AccessRequest) -> Decision:
        """Apply the rules on one path, without its effects. A restriction is preferred to a missing grant."""
        found = self.match(access.path, access.operation)
        decisions = [await one.decide_route(found, access) for one in self.split(is_caseless=self.is_caseless(found))]
        return min(decisions, key=lambda decision: (decision.allowed, decision.reason in NOT_GRANTED))

    def decide_route(self, found: MatchedPath | None, access: AccessRequest) -> Awaitable[Decision]:
        """Like `decide`, for a result of `split` and a path whose route is known."""
        (decider,) = self.deciders
        kv_depth = caseless_depth = 0
        if found is not None:
            depth = self.prefix.count("/") + found.mount_path.count("/")
            if is_versioned_kv(found.mount) and found.path and found.path[0] in SECRET_ROUTES:
                kv_depth = depth
            elif self.ignores_case and self.is_caseless(found):
                caseless_depth = depth
        path = self.prefix + access.path
        return decider(msgspec.structs.replace(access, path=path, kv_depth=kv_depth, caseless_depth=caseless_depth))

    async def evaluate(
        self, found: MatchedPath | None, access: AccessRequest, sent_as: Operation | None = None
    ) -> Outcome:
        """Evaluate a request that needs a token, up to its first denial.

        found: its route, if it has one. sent_as: the operation that selects its handler, if not the effective one.
        """
        first, *others = self.split(is_caseless=self.is_caseless(found))
        outcome = await first._evaluate(found, access, sent_as)  # noqa: SLF001
        for other in others:
            if not outcome.is_denied:
                outcome.restrict(await other._evaluate(found, access, sent_as))  # noqa: SLF001
        return outcome

    async def _evaluate(self, found: MatchedPath | None, access: AccessRequest, sent_as: Operation | None) -> Outcome:
        spec = operation_spec(found, sent_as or access.operation)
        query = self._own_query(found, spec, access)
        own = await self.decide_route(found, query)
        if spec is not None and spec.delegates and own.reason in NOT_GRANTED:
            return Outcome(decision=Decision(Reason.ALLOWED, detail=_NEEDS_NO_GRANT), path=access.path)
        outcome = Outcome(decision=own, path=query.path, has_sudo=own.grants_sudo)
        outcome.add(own, query.path)
        if found is None or spec is None or outcome.is_denied:
            return outcome
        if spec.action is not None and outcome.list_filters:
            outcome.add(_deny_unfiltered(own), query.path)
            return outcome
        if access.operation is Operation.READ and is_listed_by_read(found.spec):
            listing = AccessRequest(policy_path(query.path, Operation.LIST), Operation.LIST)
            outcome.add_filters(await self.decide_route(found, listing), listing.path)
        if spec.action is not None and spec.action.alias_of:
            await self._check_alias(outcome, msgspec.structs.replace(access, path=spec.action.alias_of))
        if found.spec.caseless:
            await self._check_lowercase(outcome, found, query)
        if not outcome.is_denied:
            await self._check_effects(outcome, found, spec, access)
        if outcome.extension is not None:
            outcome.has_sudo = all(decision.grants_sudo for decision in outcome.decisions)
        return outcome

    async def explain(self, access: AccessRequest) -> Outcome:
        """Route and evaluate a request that is not being served."""
        access = msgspec.structs.replace(access, path=policy_path(access.path, access.operation))
        found = self.match(access.path, access.operation)
        spec = operation_spec(found, access.operation)
        if _ignores_policies(found, spec):
            return Outcome(decision=Decision(Reason.ALLOWED, detail=_POLICIES_IGNORED), path=access.path)
        outcome = await self.evaluate(found, access)
        if spec is not None and outcome.decisions and outcome.decision.allowed:
            outcome.not_evaluated = tuple(
                f"{declared.effect.name} ({declared.effect.route})"
                for declared in applicable_effects(spec, access.operation, outcome.extension)
                if declared.via.in_handler
            )
        if outcome.not_evaluated:
            outcome.decision = dataclasses.replace(outcome.decision, detail=_HANDLER_DECIDES)
        return outcome

    async def list_capabilities(self, path: str) -> tuple[frozenset[Capability], frozenset[Capability]]:
        """Return the capabilities that a path's most specific rule grants, and those that no request can use."""
        access = AccessRequest(path, Operation.LIST)  # as in Vault, a rule on `a` also covers `a/`
        found = self.match(path, Operation.LIST)
        decisions = [await one.decide_route(found, access) for one in self.split(is_caseless=self.is_caseless(found))]
        listed = _granted(decisions[0].overruled or decisions[0])
        usable = listed.intersection(*map(_granted, decisions))
        return listed, (listed - usable) | await self._find_withheld(path, usable)

    async def _find_withheld(self, path: str, listed: frozenset[Capability]) -> set[Capability]:
        withheld = set()
        for operation in Operation:
            if (capability := Capability(operation.value)) not in listed:
                continue
            access = AccessRequest(policy_path(path, operation), operation)
            found = self.match(path.removesuffix("/"), operation)
            spec = operation_spec(found, operation)
            if spec is None or _ignores_policies(found, spec):
                continue
            granted = AccessRequest(self.prefix + access.path, operation)
            deciders = tuple(partial(_decide_by_capabilities, decider, granted) for decider in self.deciders)
            lenient = msgspec.structs.replace(self, deciders=deciders)
            if (await lenient.evaluate(found, access)).is_denied:
                withheld.add(capability)
        return withheld

    async def decide_effect(
        self, found: MatchedPath | Route, access: AccessRequest, effect: EffectRequest, own: Decision
    ) -> Decision | None:
        """Return the decision on an effect's canonical route, or None if its rule does not apply to the request.

        For a result of `split`. found, access, own: the request's own route, query and decision.
        """
        path = _canonical_path(found, effect)
        canonical = self.match(path, effect.operation)
        is_restated = effect.parameters or effect.implied or effect.by_wildcard
        spec = operation_spec(canonical, effect.operation) if is_restated else None
        path_spec = found.path_spec if isinstance(found, Route) else found.spec
        query = msgspec.structs.replace(
            access,
            path=path,
            operation=effect.operation,
            sudo=(path_spec if canonical is None else canonical.spec).sudo,
            fields={} if spec is None else spec.fields,
            is_approved=access.is_approved and effect.operation is access.operation,
        )
        return await decide_effect(partial(self.decide_route, canonical), query, effect, own, access.operation)

    def _own_query(self, found: MatchedPath | None, spec: OperationSpec | None, access: AccessRequest) -> AccessRequest:
        if found is None:
            return access
        sudo = needs_sudo(found.endpoint, declared=access.sudo or found.spec.sudo, vault_mode=self.vault_mode)
        query = msgspec.structs.replace(access, sudo=sudo, fields={} if spec is None else spec.fields)
        if spec is None or spec.action is None or spec.action.allowed_as is None:
            return query
        operation, path = spec.action.allowed_as
        return msgspec.structs.replace(query, operation=operation, path=policy_path(path, operation))

    async def _check_alias(self, outcome: Outcome, canonical: AccessRequest) -> None:
        if (decision := await self.decide_route(None, canonical)).reason is Reason.DENIED:
            detail = "a policy denies this operation under its canonical path"
            outcome.add(dataclasses.replace(decision, detail=detail), canonical.path)
            outcome.is_denied_elsewhere = True

    async def _check_lowercase(self, outcome: Outcome, found: MatchedPath, query: AccessRequest) -> None:
        """Keep another spelling of a case-insensitive name from avoiding a rule on its lowercase path."""
        start = len(found.mount_path)
        path = query.path[:start] + query.path[start:].lower()
        if path == query.path or self.ignores_case:
            return
        decision = await self.decide_route(found, msgspec.structs.replace(query, path=path))
        if not self.vault_mode:  # the lowercase path needs a grant too
            outcome.add(decision, path)
        elif restricts_other_spelling(by_precedence := decision.overruled or decision, outcome.decisions[0]):
            outcome.add(by_precedence, path)

    async def _check_effects(
        self, outcome: Outcome, found: MatchedPath, spec: OperationSpec, access: AccessRequest
    ) -> None:
        own = outcome.decisions[0]
        outcome.extension = matched_by_wildcard(found, own, self.prefix)
        for effect in declared_effects(found, spec, access.operation, access.data, outcome.extension):
            outcome.effects.append(effect)
            if (decision := await self.decide_effect(found, access, effect, own)) is None:
                continue
            if effect.by_wildcard and effect.operation is Operation.LIST and access.operation is not Operation.LIST:
                decision = _deny_unfiltered(decision)
            if not decision.allowed:
                decision = dataclasses.replace(decision, detail=describe_denial(effect, decision.detail))
            is_resolvable = effect.operation is access.operation  # approvals are configured per operation
            outcome.add(decision, _canonical_path(found, effect), is_resolvable=is_resolvable)
            if outcome.is_denied:
                outcome.is_denied_elsewhere = True
                return


async def _decide_by_capabilities(decider: Decider, granted: AccessRequest, access: AccessRequest) -> Decision:
    """Decide as if the most specific rule allowed `granted`, and the request met all constraints and conditions."""
    decision = await decider(access)
    is_granted = access.path == granted.path and access.operation is granted.operation
    if decision.reason in NOT_GRANTING and (decision.overruled is not None or not is_granted):
        return decision
    return dataclasses.replace(decision, reason=Reason.ALLOWED)


def _granted(decision: Decision) -> frozenset[Capability]:
    is_denied = decision.reason is Reason.DENIED
    return frozenset() if decision.deciding is None or is_denied else decision.deciding.capabilities


def policy_path(path: str, operation: Operation) -> str:
    """Return the path that rules are matched with. As in Vault, that of a list ends in "/"."""
    return path.removesuffix("/") + "/" if operation is Operation.LIST else path


def _deny_unfiltered(decision: Decision) -> Decision:
    """Return a decision on a list, for a request that would reveal all of its entries."""
    if decision.deciding is None or not decision.deciding.list_filters:
        return decision
    return dataclasses.replace(decision, reason=Reason.DENIED, detail=_CANNOT_FILTER)


def is_listed_by_read(path: PathSpec) -> bool:
    """Return whether a route serves a read with the handler of its list. A binary plugin has one for everything."""
    listing = path.operations.get(Operation.LIST)
    if listing is None or (read := path.operations.get(Operation.READ)) is None:
        return False
    return not read.free_form and inspect.unwrap(listing.handler) == read.handler


def _canonical_path(found: MatchedPath | Route, effect: EffectRequest) -> str:
    return policy_path(effect.full_path(found.mount_path), effect.operation)


def _ignores_policies(found: MatchedPath | None, spec: OperationSpec | None) -> bool:
    if found is None or spec is None:
        return False
    if spec.action is not None:
        return spec.action.guard is not Guard.TOKEN
    return found.spec.unauthenticated or found.spec.every_token


def access_in_vault_mode(found: MatchedPath | None, access: AccessRequest) -> AccessRequest:
    """Return a policy query with the capabilities that its route needs in Vault mode. An update remains one."""
    if found is None or (rights := vault_rights(found.endpoint)) is None:
        return access
    is_update = access.operation is Operation.CREATE and rights.create is False
    return msgspec.structs.replace(
        access,
        operation=Operation.UPDATE if is_update else access.operation,
        sudo=needs_sudo(found.endpoint, declared=access.sudo, vault_mode=True),
    )


def operation_spec(found: MatchedPath | None, operation: Operation) -> OperationSpec | None:
    """Return the declaration that serves an operation on a route, if any."""
    if found is None:
        return None
    operations = found.spec.operations
    return operations.get(operation) or operations.get(_OTHER_WRITE.get(operation, operation))
