"""`sys/network-rules`: a namespace's rules, the report of denials, and break-glass access."""

from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.network.guard import BREAK_GLASS, MOUNT, NETWORK_NAME, RULES_NAME, NetworkGuard, rules_path
from holdfast.core.network.matching import LITERAL_PLUS, NO_ROUTE, WHITE_SPACE, FindProblem
from holdfast.core.network.rules import (
    NETWORKS_MAX,
    BreakGlass,
    Compiled,
    NetworkRule,
    NetworkRules,
    address_of,
    check_fits,
)
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import Check, Effect, Via, with_effects
from holdfast.core.plugin.fields import Boolean, Duration, Field, Text
from holdfast.core.plugin.forms import Networks, PathPattern
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.tokens import ROOT_POLICY, by_accessor, tokens_prefix
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

CEREMONY_AGE_MAX = timedelta(minutes=15)
"""The maximum age of a root token for break-glass access, so that share holders must generate one for the purpose."""

OPEN_S_DEFAULT = 3600
OPEN_S_MAX = 24 * 3600

_CEREMONY_PATH = "auth/token/root"

_FORCE = Boolean("Apply the change even if it locks out the caller's own address.", default=False)

_REMEDIES = {
    NO_ROUTE: "see `holdfast path-help` for the mount's paths",
    LITERAL_PLUS: 'write one rule for each path, or end the path with "*"',
    WHITE_SPACE: "remove it",
}
"""For each mistake that a write rejects."""

_RULE: Mapping[str, Field] = {
    "path": PathPattern(
        'Mount, namespace or path that the rule applies to, optionally ending in "*". Empty for everything.'
    ),
    "cidrs": Networks(
        'CIDR blocks that may access the path; "0.0.0.0/0,::/0" for all.', required=True, count_max=NETWORKS_MAX
    ),
    "mode": Text(
        '"staged" (the default) only reports the requests that the rule would deny; "enforced" denies them.',
        default="staged",
        choices=("staged", "enforced"),
    ),
    "description": Text("Human-readable description of the rule."),
    "force": _FORCE,
}

_OPEN: Mapping[str, Field] = {
    "duration": Duration("How long the network rules stay suspended.", default=OPEN_S_DEFAULT, maximum=OPEN_S_MAX),
    "reason": Text("Reason for break-glass access. It is recorded in the audit log in plaintext.", required=True),
}

_NAME = {"name": "Name of the network rule."}


def network_mounts(guard: NetworkGuard, node_id: str, find_problem: FindProblem) -> Sequence[SystemMount]:
    """Return the system mounts for `sys/network-rules`, which every namespace has."""
    return [SystemMount(MOUNT, NetworkEngine(guard, node_id, find_problem), lambda scope: scope.shared(NETWORK_NAME))]


class NetworkEngine:
    """Serves `sys/network-rules`. node_id: identifies this node in its report. find_problem: see
    `matching.find_problem`."""

    type = "network-rules"
    help = "Network rules, which restrict paths to allowed CIDR blocks."
    sole_routes = ("", "break-glass", "report", "rule/{name}")

    def __init__(self, guard: NetworkGuard, node_id: str, find_problem: FindProblem) -> None:
        self._find_problem = find_problem
        self._guard = guard
        self._node_id = node_id

    def paths(self) -> Sequence[PathSpec]:
        paths = (
            PathSpec(
                "",
                {Operation.READ: OperationSpec(_list, "List the network rules.")},
                "Rules that limit which client addresses may access a path.",
                sudo=True,
            ),
            PathSpec(
                "report",
                {
                    Operation.READ: OperationSpec(
                        self._report, "Read the report of requests that rules denied or, if staged, would have denied."
                    )
                },
                "This node's report of network rule denials since it was unsealed.",
                sudo=True,
            ),
            PathSpec(
                BREAK_GLASS,
                {
                    Operation.UPDATE: OperationSpec(_open, "Suspend all network rules for a limited time.", _OPEN),
                    Operation.DELETE: OperationSpec(_close, "End break-glass access and enforce the rules again."),
                },
                "Break-glass access. Requires a root token that share holders generated in the last 15 minutes.",
                sudo=True,
                tree=True,
            ),
            PathSpec(
                "rule/{name}",
                {
                    Operation.READ: OperationSpec(_read, "Read a network rule."),
                    Operation.UPDATE: OperationSpec(self._check_and_write, "Create or update a network rule.", _RULE),
                    Operation.DELETE: OperationSpec(_delete, "Delete a network rule.", {"force": _FORCE}),
                },
                "A network rule.",
                captures=_NAME,
                sudo=True,
            ),
            PathSpec(
                "rule/{name}/promote",
                {Operation.UPDATE: OperationSpec(_promote, "Enforce a rule's staged CIDR list.", {"force": _FORCE})},
                "Promotes a rule's staged CIDR list to enforced.",
                captures=_NAME,
                sudo=True,
            ),
        )
        return with_effects(
            paths,
            [
                Effect(
                    "network_rule.write", "update rule/{name}", [Via("update rule/{name}/promote", Check.NOT_EXCLUDED)]
                )
            ],
        )

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        """Report the rules whose path matches no request."""
        for name, rule in (await _load_rules(view)).rules.items():
            if problem := await self._find_problem(ctx.scope, rule.path):
                remedy = "delete the rule, and write it again with the path that it is meant to protect"
                yield Finding(f"rule/{name}", problem, remedy, invalid=problem in _REMEDIES)

    async def _check_and_write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write a rule unless its path can never match. A path may precede its mount, which only causes a warning."""
        problem = await self._find_problem(ctx.scope, ctx.data["path"])
        if problem in _REMEDIES:
            raise InvalidArgument(f"{problem}: {_REMEDIES[problem]}", field="path")
        await _write(ctx, view)
        return Response(warnings=(f"{problem} until one is created there",) if problem else ())

    async def _report(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        return Response(data={"node_id": self._node_id, "rules": self._guard.report.report(ctx.scope.id)})


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _load_rules(view)
    break_glass = stored.break_glass
    if break_glass is not None and break_glass.until <= ctx.now.timestamp():
        break_glass = None
    return Response(
        data={
            "rules": {name: _to_response(rule) for name, rule in sorted(stored.rules.items())},
            "break_glass": None
            if break_glass is None
            else {"until": _time(break_glass.until), "reason": break_glass.reason},
        }
    )


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(data={"name": ctx.fields["name"], **_to_response(_get_rule(await _load_rules(view), ctx))})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    stored, name = await _load_rules(view), ctx.fields["name"]
    before = stored.rules.get(name)
    if len(name.encode()) > 128 or not name.isprintable():
        raise InvalidArgument("a rule name must be at most 128 bytes of printable characters", field="name")
    path = ctx.data["path"]
    check_fits(stored, name, path)
    cidrs = ctx.data["cidrs"]
    if before is not None and before.allowed is not None and before.path.removesuffix("/") != path.removesuffix("/"):
        raise FailedPrecondition("the rule is enforced for another path: delete it, or create a rule with another name")
    if ctx.data["mode"] == "enforced":
        rule = NetworkRule(path=path, allowed=cidrs, description=ctx.data["description"])
    else:
        in_force = None if before is None else before.allowed
        rule = NetworkRule(path=path, allowed=in_force, staged=cidrs, description=ctx.data["description"])
    rule = msgspec.structs.replace(rule, created=ctx.now if before is None else before.created)
    return _put(ctx, view, stored, {**stored.rules, name: rule})


async def _promote(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _load_rules(view)
    rule = _get_rule(stored, ctx)
    if rule.staged is None:
        raise FailedPrecondition("nothing is staged in this rule: write it with mode=staged first")
    promoted = msgspec.structs.replace(rule, allowed=rule.staged, staged=None)
    return _put(ctx, view, stored, {**stored.rules, ctx.fields["name"]: promoted})


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _load_rules(view)
    return _put(ctx, view, stored, {n: rule for n, rule in stored.rules.items() if n != ctx.fields["name"]})


def _put(ctx: HandlerContext, view: StorageView, stored: NetworkRules, rules: dict[str, NetworkRule]) -> Response:
    """Store the rules unless they would lock out the caller. Deleting a rule can do that too, if a broader one then
    applies.
    """
    changed = msgspec.structs.replace(stored, rules=rules)
    address = address_of(ctx.remote_address)
    if not ctx.data["force"]:
        compiled = Compiled(changed)
        for path in (f"{MOUNT}rule/{ctx.fields['name']}", MOUNT.removesuffix("/")):
            if compiled.find_enforced_denial(path, address) is not None:
                raise FailedPrecondition(
                    "this change would stop your own address from changing the network rules: allow your"
                    " address too, or send force=true if you have another way in"
                )
    view.put(RULES_NAME, changed.encode())
    return Response()


async def _open(ctx: HandlerContext, tree: StorageView) -> Response:
    _require_root(ctx)
    assert isinstance(tree, Transaction)
    token = await by_accessor(tree.view(tokens_prefix(ROOT)), ctx.caller.accessor, now=ctx.now)
    entry = None if token is None else token.entry
    if (
        entry is None
        or entry.path != _CEREMONY_PATH
        or ROOT_POLICY not in entry.policies
        or abs(ctx.now - entry.created) > CEREMONY_AGE_MAX  # a leader with a different clock may have created it
    ):
        raise PermissionDenied(
            "permission denied: break-glass access requires a root token that share holders generated in the"
            " last 15 minutes: run `holdfast operator generate-root`"
        )
    if ctx.data["duration"] < 1:
        raise InvalidArgument("duration must be at least 1 second", field="duration")
    now_s = int(ctx.now.timestamp())
    break_glass = BreakGlass(opened=now_s, until=now_s + ctx.data["duration"], reason=ctx.data["reason"])
    stored = NetworkRules.decode(await tree.get(rules_path(ROOT)))
    tree.put(rules_path(ROOT), msgspec.structs.replace(stored, break_glass=break_glass).encode())
    return Response(data={"until": _time(break_glass.until), "reason": break_glass.reason})


async def _close(ctx: HandlerContext, tree: StorageView) -> Response:
    _require_root(ctx)
    stored = NetworkRules.decode(await tree.get(rules_path(ROOT)))
    tree.put(rules_path(ROOT), msgspec.structs.replace(stored, break_glass=None).encode())
    return Response()


def _require_root(ctx: HandlerContext) -> None:
    if not ctx.scope.is_root:
        raise Unimplemented("break-glass access is available only in the root namespace, and applies to all namespaces")


async def _load_rules(view: StorageView) -> NetworkRules:
    return NetworkRules.decode(await view.get(RULES_NAME))


def _get_rule(stored: NetworkRules, ctx: HandlerContext) -> NetworkRule:
    rule = stored.rules.get(ctx.fields["name"])
    if rule is None:
        raise NotFound("no such network rule: see sys/network-rules")
    return rule


def _to_response(rule: NetworkRule) -> dict[str, Any]:
    return {
        "path": rule.path,
        "enforced_cidrs": None if rule.allowed is None else list(rule.allowed),
        "staged_cidrs": None if rule.staged is None else list(rule.staged),
        "description": rule.description,
    }


def _time(unix_s: int) -> str:
    return rfc3339(datetime.fromtimestamp(unix_s, UTC))
