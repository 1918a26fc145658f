"""The `kubernetes` auth method: a pod logs in with its service account token, which the API server verifies
(TokenReview). The API is Vault's.

config         the API server and the credentials for it
roles/<name>   the accepted service accounts and the token parameters
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import jwt

from holdfast.auth.common.http_client import check_url, fetch_json, trust_of
from holdfast.auth.common.rejections import LoginRejected, login_path
from holdfast.auth.common.roles import AnyRole, Roles
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Login,
    PathSpec,
    Redacted,
    StorageView,
    Text,
    Texts,
)
from holdfast.proto.errors import InvalidArgument

_REFUSED = "the service account token is invalid or expired, or the role does not accept it"

_REVIEW = "/apis/authentication.k8s.io/v1/tokenreviews"
_WHO = "the Kubernetes API server"
_ACCOUNT = "system:serviceaccount:"
_ISSUER = "kubernetes/serviceaccount"
"""The default issuer of service account tokens."""
_TOKEN_BYTES_MAX = 64 * 1024
_BY_UID, _BY_NAME = "serviceaccount_uid", "serviceaccount_name"

_CONFIG: Mapping[str, Field] = {
    "kubernetes_host": Text("URL of the Kubernetes API server, such as https://10.0.0.1:6443.", required=True),
    "kubernetes_ca_cert": Text(
        "PEM-encoded CA certificates that verify the Kubernetes API server.", bytes_max=_TOKEN_BYTES_MAX
    ),
    "token_reviewer_jwt": Text(
        "Service account token for calling the TokenReview API. If empty, the client's own token is used.",
        bytes_max=_TOKEN_BYTES_MAX,
        secret=True,
    ),
    "disable_local_ca_jwt": Boolean(
        "Accepted for compatibility with Vault and ignored: the CA and token of the node's own pod are never used."
    ),
    "disable_iss_validation": Boolean("Leave validation of the iss claim to the API server.", default=True),
    "issuer": Text("Required iss claim, if disable_iss_validation is false.", default=""),
}
_ROLE: Mapping[str, Field] = {
    "bound_service_account_names": Texts("Service account names that can log in, or * for all.", default=None),
    "bound_service_account_namespaces": Texts(
        "Namespaces whose service accounts can log in, or * for all.", default=None
    ),
    "audience": Text("Audience that the service account token must have.", default=None),
    "alias_name_source": Text(
        "Source of the entity alias: the service account's UID, or its namespace and name.",
        choices=(_BY_UID, _BY_NAME),
        default=None,
    ),
}
_LOGIN: Mapping[str, Field] = {
    "role": Text("Name of the role to log in with.", required=True),
    "jwt": Text("Service account token (JWT).", bytes_max=_TOKEN_BYTES_MAX, required=True, secret=True),
}


class Config(Redacted, frozen=True, kw_only=True):
    """The mount's configuration. `_CONFIG` describes the fields."""

    format: int = 1
    kubernetes_host: str
    kubernetes_ca_cert: str = ""
    token_reviewer_jwt: str = ""
    disable_iss_validation: bool = True
    disable_local_ca_jwt: bool = False
    issuer: str = ""


class Role(AnyRole, frozen=True, kw_only=True):
    """A role. `_ROLE` describes the fields."""

    bound_service_account_names: tuple[str, ...] = ()
    bound_service_account_namespaces: tuple[str, ...] = ()
    audience: str = ""
    alias_name_source: str = _BY_UID


class KubernetesMethod:
    """The `kubernetes` auth method."""

    help = "Authenticate pods with Kubernetes service account tokens."

    kind = "auth"

    type = "kubernetes"

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            login_path(_REFUSED, _login, _LOGIN, "Log in with a service account token."),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal: check its service account against the current role."""
        return await _ROLES.login_now(metadata, view, _check)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = ctx.data["role"].lower(), await _SETTINGS.load(view)
    role = await _ROLES.admitting(ctx, view, name)
    token = ctx.data["jwt"].strip()
    if not token.isascii() or not token.isprintable():
        raise LoginRejected("the JWT is malformed")
    if not config.disable_iss_validation and _issuer(token) != (config.issuer or _ISSUER):
        raise LoginRejected("the iss claim does not match the configured issuer")
    review_result = await ctx.compute(
        reviewed,
        config.kubernetes_host,
        config.kubernetes_ca_cert,
        config.token_reviewer_jwt or token,
        token,
        role.audience,
    )
    if review_result is None:
        raise LoginRejected("the API server rejected the token, or the token lacks the role's audience")
    namespace, account, uid = review_result
    metadata = {
        "role": name,
        "service_account_name": account,
        "service_account_namespace": namespace,
        "service_account_uid": uid,
    }
    _check(role, metadata)
    alias = uid if role.alias_name_source == _BY_UID else f"{namespace}/{account}"
    return role.params.login(alias, display_name=f"{namespace}-{account}", metadata=metadata)


def _issuer(token: str) -> Any:
    """Return the unverified iss claim. The API server verifies the signature."""
    try:
        return jwt.decode(token, options={"verify_signature": False}).get("iss")
    except jwt.PyJWTError:
        raise LoginRejected("the JWT is malformed") from None


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise Refused unless the role accepts the service account."""
    for name in ("service_account_name", "service_account_namespace"):
        if not {metadata[name], "*"} & set(getattr(role, f"bound_{name}s")):
            raise LoginRejected(f"the service account does not match bound_{name}s")


def reviewed(host: str, ca_pem: str, reviewer: str, token: str, audience: str) -> tuple[str, str, str] | None:
    """Review a token and return its service account's namespace, name and UID. Blocks. Raises Unavailable.

    Returns None if the token is invalid, is not a service account's, or lacks the audience.
    """
    spec: dict[str, Any] = {"token": token}
    if audience:
        spec["audiences"] = [audience]
    body = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec})
    presented = (("Authorization", f"Bearer {reviewer}"),)
    refusals = (401,) if reviewer == token else ()  # an invalid token cannot review itself
    status = fetch_json(_WHO, f"{host.rstrip('/')}{_REVIEW}", ca_pem, body, presented, refusals).get("status")
    if not isinstance(status, dict) or status.get("authenticated") is not True:
        return None
    if audience and audience not in (status.get("audiences") or ()):  # a server without audience support returns none
        return None
    user = status.get("user") or {}
    namespace, _, account = str(user.get("username", "")).removeprefix(_ACCOUNT).partition(":")
    if not str(user.get("username", "")).startswith(_ACCOUNT) or not account or not user.get("uid"):
        return None
    return namespace, account, str(user["uid"])


async def _config_from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    check_url(ctx.data["kubernetes_host"], "kubernetes_host")
    trust_of(ctx.data["kubernetes_ca_cert"], "kubernetes_ca_cert")
    updates = {name: ctx.data[name] for name in _CONFIG if ctx.data[name] is not None}
    return Config(**{**updates, **{name: updates[name].strip() for name in ("kubernetes_host", "token_reviewer_jwt")}})


def _config_response(config: Config) -> dict[str, Any]:
    fields = {name: getattr(config, name) for name in _CONFIG if name != "token_reviewer_jwt"}
    return {**fields, "pem_keys": [], "token_reviewer_jwt_set": bool(config.token_reviewer_jwt)}


def _check_role(role: Role) -> Sequence[str]:
    for name in ("bound_service_account_names", "bound_service_account_namespaces"):
        if not getattr(role, name):
            raise InvalidArgument(f"{name} is missing: list the names, or use * for all", field=name)
    if "*" in role.bound_service_account_names and "*" in role.bound_service_account_namespaces:
        raise InvalidArgument(
            "the role would accept every pod: restrict the service account names or the namespaces",
            field="bound_service_account_names",
        )
    return (
        () if role.audience else ("without audience, the role also accepts tokens that were issued for other services",)
    )


_ROLES = Roles(Role, _ROLE, _check_role)

_SETTINGS = Settings(
    Config, _CONFIG, _config_from_request, _config_response, help="Configure access to the Kubernetes API server."
)
