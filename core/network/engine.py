"""`sys/network-rules`: the rules of a namespace, what they refused, and the way in when everybody is cut off."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.network.guard import BREAK_GLASS, MOUNT, NETWORK_NAME, RULES_NAME, NetworkGuard, rules_path
from holdfast.core.network.rules import (
    NETWORKS_MAX,
    RULES_MAX,
    BreakGlass,
    Compiled,
    NetworkRule,
    NetworkRules,
    address_of,
)
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Boolean, Duration, Field, Text
from holdfast.core.plugin.forms import Networks, PathPattern
from holdfast.core.plugin.times import rfc3339
from holdfast.core.tokens import ROOT_POLICY, named, tokens_prefix
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

CEREMONY_AGE_MAX = timedelta(minutes=15)
"""How old a root token may be to break the glass: made by the share holders for this."""

OPEN_S_DEFAULT = 3600
OPEN_S_MAX = 24 * 3600

_CEREMONY_PATH = "auth/token/root"

_FORCE = Boolean("Set it although it would lock out who sets it.", default=False)

_RULE: Mapping[str, Field] = {
    "path": PathPattern('What it is of: "" for everything, a mount, a namespace or a path, also with "*" at its end.'),
    "cidrs": Networks('The networks that may use it; "0.0.0.0/0,::/0" for all.', required=True, count_max=NETWORKS_MAX),
    "mode": Text(
        '"staged" (the default) to have only reported what it would refuse, "enforced" to have it refuse.',
        default="staged",
        choices=("staged", "enforced"),
    ),
    "description": Text("For people."),
    "force": _FORCE,
}

_OPEN: Mapping[str, Field] = {
    "duration": Duration("How long access is open.", default=OPEN_S_DEFAULT, maximum=OPEN_S_MAX),
    "reason": Text("Why; it stands in the audit log in the clear.", required=True),
}

_NAME = {"name": "The rule's name."}


def network_mounts(guard: NetworkGuard, node_id: str) -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`, in every namespace."""
    return [SystemMount(MOUNT, NetworkEngine(guard, node_id), lambda scope: scope.shared(NETWORK_NAME))]


class NetworkEngine:
    """See the module. node_id: whose report is shown."""

    type = "network-rules"
    help = "From which networks each path may be used."

    def __init__(self, guard: NetworkGuard, node_id: str) -> None:
        self._guard = guard
        self._node_id = node_id

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            PathSpec("", {Operation.READ: OperationSpec(_all, "List the rules.")}, "The network rules.", sudo=True),
            PathSpec(
                "report",
                {Operation.READ: OperationSpec(self._report, "What the rules refused, or would have.")},
                "What the node that is asked has refused, or would have, since it was unsealed.",
                sudo=True,
            ),
            PathSpec(
                BREAK_GLASS,
                {
                    Operation.UPDATE: OperationSpec(_open, "Let every address in for a while.", _OPEN),
                    Operation.DELETE: OperationSpec(_close, "Have the rules hold again."),
                },
                "Opens access, with a root token that share holders made in the last 15 minutes.",
                sudo=True,
                tree=True,
            ),
            PathSpec(
                "rule/{name}",
                {
                    Operation.READ: OperationSpec(_read, "Read a rule."),
                    Operation.UPDATE: OperationSpec(_write, "Make or change a rule.", _RULE),
                    Operation.DELETE: OperationSpec(_delete, "Remove a rule.", {"force": _FORCE}),
                },
                "A network rule.",
                captures=_NAME,
                sudo=True,
            ),
            PathSpec(
                "rule/{name}/promote",
                {Operation.UPDATE: OperationSpec(_promote, "Enforce what is staged.", {"force": _FORCE})},
                "Enforces the list of a rule that is staged.",
                captures=_NAME,
                sudo=True,
            ),
        )

    async def _report(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        return Response(data={"node_id": self._node_id, "rules": self._guard.report.shown(ctx.scope.id)})


async def _all(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _stored(view)
    opened = stored.break_glass
    if opened is not None and opened.until <= ctx.now.timestamp():
        opened = None
    return Response(
        data={
            "rules": {name: _shown(rule) for name, rule in sorted(stored.rules.items())},
            "break_glass": None if opened is None else {"until": _time(opened.until), "reason": opened.reason},
        }
    )


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    return Response(data={"name": ctx.fields["name"], **_shown(_named(await _stored(view), ctx))})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    stored, name = await _stored(view), ctx.fields["name"]
    before = stored.rules.get(name)
    if before is None and len(stored.rules) >= RULES_MAX:
        raise FailedPrecondition(f"{RULES_MAX} network rules are set, the most allowed: remove one first")
    if len(name.encode()) > 128 or not name.isprintable():
        raise InvalidArgument("a rule's name is at most 128 bytes of printable characters", field="name")
    path = ctx.data["path"]
    if any(rule.path.removesuffix("/") == path.removesuffix("/") for n, rule in stored.rules.items() if n != name):
        raise AlreadyExists("another network rule is of this path: change that one, or remove it")
    texts = ctx.data["cidrs"]
    if before is not None and before.allowed is not None and before.path.removesuffix("/") != path.removesuffix("/"):
        raise FailedPrecondition("the rule is in force for another path: remove it, or make one of another name")
    if ctx.data["mode"] == "enforced":
        rule = NetworkRule(path=path, allowed=texts, description=ctx.data["description"])
    else:
        in_force = None if before is None else before.allowed
        rule = NetworkRule(path=path, allowed=in_force, staged=texts, description=ctx.data["description"])
    return _put(ctx, view, stored, {**stored.rules, name: rule})


async def _promote(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _stored(view)
    rule = _named(stored, ctx)
    if rule.staged is None:
        raise FailedPrecondition("nothing is staged in this rule: write it with mode=staged first")
    promoted = msgspec.structs.replace(rule, allowed=rule.staged, staged=None)
    return _put(ctx, view, stored, {**stored.rules, ctx.fields["name"]: promoted})


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    stored = await _stored(view)
    return _put(ctx, view, stored, {n: rule for n, rule in stored.rules.items() if n != ctx.fields["name"]})


def _put(ctx: HandlerContext, view: StorageView, stored: NetworkRules, rules: dict[str, NetworkRule]) -> Response:
    """Store the rules, unless they would lock out who sets them. To remove a rule can do that too: a wider one decides
    then."""
    changed = msgspec.structs.replace(stored, rules=rules)
    address = address_of(ctx.remote_address)
    if not ctx.data["force"]:
        compiled = Compiled(changed)
        for path in (f"{MOUNT}rule/{ctx.fields['name']}", MOUNT.removesuffix("/")):
            if compiled.refusing(path, address) is not None:
                raise FailedPrecondition(
                    "with this, the network rules would no longer let your own address change them: allow it too, or"
                    " send force=true if you have another way in"
                )
    view.put(RULES_NAME, changed.encode())
    return Response()


async def _open(ctx: HandlerContext, tree: StorageView) -> Response:
    _in_root(ctx)
    assert isinstance(tree, Transaction)
    known = await named(tree.view(tokens_prefix(ROOT)), ctx.caller.accessor, now=ctx.now)
    entry = None if known is None else known.entry
    if (
        entry is None
        or entry.path != _CEREMONY_PATH
        or ROOT_POLICY not in entry.policies
        or abs(ctx.now - entry.created) > CEREMONY_AGE_MAX  # another leader, whose clock is behind, may have made it
    ):
        raise PermissionDenied(
            "permission denied: this takes a root token that share holders made in the last 15 minutes:"
            " `holdfast operator generate-root`"
        )
    if ctx.data["duration"] < 1:
        raise InvalidArgument("duration must be 1 second or more", field="duration")
    now_s = int(ctx.now.timestamp())
    opened = BreakGlass(opened=now_s, until=now_s + ctx.data["duration"], reason=ctx.data["reason"])
    stored = NetworkRules.decode(await tree.get(rules_path(ROOT)))
    tree.put(rules_path(ROOT), msgspec.structs.replace(stored, break_glass=opened).encode())
    return Response(data={"until": _time(opened.until), "reason": opened.reason})


async def _close(ctx: HandlerContext, tree: StorageView) -> Response:
    _in_root(ctx)
    stored = NetworkRules.decode(await tree.get(rules_path(ROOT)))
    tree.put(rules_path(ROOT), msgspec.structs.replace(stored, break_glass=None).encode())
    return Response()


def _in_root(ctx: HandlerContext) -> None:
    if not ctx.scope.is_root:
        raise Unimplemented("access is opened in the root namespace, for all of them")


async def _stored(view: StorageView) -> NetworkRules:
    return NetworkRules.decode(await view.get(RULES_NAME))


def _named(stored: NetworkRules, ctx: HandlerContext) -> NetworkRule:
    rule = stored.rules.get(ctx.fields["name"])
    if rule is None:
        raise NotFound("there is no network rule of this name: see sys/network-rules")
    return rule


def _shown(rule: NetworkRule) -> dict[str, Any]:
    return {
        "path": rule.path,
        "enforced_cidrs": None if rule.allowed is None else list(rule.allowed),
        "staged_cidrs": None if rule.staged is None else list(rule.staged),
        "description": rule.description,
    }


def _time(unix_s: int) -> str:
    return rfc3339(datetime.fromtimestamp(unix_s, UTC))
