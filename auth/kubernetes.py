"""`kubernetes`: a pod logs in with the token of its service account, which the cluster's API server is asked about
(TokenReview). Names and meanings are Vault's.

config         the API server, and how to ask it
roles/<name>   which service accounts, and what their tokens are like
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import jwt

from holdfast.auth.common.http_client import ask, check_url, trust_of
from holdfast.auth.common.rejections import Refused, login_path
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

_REFUSED = "the token is not one of a service account that this role takes, or it has ended"

_REVIEW = "/apis/authentication.k8s.io/v1/tokenreviews"
_WHO = "the Kubernetes API server"
_ACCOUNT = "system:serviceaccount:"
_ISSUER = "kubernetes/serviceaccount"
"""Of tokens that a cluster makes without saying otherwise."""
_TOKEN_BYTES_MAX = 64 * 1024
_BY_UID, _BY_NAME = "serviceaccount_uid", "serviceaccount_name"

_CONFIG: Mapping[str, Field] = {
    "kubernetes_host": Text("The API server's URL, such as https://10.0.0.1:6443.", required=True),
    "kubernetes_ca_cert": Text("Whom to trust in asking it, in PEM.", bytes_max=_TOKEN_BYTES_MAX),
    "token_reviewer_jwt": Text(
        "A token that may review others; else each is reviewed with itself.", bytes_max=_TOKEN_BYTES_MAX, secret=True
    ),
    "disable_local_ca_jwt": Boolean("Taken for the sake of scripts: nothing of the node's own pod is ever used."),
    "disable_iss_validation": Boolean("Whether the API server alone judges the token's iss.", default=True),
    "issuer": Text("What iss must be where it is judged here, too.", default=""),
}
_ROLE: Mapping[str, Field] = {
    "bound_service_account_names": Texts("The service accounts; * for any.", default=None),
    "bound_service_account_namespaces": Texts("Their namespaces; * for any.", default=None),
    "audience": Text("What the token must be for.", default=None),
    "alias_name_source": Text("Whose identity it is.", choices=(_BY_UID, _BY_NAME), default=None),
}
_LOGIN: Mapping[str, Field] = {
    "role": Text("The role.", required=True),
    "jwt": Text("The token of the service account.", bytes_max=_TOKEN_BYTES_MAX, required=True, secret=True),
}


class Config(Redacted, frozen=True, kw_only=True):
    """See _CONFIG."""

    format: int = 1
    kubernetes_host: str
    kubernetes_ca_cert: str = ""
    token_reviewer_jwt: str = ""
    disable_iss_validation: bool = True
    disable_local_ca_jwt: bool = False
    issuer: str = ""


class Role(AnyRole, frozen=True, kw_only=True):
    """See _ROLE."""

    bound_service_account_names: tuple[str, ...] = ()
    bound_service_account_namespaces: tuple[str, ...] = ()
    audience: str = ""
    alias_name_source: str = _BY_UID


class KubernetesMethod:
    """See the module."""

    help = "Logins of pods by their service accounts."

    kind = "auth"

    type = "kubernetes"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            login_path(_REFUSED, _login, _LOGIN, "Logs a pod in."),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins: by the service account of the login, and the role as it is now."""
        return await _ROLES.login_now(metadata, view, _check)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = ctx.data["role"].lower(), await _SETTINGS.load(view)
    role = await _ROLES.admitting(ctx, view, name)
    token = ctx.data["jwt"].strip()
    if not token.isascii() or not token.isprintable():
        raise Refused("it is no token that can be read")
    if not config.disable_iss_validation and _issuer(token) != (config.issuer or _ISSUER):
        raise Refused("iss is not the issuer that the configuration names")
    found = await ctx.compute(
        reviewed,
        config.kubernetes_host,
        config.kubernetes_ca_cert,
        config.token_reviewer_jwt or token,
        token,
        role.audience,
    )
    if found is None:
        raise Refused("the API server does not take the token, or not for the role's audience")
    namespace, account, uid = found
    metadata = {
        "role": name, "service_account_name": account, "service_account_namespace": namespace,
        "service_account_uid": uid,
    }  # fmt: skip
    _check(role, metadata)
    alias = uid if role.alias_name_source == _BY_UID else f"{namespace}/{account}"
    return role.params.login(alias, display_name=f"{namespace}-{account}", metadata=metadata)


def _issuer(token: str) -> Any:
    """What a token says of who made it. Whether that is so, the API server judges."""
    try:
        return jwt.decode(token, options={"verify_signature": False}).get("iss")
    except jwt.PyJWTError:
        raise Refused("it is no token that can be read") from None


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise Refused unless a role takes a service account."""
    for name in ("service_account_name", "service_account_namespace"):
        if not {metadata[name], "*"} & set(getattr(role, f"bound_{name}s")):
            raise Refused(f"bound_{name}s leaves the service account out")


def reviewed(host: str, ca_pem: str, reviewer: str, token: str, audience: str) -> tuple[str, str, str] | None:
    """Namespace, name and uid of the service account that a token belongs to; None when the API server does not take it
    for one, or not for this audience. Blocks. Raises Unavailable."""
    spec: dict[str, Any] = {"token": token}
    if audience:
        spec["audiences"] = [audience]
    body = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec})
    shown = (("Authorization", f"Bearer {reviewer}"),)
    refusals = (401,) if reviewer == token else ()  # a token that reviews itself and does not count
    status = ask(_WHO, f"{host.rstrip('/')}{_REVIEW}", ca_pem, body, shown, refusals).get("status")
    if not isinstance(status, dict) or status.get("authenticated") is not True:
        return None
    if audience and audience not in (status.get("audiences") or ()):  # a server that knows nothing of them names none
        return None
    user = status.get("user") or {}
    namespace, _, account = str(user.get("username", "")).removeprefix(_ACCOUNT).partition(":")
    if not str(user.get("username", "")).startswith(_ACCOUNT) or not account or not user.get("uid"):
        return None
    return namespace, account, str(user["uid"])


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:  # noqa: ARG001
    check_url(ctx.data["kubernetes_host"], "kubernetes_host")
    trust_of(ctx.data["kubernetes_ca_cert"], "kubernetes_ca_cert")
    given = {name: ctx.data[name] for name in _CONFIG if ctx.data[name] is not None}
    return Config(**{**given, **{name: given[name].strip() for name in ("kubernetes_host", "token_reviewer_jwt")}})


def _shown(config: Config) -> dict[str, Any]:
    found = {name: getattr(config, name) for name in _CONFIG if name != "token_reviewer_jwt"}
    return {**found, "pem_keys": [], "token_reviewer_jwt_set": bool(config.token_reviewer_jwt)}


def _check_role(role: Role) -> Sequence[str]:
    for name in ("bound_service_account_names", "bound_service_account_namespaces"):
        if not getattr(role, name):
            raise InvalidArgument(f"{name} is missing: name some, or * for any", field=name)
    if "*" in role.bound_service_account_names and "*" in role.bound_service_account_namespaces:
        raise InvalidArgument(
            "the role would take every pod: name accounts or namespaces", field="bound_service_account_names"
        )
    return () if role.audience else ("without audience, a token that was made for others is taken, too",)


_ROLES = Roles(Role, _ROLE, _check_role)

_SETTINGS = Settings(Config, _CONFIG, _made, _shown, help="Where the API server is.")
