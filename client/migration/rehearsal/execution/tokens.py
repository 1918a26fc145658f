"""Obtains a token from each AppRole role, userpass user, token role and identity token role."""

import json
import secrets
from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration.rehearsal.execution.api import Rejected
from holdfast.client.migration.rehearsal.execution.trial import NAME, Mismatch, Skipped, Trial
from holdfast.client.migration.snapshot.fields import Fields, to_seconds
from holdfast.client.migration.snapshot.translators.auth.common import copy_token_parameters
from holdfast.common.unpadded_base64 import decode_unpadded

_LOOPBACK = ["127.0.0.0/8", "::1/128"]


def use_approle(trial: Trial) -> Iterator[Mismatch]:
    """Create a secret ID, and log in."""
    path = f"role/{trial.name}"
    _allow_loopback(trial, path)
    credentials = {"role_id": trial.stored["role_id"]}
    if trial.stored.get("bind_secret_id"):
        issued = trial.write(f"{path}/secret-id")["data"]
        credentials["secret_id"] = issued["secret_id"]
        expected_s = min(to_seconds(trial.stored.get("secret_id_ttl") or 0), trial.max_ttl_s)
        yield from trial.check_lifetime("a secret ID", issued["secret_id_ttl"], expected_s)
    yield from _log_in(trial, "login", credentials)


def use_user(trial: Trial) -> Iterator[Mismatch]:
    """Replace the password, of which Vault has only a hash, and log in."""
    password = secrets.token_urlsafe()
    _allow_loopback(trial, f"users/{trial.name}")
    trial.write(f"users/{trial.name}/password", password=password)
    yield from _log_in(trial, f"login/{trial.name}", {"password": password})


def use_token_role(trial: Trial) -> Iterator[Mismatch]:
    """Create a token with one of the policies that the role allows."""
    role = trial.stored
    allowed = [*(role.get("allowed_policies") or ()), *(role.get("allowed_policies_glob") or ())] or [NAME]
    policies = [name for name in allowed if name not in ("root", *(role.get("disallowed_policies") or ()))]
    if not policies:
        raise Skipped("it allows no policy other than root")
    auth = trial.write(f"create/{trial.name}", policies=[policies[0].replace("*", NAME)])["auth"]
    names = ("period", "explicit_max_ttl")
    settings = {f"token_{name}": to_seconds(role.get(f"token_{name}") or role.get(name) or 0) for name in names}
    yield from trial.check_lifetime("a token", auth["lease_duration"], _predict_ttl(trial, settings))


def use_identity_role(trial: Trial) -> Iterator[Mismatch]:
    """Request an identity token for a new entity, and compare its lifetime, issuer, audience and key."""
    role = trial.stored
    key = trial.mount.records.json(f"oidc_tokens/named_keys/{role['key']}")
    if {"*", role["client_id"]}.isdisjoint(key.get("allowed_client_ids") or ()):
        raise Skipped("its key does not allow its client ID in Vault")
    response = trial.api.send("GET", f"{trial.prefix}oidc/token/{trial.name}", token=_create_entity_token(trial))
    header, claims = (json.loads(decode_unpadded(p, strict=False)) for p in response["data"]["token"].split(".")[:2])
    expected_s = to_seconds(min(role["token_ttl"], key["verification_ttl"]))
    yield from trial.check_lifetime("an identity token", claims["exp"] - claims["iat"], expected_s)
    if claims["aud"] != role["client_id"]:
        yield Mismatch("audience", "its tokens have another audience than in Vault")
    if key.get("signing_key") and header["kid"] not in (entry["key_id"] for entry in key["key_ring"]):
        yield Mismatch("key", "its tokens are signed with a key that Vault does not publish")
    base = trial.mount.records.peek_field("oidc_tokens/config/", "issuer") or trial.system.api_addr
    if claims["iss"] != f"{base}/v1/{trial.prefix}oidc":
        address = base or "Vault's api_addr"
        problem = f"its tokens get another issuer, unless you write {address} as issuer to {trial.prefix}oidc/config"
        yield Mismatch("issuer", problem)


def _create_entity_token(trial: Trial) -> str:
    namespace = trial.namespace.path
    policy = 'path "identity/oidc/token/*" { capabilities = ["read"] }'
    trial.api.send("POST", f"{namespace}sys/policies/acl/{NAME}", {"policy": policy})
    trial.api.send("POST", f"{namespace}auth/token/roles/{NAME}", {"allowed_entity_aliases": [NAME], "orphan": True})
    created = trial.api.send("POST", f"{namespace}auth/token/create/{NAME}", {"policies": [NAME], "entity_alias": NAME})
    return str(created["auth"]["client_token"])


def _allow_loopback(trial: Trial, path: str) -> None:
    """Bind a role to the rehearsal's address, if it is bound to those of its applications."""
    role = trial.read(path)
    if changes := {name: _LOOPBACK for name in ("token_bound_cidrs", "secret_id_bound_cidrs") if role.get(name)}:
        trial.write(path, **changes)


def _log_in(trial: Trial, path: str, credentials: Mapping[str, str]) -> Iterator[Mismatch]:
    try:
        auth = trial.api.send("POST", trial.prefix + path, credentials, token="")["auth"]
    except Rejected as error:
        if error.status == 403:
            raise Skipped(f"its login was denied, as it is after a lockout or for a disabled entity: {error}") from None
        raise
    if auth.get("mfa_requirement"):
        raise Skipped("its login requires MFA")
    settings = copy_token_parameters(Fields(trial.stored)).parameters
    yield from trial.check_lifetime("a token", auth["lease_duration"], _predict_ttl(trial, settings))
    expected = {name.strip().lower() for name in settings.get("token_policies", ())} - {""}
    if not trial.stored.get("token_no_default_policy"):
        expected.add("default")
    if changed := expected.symmetric_difference(auth.get("token_policies") or ()):
        yield Mismatch("policies", f"its tokens gain or lose these policies: {', '.join(sorted(changed))}")


def _predict_ttl(trial: Trial, settings: Mapping[str, Any]) -> int:
    ttl_s = settings.get("token_period") or settings.get("token_ttl") or trial.default_ttl_s
    limits = (trial.max_ttl_s, settings.get("token_max_ttl"), settings.get("token_explicit_max_ttl"))
    return int(min(ttl_s, *filter(None, limits)))
