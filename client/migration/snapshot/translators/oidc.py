"""Identity tokens and the OIDC provider: keys, roles, scopes, assignments, clients and providers.

The scope is the identity mount. An object that fails also fails those that refer to it, so nothing becomes more open.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields, parse_time
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.scope import Scope, Step

_CONFIG = "oidc_tokens/config/"
_LEADERS = "core/leader/"
_PROVIDERS = "oidc_provider/provider/"
_PUBLIC_KEYS = "oidc_tokens/public_keys/"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the OIDC objects, each kind after those that it refers to."""
    with scope.translating("OIDC issuer", "oidc/config"):
        if issuer := (scope.records.optional_json(_CONFIG) or {}).get("issuer"):
            yield scope.step("OIDC issuer", "oidc/config", "oidc/config", {"issuer": issuer})
        if (not issuer and any(scope.records.names("oidc_tokens/roles/"))) or _has_provider_without_issuer(scope):
            yield from _translate_address(scope)
    yield from _translate(scope, "key", "oidc_tokens/named_keys/", "import/oidc/key/", partial(_key, scope))
    yield from _translate(scope, "role", "oidc_tokens/roles/", "oidc/role/", lambda role: role.seconds(ttl="token_ttl"))
    yield from _translate(scope, "scope", "oidc_provider/scope/", "oidc/scope/")
    yield from _translate(scope, "assignment", "oidc_provider/assignment/", "oidc/assignment/")
    yield from _translate(scope, "client", "oidc_provider/client/", "import/oidc/client/", _client)
    yield from _translate(scope, "provider", _PROVIDERS, "oidc/provider/", _provider)
    for kind in ("key", "provider"):  # the built-in objects allow every client
        if scope.has_failed(f"OIDC {kind}", f"oidc/{kind}/default"):
            closed: dict[str, Any] = {"allowed_client_ids": []}
            yield scope.step(f"OIDC {kind}", "", f"oidc/{kind}/default", closed, restriction=True, counted=False)
    scope.records.ignore(_PUBLIC_KEYS)


def _has_provider_without_issuer(scope: Scope) -> bool:
    records = scope.records
    issuers = (records.peek_field(_PROVIDERS + name, "issuer") for name in records.names(_PROVIDERS))
    return any(records.names("oidc_provider/client/")) and not all(issuers)


def read_api_addr(records: Records) -> str:
    """Return the address that Vault's active node advertised, or "" if the snapshot does not tell."""
    addresses = {records.peek_field(_LEADERS + name, "redirect_addr") for name in records.names(_LEADERS)}
    return str(addresses.pop() or "") if len(addresses) == 1 else ""


def _translate_address(scope: Scope) -> Iterator[Step]:
    """Yield the step that keeps Vault's default issuer: the `api_addr` that its active node advertised."""
    if not (address := read_api_addr(scope.namespaces[0].records)):
        scope.note("OIDC issuer", "oidc/config", rules.NEW_ISSUER)
        return
    yield scope.step("OIDC issuer", "oidc/config", "import/oidc/address", {"address": address}, counted=False)
    if not scope.has_failed("OIDC issuer", "oidc/config"):
        advice = f"the default issuer stays {address}: route that address to Holdfast, so that verifiers find the keys"
        scope.note("OIDC issuer", "oidc/config", advice)


def _translate(
    scope: Scope, kind: str, prefix: str, path: str, convert: Callable[[Fields], Any] = lambda _: None
) -> Iterator[Step]:
    for name in scope.records.names(prefix):
        with scope.translating(f"OIDC {kind}", f"oidc/{kind}/{name}"):
            fields = scope.fields(prefix + name, f"{path}*")
            convert(fields)
            is_unused_default_key = (kind, name) == ("key", "default") and _is_unused(fields.finish())
            if (kind, name) != ("assignment", "allow_all") and not is_unused_default_key:
                yield scope.step(f"OIDC {kind}", f"oidc/{kind}/{name}", path + name, fields.finish())


def _is_unused(key: dict[str, Any]) -> bool:
    """Return whether the default key has no key pair yet and the default settings, as in a new cluster."""
    settings = [key.get(name) for name in ("algorithm", "rotation_period", "verification_ttl", "allowed_client_ids")]
    return "signing_key" not in key and settings == ["RS256", 86_400, 86_400, ["*"]]


def _key(scope: Scope, fields: Fields) -> None:
    fields.copy("signing_key", "next_signing_key").seconds("verification_ttl")
    key = fields.parameters
    key["algorithm"] = fields.take("signing_algorithm")
    key["next_rotation"] = int((parse_time(fields.take("next_rotation")) or scope.now).timestamp())
    expirations = {entry["key_id"]: parse_time(entry["expire_at"]) for entry in fields.take("key_ring", [])}
    key["retired_keys"] = [
        {"key": scope.records.json(_PUBLIC_KEYS + key_id), "expire_time": int(expires.timestamp())}
        for key_id, expires in expirations.items()
        if expires is not None and expires > scope.now and _PUBLIC_KEYS + key_id in scope.records
    ]
    # After a change of the algorithm, Vault still has key pairs for the previous one. The cluster generates new ones.
    for name in ("signing_key", "next_signing_key"):
        if name in key and key[name]["alg"] != key["algorithm"]:
            public = scope.records.json(_PUBLIC_KEYS + key.pop(name)["kid"])
            expire_time = int(scope.now.timestamp()) + key["verification_ttl"]
            key["retired_keys"].append({"key": public, "expire_time": expire_time})


def _client(fields: Fields) -> None:
    # OpenBao selects the flows. Its `client_credentials`, if set, is reported like any other unknown field.
    if not fields.take("authorization_code", True):
        raise Unsupported("it disables the authorization code flow, which is Holdfast's only flow")
    fields.copy("client_id", "client_secret").ignore("name", "namespace_id")
    fields.parameters["client_type"] = ("confidential", "public")[fields.take("type", 0)]


def _provider(fields: Fields) -> None:
    fields.parameters["allowed_client_ids"] = fields.take("allowed_client_ids", [])
