"""AWS resource policies: documents that are attached to a secret and deny access to it.

policy/<secret id>   the policy document, if the secret has one

Only the token's own policies grant access; Allow statements add nothing. Deny statements apply in every protocol, to
all tokens except those with the root policy. A denial that cannot be enforced is rejected when it is written.
"""

import fnmatch
import json
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.core.plugin import Caller, HandlerContext, StorageView
from holdfast.core.plugin.bad_records import MissingRecord, undecodable
from holdfast.core.plugin.effects import Effect
from holdfast.engines.kv.effects import AWS_ACTIONS, CHANGE_VALUE, TAG, metadata_changes
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import InvalidArgument, PermissionDenied

MALFORMED_POLICY = {"kind": "malformed_policy"}
_SERVICE = "secretsmanager:"
_VERSIONS = ("2012-10-17", "2008-10-17")
_STATEMENT_ELEMENTS = frozenset(("Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource"))
_ALLOW_ELEMENTS = frozenset(("Condition", "NotResource"))
_PRINCIPAL_KINDS = frozenset(("AWS", "Service", "Federated", "CanonicalUser"))
_NARROWING_OPERATORS = frozenset(("StringEquals", "StringEqualsIgnoreCase", "ArnEquals"))
_NARROWING_KEYS = ("aws:principalaccount", "aws:principalarn", "aws:principalorg", "aws:source")
"""The prefixes of the condition keys that restrict a grant to known callers."""
_BEFORE_ARN = re.compile(r"(?<=[\s,\"'])(?=arn:)")
_PASTED = " \t\r\n,\"'"


@dataclass(frozen=True, repr=False)
class Denials:
    """The Deny statements of a resource policy that cover one request. Implements `Restriction`."""

    statements: Sequence[Mapping[str, Any]]
    actions: Collection[str]
    name = "the secret's resource policy"

    def denies(self, caller: Caller) -> bool:
        return any(denies(self.statements, action, caller) for action in self.actions)

    def always_denies(self, caller: Caller) -> bool:
        without_exemptions = [statement for statement in self.statements if "Principal" in statement]
        return Denials(without_exemptions, self.actions).denies(caller)


async def load_policy(view: StorageView, secret: Secret) -> bytes | None:
    """Return a secret's resource policy, or None if it has none. Raises BadRecord."""
    if not secret.guarded:
        return None
    if (text := await view.get(f"policy/{secret.id}")) is None:
        raise MissingRecord("a secret's resource policy is missing although its metadata exists", secret.id.encode())
    return text


def stored_statements(text: bytes) -> Sequence[Mapping[str, Any]]:
    """Parse the statements of a stored policy. Raises BadRecord."""
    try:
        return parse_statements(text.decode())
    except InvalidArgument, UnicodeDecodeError:
        raise undecodable("a secret's resource policy", text) from None


async def find_denials(ctx: HandlerContext, view: StorageView, secret: Secret) -> Denials | None:
    """Return the part of the secret's resource policy that can deny the request, or None."""
    if (text := await load_policy(view, secret)) is None:
        return None
    actions = _actions(ctx, secret)
    statements = [
        statement
        for statement in stored_statements(text)
        if statement["Effect"] == "Deny" and any(_covers(statement, action) for action in actions)
    ]
    return Denials(statements, actions) if statements else None


async def check_policy(ctx: HandlerContext, view: StorageView, secret: Secret) -> None:
    """Raise PermissionDenied if the secret's resource policy denies the request."""
    if secret.guarded and (denials := await find_denials(ctx, view, secret)) and denials.denies(ctx.caller):
        raise PermissionDenied(f"permission denied: {denials.name} denies this request")


async def check_policy_for_everyone(view: StorageView, secret: Secret, effect: Effect) -> None:
    """Raise PermissionDenied if the secret's resource policy denies the operation `effect` to every principal.

    This is the check for periodic work, which has no caller.
    """
    if (text := await load_policy(view, secret)) is not None:
        statements = [statement for statement in stored_statements(text) if "Principal" in statement]
        if denies(statements, AWS_ACTIONS[effect], Caller()):
            raise PermissionDenied(f"the secret's resource policy denies {AWS_ACTIONS[effect]} to every principal")


def _actions(ctx: HandlerContext, secret: Secret) -> set[str]:
    """Return the AWS action names to check for a request: its route's, and those of its metadata changes."""
    effects = [declared.effect for declared in ctx.effects if not declared.via.in_handler]
    effects = [effect for effect in effects if effect is not CHANGE_VALUE] + metadata_changes(ctx, secret)
    assert ctx.effects, "every operation on a secret declares its effects"
    return {AWS_ACTIONS[effect] for effect in effects or (TAG,)}  # a patch that changes nothing counts as tagging


def parse_statements(text: str) -> Sequence[Mapping[str, Any]]:
    """Parse a policy's statements. Raise InvalidArgument, without quoting the policy, if it cannot be enforced."""
    try:
        document = json.loads(text)
    except ValueError, RecursionError:
        raise _malformed("must be valid JSON") from None
    if not isinstance(document, dict) or document.get("Version", _VERSIONS[1]) not in _VERSIONS:
        raise _malformed(f"must be an object with a Version of {' or '.join(_VERSIONS)}")
    statements = document.get("Statement")
    statements = [statements] if isinstance(statements, dict) else statements
    if (
        not isinstance(statements, list)
        or not statements
        or not all(isinstance(statement, dict) for statement in statements)
    ):
        raise _malformed("must have at least one Statement")
    for statement in statements:
        _check(statement)
    return statements


def parse_new_statements(text: str) -> Sequence[Mapping[str, Any]]:
    """Parse the statements of a policy that is being written. Also reject Deny statements that can never match."""
    statements = parse_statements(text)
    for statement in statements:
        if statement["Effect"] == "Deny":
            _check_denial(statement)
    return statements


def _check(statement: Mapping[str, Any]) -> None:
    if not statement.keys() <= _STATEMENT_ELEMENTS | _ALLOW_ELEMENTS:
        known = ", ".join(sorted(_STATEMENT_ELEMENTS | _ALLOW_ELEMENTS))
        raise _malformed(f"supports only these statement elements: {known}")
    if statement.get("Effect") not in ("Allow", "Deny"):
        raise _malformed("must have an Effect of Allow or Deny in each statement")
    if ("Principal" in statement) == ("NotPrincipal" in statement) or ("Action" in statement) == (
        "NotAction" in statement
    ):
        raise _malformed("must name principals and actions in each statement")
    for field in ("Action", "NotAction", "Resource", "NotResource"):
        if field in statement and not _as_string_list(statement[field]):
            raise _malformed(f"must have a string or a list of strings as {field}")
    principal = statement.get("Principal", statement.get("NotPrincipal"))
    named = principal == "*" or (
        isinstance(principal, dict)
        and principal
        and all(kind in _PRINCIPAL_KINDS and _as_string_list(names) for kind, names in principal.items())
    )
    if not named:
        raise _malformed('must name principals as "*" or {"AWS": …}')
    condition = statement.get("Condition", {})
    if not isinstance(condition, dict) or not all(isinstance(tests, dict) for tests in condition.values()):
        raise _malformed("must have an object of operators as Condition")
    if statement["Effect"] == "Deny" and not is_enforceable(statement):
        raise _malformed("cannot enforce a Deny statement with a Condition, a NotResource or other principals than AWS")


def is_enforceable(statement: Mapping[str, Any]) -> bool:
    """Return whether a statement has only elements that Holdfast evaluates. An Allow may have others."""
    principal = statement.get("Principal", statement.get("NotPrincipal"))
    return statement.keys() <= _STATEMENT_ELEMENTS and (principal == "*" or principal.keys() == {"AWS"})


def _check_denial(statement: Mapping[str, Any]) -> None:
    """Raise InvalidArgument if a Deny statement names an unsupported principal or action."""
    for principal in _principals(statement):
        if _parse_principal(principal.rstrip()) is None:  # "role/ " names no role
            raise _malformed('can deny access only to users, roles, accounts or "*"')
        if _find_meant_principals(principal) != [principal]:
            raise _malformed(
                "has quotes, commas or white space around a principal: remove them, and give several as a JSON list"
            )
    for pattern in _as_string_list(statement.get("Action", [])):
        if not any(_action_matches(action, pattern) for action in AWS_ACTIONS.values()):
            known = ", ".join(sorted(set(AWS_ACTIONS.values())))
            raise _malformed(f'can deny only actions such as "{_SERVICE}GetSecretValue", from this list: {known}')


def _malformed(what: str) -> InvalidArgument:
    return InvalidArgument(f"a resource policy {what}", field="policy", details=MALFORMED_POLICY)


def _as_string_list(value: Any) -> list[str]:
    """Normalize a string or a list of strings to a list. Return an empty list for any other value."""
    items = value if isinstance(value, list) else [value]
    return items if all(isinstance(item, str) for item in items) else []


def _principals(statement: Mapping[str, Any]) -> list[str]:
    principal = statement.get("Principal", statement.get("NotPrincipal"))
    return ["*"] if principal == "*" else [name for names in principal.values() for name in _as_string_list(names)]


def is_public(statement: Mapping[str, Any]) -> bool:
    """Return whether the statement grants public access."""
    is_narrowed = any(
        operator in _NARROWING_OPERATORS and key.lower().startswith(_NARROWING_KEYS) and "*" not in str(values)
        for operator, tests in statement.get("Condition", {}).items()
        for key, values in tests.items()
    )
    return (
        statement["Effect"] == "Allow"
        and not is_narrowed
        and ("NotPrincipal" in statement or "*" in _principals(statement))
    )


def denies(statements: Sequence[Mapping[str, Any]], action: str, caller: Caller) -> bool:
    """Return whether any statement denies the action to the caller, or to a creator whose access it cannot exceed."""
    if "root" in caller.policies:
        return False
    callers = (caller, *(creator.caller for creator in caller.ceilings))
    denials = (statement for statement in statements if statement["Effect"] == "Deny")
    return any(_statement_matches(statement, action, one) for statement in denials for one in callers)


def _find_meant_principals(principal: str) -> list[str]:
    """Return the principals in a string that may be pasted with quotes or white space, or be the text of a list."""
    text = principal.strip()
    if text.startswith("[") and text.endswith("]"):
        text = text[1:-1]
    return [meant for part in _BEFORE_ARN.split(text) if (meant := part.strip(_PASTED))]


def _statement_matches(statement: Mapping[str, Any], action: str, caller: Caller) -> bool:
    exempts = "NotPrincipal" in statement
    principals = _principals(statement)
    if not exempts:  # an older stored policy can have a pasted principal, which must still be denied
        meant = (found for one in principals for found in _find_meant_principals(one) if found != one)
        principals = [*principals, *filter(_parse_principal, meant)]
    named = any(_principal_matches(principal, caller, exempts=exempts) for principal in principals)
    return named is ("Principal" in statement) and _covers(statement, action)


def _covers(statement: Mapping[str, Any], action: str) -> bool:
    actions = _as_string_list(statement.get("Action", statement.get("NotAction")))
    return any(_action_matches(action, pattern) for pattern in actions) is ("Action" in statement)


def _action_matches(action: str, pattern: str) -> bool:
    return fnmatch.fnmatchcase((_SERVICE + action).lower(), pattern.lower())


def _parse_principal(principal: str) -> tuple[str, str] | None:
    """Return a principal's kind ("user", "role" or "account") and name, or None if it is not supported.

    The name may begin with an IAM path: `role/service/app` is the role `app`.
    """
    resource = principal.split(":", 5)[-1] if principal.startswith("arn:") else principal.rpartition(":")[2]
    kind, _, name = resource.partition("/")
    if principal == "*" or kind == "root" or principal.isdecimal():
        return "account", ""
    return (kind, name) if kind in ("user", "role") and name.rpartition("/")[2] else None


def _principal_matches(principal: str, caller: Caller, *, exempts: bool) -> bool:
    """Return whether a principal's ARN in a resource policy matches the caller.

    A user matches the entity with that name, a role matches tokens with that policy, and an account matches everyone.
    exempts: whether the ARN is a NotPrincipal, so that a match exempts the caller from the Deny statement.

    Ambiguous cases result in denial. A Principal may use wildcards, ignores the case of an entity's name, and matches
    the entities that were merged into it, whereas a NotPrincipal must name the entity exactly. An unsupported ARN,
    which only an older stored policy can contain, matches everyone as a Principal and nobody as a NotPrincipal.

    A Principal also matches an entity's former names, but not through a wildcard: `entity_*` or `guest-*` describes a
    class of names, which a rename is meant to leave.
    """
    parsed = _parse_principal(principal)
    if parsed is None:
        return not exempts
    kind, path = parsed
    if kind == "account":
        return True
    names = caller.policies if kind == "role" else () if caller.facts is None else (caller.facts.name,)
    if exempts:
        return _last(path).lower() in names if kind == "role" else path in names or _last(path) in names
    if kind == "user" and caller.facts is not None:
        spellings = (path.lower(), _last(path).lower())
        if any(name.lower() in spellings for name in caller.facts.former_names):
            return True
        names = (*names, *caller.facts.merged_names)
    patterns = (pattern.lower().replace("[", "[[]") for pattern in (path, _last(path)))
    return any(fnmatch.fnmatchcase(name.lower(), pattern) for pattern in patterns for name in names)


def _last(path: str) -> str:
    return path.rpartition("/")[2]
