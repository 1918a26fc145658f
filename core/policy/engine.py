"""`sys/policies/acl`: the policies; `sys/capabilities-*` and `sys/why-denied`: what they mean for a token."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.common.hcl import TEXT_BYTES_MAX, plain
from holdfast.core import tokens
from holdfast.core.identity import identity_prefix, policies_of
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    Handler,
    HandlerContext,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.names import all_names
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, Granted
from holdfast.core.policy.conditions import zone_of
from holdfast.core.policy.names import DEFAULT_POLICY, WRAPPING_POLICY, policy_prefix
from holdfast.core.policy.store import (
    StoredPolicies,
    encode_policy,
    policy_name,
    policy_text,
)
from holdfast.core.policy.templates import EntityPolicies
from holdfast.core.tokens import ROOT_POLICY, Known, tokens_prefix
from holdfast.core.tokens.batch import BATCH_CHARS_MAX, BATCH_PREFIX, BatchTokens
from holdfast.proto.errors import InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

PATHS_MAX = 256
"""How many paths one request may ask the capabilities of."""


_TOKEN: dict[str, Field] = {"token": Text("The token.", bytes_max=BATCH_CHARS_MAX, required=True, secret=True)}

_TEXT: dict[str, Field] = {
    "policy": Text("Its text, HCL or JSON, or that in base64.", bytes_max=2 * TEXT_BYTES_MAX),
    "rules": Text("The same, by its older name.", bytes_max=2 * TEXT_BYTES_MAX, deprecated="policy"),
}

_BUILT_IN = (DEFAULT_POLICY, ROOT_POLICY, WRAPPING_POLICY)


def policy_mounts(policies: StoredPolicies, batch: BatchTokens) -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`."""
    asking = _Asking(policies, batch)
    return [
        SystemMount("sys/policies/acl/", _Policies(policies), policy_prefix),
        SystemMount("sys/policy/", _Policies(policies), policy_prefix),  # Vault's older name
        *map(_asked, asking.paths()),
    ]


def _asked(spec: PathSpec) -> SystemMount:
    """A mount that is one path. `spec.pattern` is its name below `sys/`."""
    help_ = spec.help or next(iter(spec.operations.values())).help
    path = PathSpec("", spec.operations, help_, sudo=spec.sudo, tree=True)  # policies and tokens
    return SystemMount(f"sys/{spec.pattern}/", Paths(spec.pattern, help_, (path,)), policy_prefix)


class _Policies:
    """Reading and writing policies."""

    type = "policy"
    help = "The policies: what tokens may do."

    def __init__(self, policies: StoredPolicies) -> None:
        self._policies = policies

    def paths(self) -> Sequence[PathSpec]:
        listing = OperationSpec(_list, "List the policies.")
        writing = OperationSpec(self._write, "Write a policy.", _TEXT)
        return (
            PathSpec("", {Operation.READ: listing, Operation.LIST: listing}, "The names of the policies."),
            PathSpec(
                "{name}",
                {
                    Operation.READ: OperationSpec(_read, "Read a policy."),
                    Operation.UPDATE: writing,
                    Operation.DELETE: OperationSpec(_delete, "Delete a policy."),
                },
                "A policy.",
                captures={"name": "Its name; upper case counts as lower case."},
                caseless=True,
                exists=_exists,
            ),
        )

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = policy_name(ctx.fields["name"].lower())
        if name in (ROOT_POLICY, WRAPPING_POLICY):
            raise InvalidArgument(f"the policy {name} cannot be changed", field="name")
        text = plain(ctx.data["policy"] or ctx.data["rules"])
        if not text.strip():
            raise InvalidArgument("give the text of the policy", field="policy")
        rules = await self._policies.parse(text)
        windows = [window for rule in rules if rule.conditions is not None for window in rule.conditions.windows]
        if any(zone_of(window.zone) is None for window in windows):
            raise InvalidArgument("allowed_times names a time zone that there is not", field="policy")
        view.put(name, encode_policy(text))
        return Response(warnings=() if rules else ("the policy has no rule, so it allows nothing",))


async def _list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    stored = await all_names(view, "")
    names = sorted({*stored, DEFAULT_POLICY, ROOT_POLICY})
    return Response(data={"keys": names, "policies": names})


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    name = policy_name(ctx.fields["name"].lower())
    return name in _BUILT_IN or await view.get(name) is not None


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    name = policy_name(ctx.fields["name"].lower())
    text = "" if name == ROOT_POLICY else policy_text(name, await view.get(name))
    if text is None:
        raise NotFound("there is no policy of this name: see sys/policies/acl")
    return Response(data={"name": name, "policy": text, "rules": text})


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    name = policy_name(ctx.fields["name"].lower())
    if name in _BUILT_IN:
        raise InvalidArgument(f"the policy {name} cannot be deleted", field="name")
    if await view.get(name) is not None:
        view.delete(name)
    return Response()


@dataclass(frozen=True)
class _Who:
    """Whose policies are asked about. token_policies: those of the token itself."""

    scope: Scope
    token_policies: tuple[str, ...]
    identity: EntityPolicies | None

    @property
    def policies(self) -> tuple[str, ...]:
        return tuple(sorted({*self.token_policies, *(() if self.identity is None else self.identity.policies)}))


class _Asking:
    """What policies mean, for paths relative to the request's namespace. The view is the whole tree."""

    def __init__(self, policies: StoredPolicies, batch: BatchTokens) -> None:
        self._policies = policies
        self._batch = batch

    def paths(self) -> Sequence[PathSpec]:
        accessor = "Names the token that is asked about."
        asking: dict[str, Field] = {
            "paths": Texts("The paths, a list or separated by commas.", count_max=PATHS_MAX),
            "path": Texts("The same, by its older name.", count_max=PATHS_MAX),
            "sources": Boolean("Whether to show what gives each policy.", default=False),
        }
        asked_for = {
            "path": Text("The path that was refused.", required=True),
            "operation": Text("What was to be done.", default="read", choices=tuple(Operation)),
            "accessor": Text(accessor),
            "policies": Texts("Names of policies to ask about instead of a token's.", count_max=PATHS_MAX),
            "parameters": Object("The request's parameters."),
            "wrap_ttl": Duration("The wrapping TTL that was asked for."),
            "remote_address": Text("From where it was asked, for rules about networks."),
        }
        of_own = {**asking, "token": Text("Not looked at: clients send the one that asks.", secret=True)}
        of_accessor = {**asking, "accessor": Text(accessor, required=True)}
        return (
            _question("capabilities-self", self._own, "What the token may do.", of_own),
            _question("capabilities", self._of_token, "What a token may do.", {**asking, **_TOKEN}),
            _question("capabilities-accessor", self._of_accessor, "What a token may do.", of_accessor),
            _question(
                "why-denied",
                self._why,
                "Which rules decide on a request, and what is missing.",
                asked_for,
                sudo=True,
            ),
        )

    async def _own(self, ctx: HandlerContext, view: StorageView) -> Response:
        caller = ctx.caller
        return await self._capabilities(
            ctx, view, await _who(view, caller.scope, caller.token_policies, caller.entity_id)
        )

    async def _of_token(self, ctx: HandlerContext, view: StorageView) -> Response:
        token, kept = ctx.data["token"], _tree(view).view(tokens_prefix(ctx.scope))
        if token.startswith(BATCH_PREFIX):
            found = await self._batch.known(kept, token, now=ctx.now, mounted=ctx.auth_mounts, scope=ctx.scope)
        else:
            found = await tokens.by_token(kept, token, now=ctx.now, mounted=ctx.auth_mounts)
        return await self._capabilities(ctx, view, await _holder(ctx, view, found))

    async def _of_accessor(self, ctx: HandlerContext, view: StorageView) -> Response:
        return await self._capabilities(ctx, view, await _named(ctx, view))

    async def _capabilities(self, ctx: HandlerContext, view: StorageView, who: _Who) -> Response:
        paths = ctx.data["paths"] or ctx.data["path"]
        if not paths:
            raise InvalidArgument("give the paths to ask about", field="paths")
        if ROOT_POLICY in who.policies:
            found = {path: [ROOT_POLICY] for path in paths}
        else:
            acl = await self._acl(view, who)
            below = ctx.scope.path.removeprefix(who.scope.path)

            def capabilities() -> dict[str, list[str]]:
                return {path: sorted(acl.capabilities(below + path.removeprefix("/"))) for path in paths}

            found = await self._policies.ask(acl, capabilities, times=len(paths))
        answer: dict[str, Any] = {**found}
        if len(paths) == 1:
            answer["capabilities"] = found[paths[0]]  # as Vault answers for one path
        if ctx.data["sources"]:
            answer["policy_sources"] = _sources(who)
        return Response(data=answer)

    async def _why(self, ctx: HandlerContext, view: StorageView) -> Response:
        operation = Operation(ctx.data["operation"] or "read")
        path = ctx.data["path"].removeprefix("/")
        split(path, operation)
        names = ctx.data["policies"]
        who = None if names else await _named(ctx, view)
        head: dict[str, Any] = {"path": path, "operation": operation.value}
        head["policies"] = list(who.policies) if who is not None else list(names)
        if who is not None:
            head["policy_sources"] = _sources(who)
        if ROOT_POLICY in head["policies"]:
            return Response(data=head | {"allowed": True, "reason": "root", "detail": "the policy root allows it"})
        asked = AccessRequest(
            path.removesuffix("/") + "/" if operation is Operation.LIST else path,  # as a request's is
            operation,
            ctx.data["parameters"] or {},
            wrap_s=ctx.data["wrap_ttl"],
            address=f"{ctx.data['remote_address']}:0",
            now=ctx.now,
        )
        stored = _tree(view).view(policy_prefix(ctx.scope if who is None else who.scope))
        head["missing_policies"] = [
            name for name in head["policies"] if policy_text(name, await stored.get(name)) is None
        ]
        if who is None:
            acl = await self._policies.acl(_tree(view), ctx.scope, names)
        else:
            acl = await self._acl(view, who)
        return Response(data=head | _explained(await self._policies.ask(acl, acl.decide, asked), acl))

    async def _acl(self, view: StorageView, who: _Who) -> Acl:
        subject = None if who.identity is None else who.identity.subject
        return await self._policies.acl(_tree(view), who.scope, who.policies, subject)


def _question(
    pattern: str, handler: Handler, help_: str, takes: Mapping[str, Field], *, sudo: bool = False
) -> PathSpec:
    """Changes nothing, so that nobody has to wait for a turn."""
    return PathSpec(pattern, {Operation.UPDATE: OperationSpec(handler, help_, takes, in_turn=False)}, sudo=sudo)


def _sources(who: _Who) -> dict[str, list[str]]:
    """What gives each policy: "token", "entity", or "group " and a group's name."""
    given = {} if who.identity is None else who.identity.sources
    return {
        policy: [*(["token"] if policy in who.token_policies else []), *given.get(policy, ())]
        for policy in who.policies
    }


def _explained(decision: Decision, acl: Acl) -> dict[str, Any]:
    return {
        "allowed": decision.allowed,
        "reason": decision.reason.value,
        "detail": decision.detail or "the deciding rule allows it",
        "missing_capability": decision.missing.value if decision.missing else None,
        "deciding_rule": None if decision.deciding is None else _rule(decision.deciding),
        "other_rules": [_rule(granted) for granted in decision.considered[1:]],
        "rules_not_filled": [
            {"path": source.rule.pattern, "policy": source.policy, "line": source.rule.line} for source in acl.unfilled
        ],
    }


def _rule(granted: Granted) -> dict[str, Any]:
    return {
        "path": granted.pattern,
        "capabilities": sorted(granted.capabilities),
        "from": [{"policy": source.policy, "line": source.rule.line} for source in granted.sources],
    }


async def _named(ctx: HandlerContext, view: StorageView) -> _Who:
    accessor = ctx.data["accessor"]
    if not accessor:
        raise InvalidArgument("give the accessor of a token", field="accessor")
    store = _tree(view).view(tokens_prefix(ctx.scope))
    return await _holder(ctx, view, await tokens.named(store, accessor, now=ctx.now, mounted=ctx.auth_mounts))


async def _holder(ctx: HandlerContext, view: StorageView, found: Known | None) -> _Who:
    if found is None:
        raise NotFound("there is no such token, or it has ended")
    return await _who(view, ctx.scope, found.entry.policies, found.entry.entity_id)


async def _who(view: StorageView, scope: Scope, policies: tuple[str, ...], entity_id: str) -> _Who:
    """Raises PermissionDenied when the entity is disabled or gone."""
    identity = await policies_of(_tree(view).view(identity_prefix(scope)), entity_id) if entity_id else None
    return _Who(scope, policies, identity)


def _tree(view: StorageView) -> Transaction:
    """The whole tree: what a mount without a place of its own is given."""
    assert isinstance(view, Transaction)
    return view
