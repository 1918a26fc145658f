"""Evaluates the next renewal of every renewable token. Vault's result is predicted from the snapshot."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, NamedTuple

from holdfast.client.migration.accepted import make_id
from holdfast.client.migration.replay.dry_run import Decision, Question, decide
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import Mount, Namespace
from holdfast.client.migration.snapshot.translators.auth.common import unix_time
from holdfast.client.sync import Client
from holdfast.common.migration.findings import Finding, Severity

RENEWALS = "renewals"

_LEASES = "sys/expire/id/"
_POLICY_CAUSES = ("no_rule", "deny", "missing_capability")


class _Method(NamedTuple):
    """What Vault checks when it renews a token of an auth method."""

    key: str
    """The name of the role or user in the login's metadata."""
    prefix: str
    """Where the role is stored. It must still exist."""
    compares_policies: bool = False


_METHODS = {
    "approle": _Method("role_name", "role/"),
    **dict.fromkeys(("aws", "azure", "jwt", "kubernetes", "oidc"), _Method("role", "role/")),
    "gcp": _Method("role", "role/", compares_policies=True),
    "cert": _Method("cert_name", "cert/", compares_policies=True),
    "userpass": _Method("username", "user/", compares_policies=True),
}
"""The other methods ask a directory or provider, so the snapshot does not determine their result."""


class Token(NamedTuple):
    """A renewable token in the snapshot."""

    accessor: str
    origin: str
    """The auth method and the role."""
    renews: bool | None
    """Whether Vault would renew it; None if that is unknown."""


def check_renewals(client: Client, namespaces: Sequence[Namespace], counts: Counter[str]) -> Iterator[Finding]:
    """Yield the tokens whose next renewal would have another result than in Vault, or an unknown one."""
    for namespace in namespaces:
        path, tokens = namespace.path, list(read_tokens(namespace))
        counts["renewable tokens"] += len(tokens)
        own = (
            Question("update", "auth/token/renew-self", path, accessor=t.accessor, token_namespace=path) for t in tokens
        )
        decisions = dict(zip(tokens, decide(client, own), strict=True))
        # A token without the default policy is renewed by another client.
        others = [token for token, decision in decisions.items() if decision.cause in _POLICY_CAUSES]
        root: dict[str, Any] = {"policies": ["root"], "token_namespace": ""}
        by_root = (
            Question("update", "auth/token/renew-accessor", path, {"accessor": t.accessor}, **root) for t in others
        )
        decisions.update(zip(others, decide(client, by_root), strict=True))
        yield from filter(None, (_compare(token, decision) for token, decision in decisions.items()))


def _compare(token: Token, decision: Decision) -> Finding | None:
    is_allowed = decision.outcome == "allowed"
    if decision.cause in ("token", "entity"):  # it has expired meanwhile, or the import or the verification reports it
        return None
    if decision.outcome == "unknown":
        if token.renews is False:
            return None
        level, problem = Severity.UNVERIFIED, f"the next renewal cannot be evaluated: {decision.detail}"
        fix = "Renew one of these tokens at an imported cluster that is not activated. A plug-in needs activation."
    elif is_allowed and token.renews is False:
        level, problem = Severity.DIFFERENT, "Holdfast would renew these tokens, and Vault would not"
        fix = "Revoke them before the cutover."
    elif not is_allowed and token.renews is not False:
        level = Severity.DIFFERENT
        problem = (
            f"Vault {'would' if token.renews else 'may'} renew these tokens, and Holdfast would not: {decision.detail}"
        )
        fix = "Make sure that their clients log in again when a renewal fails, or restart them after the cutover."
    else:
        return None
    subject, examples = f"tokens of {token.origin}", (f"accessor {token.accessor}",)
    return Finding(level, RENEWALS, subject, problem, make_id(RENEWALS, subject, problem), fix, 1, examples)


def read_tokens(namespace: Namespace) -> Iterator[Token]:
    """Yield the renewable tokens of a namespace that have not expired."""
    now = datetime.now(UTC).timestamp()
    for mount in namespace.find_mounts("auth"):
        leases = namespace.records.under(_LEASES + mount.api_path)
        for name in leases.names():
            with suppress(*DECODING_ERRORS):  # the import reports it
                lease = leases.json(name)
                auth = lease.get("auth") or {}
                if auth.get("renewable") and (unix_time(lease["expire_time"]) or 0) > now:
                    role, renews = _predict_renewal(mount, lease["path"], auth)
                    origin = namespace.path + mount.api_path + (f" ({role})" if role else "")
                    yield Token(auth["accessor"], origin, renews)


def _predict_renewal(mount: Mount, login_path: str, auth: Mapping[str, Any]) -> tuple[str, bool | None]:
    """Return a token's role, and whether Vault would renew the token. auth: from the token's lease."""
    if mount.type == "token":
        role = "".join(login_path.split("/")[3:4])  # auth/token/create/ROLE/SUFFIX
        return role, not role or f"roles/{role}" in mount.records
    if (method := _METHODS.get(mount.type)) is None:
        return "", None
    login = {**(auth.get("metadata") or {}), **(auth.get("internal_data") or {})}
    role = str(login.get("role_name") or login.get(method.key, "")).lower()
    if (stored := mount.records.optional_json(method.prefix + role)) is None or not method.compares_policies:
        return role, stored is not None
    current = stored.get("token_policies") or stored.get("Policies") or stored.get("policies") or ()
    issued = auth.get("token_policies") or auth.get("policies") or ()
    return role, {*current, "default"} == {*issued, "default"}
