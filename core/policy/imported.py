"""`sys/import/policy`: stores a policy from a Vault snapshot without ever granting more than Vault did.

Leaving out a rule that Holdfast cannot read would be unsafe, because the rule may deny access or shadow a broader rule.
Such a rule becomes a deny rule on the same pattern, which has the same priority. If even its pattern is unknown, the
whole policy becomes `BLOCKING_TEXT`.

That text overrides a token's other policies. Every other rule would be an exception to a plain `*` deny.
"""

import json
from collections.abc import Iterator, Sequence
from http import HTTPStatus

from holdfast.common.hcl import HclError, Item, parse
from holdfast.common.migration.notes import ENFORCED_RULE
from holdfast.common.policy_outline import ALLOW_SLASHES, path_blocks
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.policy.rules import Rule, read
from holdfast.core.policy.store import BLOCKING_TEXT, encode_policy, policy_name, store_allows_slashes
from holdfast.core.policy_names import POLICY_FOLDER, WRAPPING_POLICY
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import InvalidArgument

_VAULT_POLICY_BYTES_MAX = 1024 * 1024

_FIELDS = {
    "name": Text("Name of the policy.", required=True),
    "policy": Text("Policy document, as Vault stored it.", bytes_max=_VAULT_POLICY_BYTES_MAX),
    ALLOW_SLASHES: Boolean('Whether a value in an identity template may contain "/".', default=False),
    "block": Boolean("Unless the policy exists, store one that denies every request of its tokens.", default=False),
}


def policy_import_mounts() -> Sequence[SystemMount]:
    """Return the system mount for `sys/import/policy`, which every namespace has."""
    spec = OperationSpec(_import, "Import an ACL policy.", _FIELDS, imports=True, serialize=False)
    paths = Paths("import-policy", spec.help, (PathSpec("", {Operation.UPDATE: spec}),))
    return [SystemMount("sys/import/policy/", paths, Scope.shared)]


async def _import(ctx: HandlerContext, view: StorageView) -> Response:
    name = policy_name(ctx.data["name"])
    if name in (ROOT_POLICY, WRAPPING_POLICY):
        raise InvalidArgument(f"the policy {name} cannot be changed", field="name")
    path = f"{POLICY_FOLDER}/{name}"
    if ctx.data["block"]:
        if await view.get(path) is None:
            view.put(path, encode_policy(BLOCKING_TEXT))
        return Response()
    text, problem = await ctx.compute(make_safe, ctx.data["policy"])
    rules = await ctx.compute(read, text)
    view.put(path, encode_policy(text))
    await store_allows_slashes(view, name, text, is_allowed=ctx.data[ALLOW_SLASHES])
    if problem:  # a refusal is reported as an error, but its writes are committed
        return Response(refusal=problem, status=HTTPStatus.BAD_REQUEST.value)
    return Response(warnings=tuple(_new_restrictions(rules)))


def _new_restrictions(rules: Sequence[Rule]) -> Iterator[str]:
    """Describe the conditions that Vault's Community Edition stores and ignores."""
    conditional = [(rule.line, rule.conditions) for rule in rules if rule.conditions]
    lines_by_key = {
        "mfa_methods": [line for line, conditions in conditional if conditions.methods],
        "control_group": [line for line, conditions in conditional if conditions.factors],
    }
    for key, lines in lines_by_key.items():
        if lines:
            yield (
                f"{ENFORCED_RULE} {key}, which Vault's Community Edition ignores (lines:"
                f" {', '.join(map(str, lines))}): remove it, or prepare the clients of these rules"
            )


def make_safe(text: str) -> tuple[str, str]:
    """Return a valid policy that grants at most what `text` grants in Vault, and what was changed ("" for nothing)."""
    problem = _find_problem(text)
    if not problem:
        return text, ""
    try:
        rewritten = _deny_invalid_rules(text)
    except HclError, InvalidArgument:
        rewritten = None
    if rewritten is None or _find_problem(rewritten):
        return (
            BLOCKING_TEXT,
            f"{problem}. Tokens with this policy are denied every request until you rewrite the policy",
        )
    return rewritten, f"{problem}. The paths of such rules are denied until you rewrite the policy"


def _deny_invalid_rules(text: str) -> str | None:
    """Replace each invalid top-level block with deny rules. Return None if an invalid block is not a `path` block."""
    items = parse(text).items
    ends = [*(item.at for item in items[1:]), len(text)]
    blocks = []
    for item, end in zip(items, ends, strict=False):
        source = text[item.at : end].strip()
        if not _find_problem(source):
            blocks.append(source)
        elif item.key == "path":
            blocks.append(_deny(item))
        elif item.key != "name":
            return None
    return "\n\n".join(blocks) + "\n"


def _deny(item: Item) -> str:
    rules = (f'path {json.dumps(pattern)} {{ capabilities = ["deny"] }}' for pattern, _, _ in path_blocks(item))
    return "\n".join(("# Denied by the import, because Holdfast cannot enforce the original rule.", *rules))


def _find_problem(text: str) -> str:
    try:
        read(text)
    except InvalidArgument as error:
        return error.message
    return ""
