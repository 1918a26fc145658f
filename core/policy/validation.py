"""`sys/policy-validate`: reports a policy document's errors and warnings with their lines, without storing it."""

from collections.abc import Container, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any

from holdfast.common.hcl import TEXT_BYTES_MAX, plain
from holdfast.common.kv_paths import KvPath
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import Format
from holdfast.core.policy.kv_paths import locate_kv_path
from holdfast.core.policy.lint import (
    denied_empty_values,
    empty_restrictions,
    find_errors,
    overridden_subscriptions,
    short_kv_paths,
    unmatchable_rules,
    weak_restrictions,
)
from holdfast.core.policy.rules import Rule
from holdfast.core.policy.store import StoredPolicies
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

PROBLEMS_MAX = 50
"""The maximum number of errors, and of warnings, in a response."""

_HELP = "Check a policy document without storing it."

_FIELDS = {
    "policy": Text(
        "Policy document in HCL or JSON, optionally base64-encoded.",
        bytes_max=2 * TEXT_BYTES_MAX,
        value_format=Format.MULTILINE,
    )
}


def validation_mounts(policies: StoredPolicies) -> Sequence[SystemMount]:
    """Return the system mounts for `sys/policy-validate`."""
    operation = OperationSpec(partial(_validate, policies), _HELP, _FIELDS, reads=True, serialize=False)
    path = PathSpec("", {Operation.UPDATE: operation}, _HELP, tree=True)  # reads the mounts of child namespaces
    paths = Paths("policy-validate", _HELP, (path,), sole_routes=("",))
    return [SystemMount("sys/policy-validate/", paths, Scope.shared)]


async def _validate(policies: StoredPolicies, ctx: HandlerContext, view: StorageView) -> Response:
    text = plain(ctx.data["policy"])
    try:
        rules = await policies.parse(text)
    except InvalidArgument as error:
        line, column = (int(error.details.get(name, 0)) for name in ("line", "column"))
        problems = [_describe("error", line, error.message, column)]
    else:
        assert isinstance(view, Transaction)
        accessors = {mount.accessor for mount in (await mount_table(view, ctx.scope)).mounts.values()}
        kv_paths = {rule.pattern: await locate_kv_path(view, ctx.scope, rule.pattern) async for rule in paced(rules)}
        problems = await ctx.compute(partial(_check, text, rules, accessors, kv_paths))
    return Response(data={"valid": all(problem["severity"] != "error" for problem in problems), "problems": problems})


def _check(
    text: str, rules: Sequence[Rule], accessors: Container[str], kv_paths: Mapping[str, KvPath | None]
) -> list[dict[str, Any]]:
    if not text.strip():
        return [_describe("error", 0, "the policy is empty")]
    if not rules:
        return [_describe("warning", 0, "the policy has no rules, so it allows nothing")]
    errors = []
    warnings = []
    for rule in rules:
        rejected = list(find_errors(rule, accessors, kv_paths[rule.pattern], kv_paths))
        errors += [_describe("error", rule.line, error) for error in rejected]
        if not rejected:
            warnings += [_describe("warning", rule.line, one) for one in _find_warnings(rule, accessors, kv_paths)]
    overridden = (_describe("warning", line, warning) for line, warning in overridden_subscriptions(rules).items())
    problems = (*islice(errors, PROBLEMS_MAX), *islice(chain(warnings, overridden), PROBLEMS_MAX))
    return sorted(problems, key=lambda item: item["line"])


def _find_warnings(rule: Rule, accessors: Container[str], kv_paths: Mapping[str, KvPath | None]) -> Iterator[str]:
    yield from unmatchable_rules((rule,), accessors)
    yield from short_kv_paths((rule,), accessors, kv_paths.get)
    yield from weak_restrictions((rule,))
    yield from empty_restrictions((rule,))
    yield from denied_empty_values((rule,))
    yield from (f"{word} has no effect in Holdfast" for word in sorted(rule.ignored) if word != "comment")


def _describe(severity: str, line: int, message: str, column: int = 0) -> dict[str, Any]:
    position = f"line {line}, column {column}: " if column else f"line {line}: "
    return {"severity": severity, "line": line, "column": column, "message": message.removeprefix(position)}
