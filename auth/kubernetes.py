"""The `kubernetes` auth method: a pod logs in with its service account token, which the API server verifies
(TokenReview). The API is Vault's.

config         the API server and the credentials for it
roles/<name>   the accepted service accounts and the token parameters
denied-lookup  the Kubernetes namespace in which a renewal could not ask for its service account; empty for none
"""

import contextlib
import json
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from enum import Enum, auto
from typing import Annotated, Any
from urllib.parse import quote

import jwt
import msgspec

from holdfast.auth.common import observations
from holdfast.auth.common.http_client import check_http_url, fetch_json, is_http_url, query_json, trust_of
from holdfast.auth.common.jwt_claims import verify_jwt
from holdfast.auth.common.jwt_keys import read_public_key
from holdfast.auth.common.rejections import LoginRejected, login_path
from holdfast.auth.common.roles import AnyRole, Constraints, Roles, never_matches
from holdfast.auth.common.settings import Settings
from holdfast.common import insecure
from holdfast.common.insecure import Risk, url_risks
from holdfast.core.namespaces import cloud_identity
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.outbound.threads import Slot, run_on_loop
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    IfEmpty,
    Login,
    PathSpec,
    Redacted,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.helpers.kubernetes_pod import read_pod_credentials
from holdfast.core.plugin.helpers.label_selectors import Selector, matches_selector
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.presentation import LOGIN_ROLE, EnginePresentation, Format, unmasked
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Rejected, Unavailable

_REJECTED = "the service account token is invalid or expired, or the role does not accept it"

_REVIEW = "/apis/authentication.k8s.io/v1/tokenreviews"
_WHO = "the Kubernetes API server"
_ACCOUNT = "system:serviceaccount:"
_ISSUER = "kubernetes/serviceaccount"
"""The default issuer of service account tokens."""
_TOKEN_BYTES_MAX = 64 * 1024
_BY_UID, _BY_NAME = "serviceaccount_uid", "serviceaccount_name"
_DENIED_LOOKUP = "denied-lookup"
_WITHOUT_LOOKUP = Fallback("config", "renewals do not check that the service account still exists")
_LABELS = ":labels"
"""The key under which a login stores its Kubernetes namespace's labels for token renewal.

They are stored as JSON in `Login.known`, if the role's namespace selector accepted them.
"""
_PATTERNS = {
    "bound_service_account_names": re.compile(r"[a-z0-9*]([a-z0-9*.-]*[a-z0-9*])?"),
    "bound_service_account_namespaces": re.compile(r"[a-z0-9*]([a-z0-9*-]*[a-z0-9*])?"),
}
"""The globs that can match a name that Kubernetes allows: an RFC 1123 subdomain or label."""

_ANNOTATION = "vault.hashicorp.com/alias-metadata-"
"""The prefix of the service account annotations that become alias metadata."""

_LOGIN: Mapping[str, Field] = {
    "role": Text("Name of the role to log in with.", required=True, refers_to=LOGIN_ROLE),
    "jwt": Text("Service account token (JWT).", bytes_max=_TOKEN_BYTES_MAX, required=True, secret=True),
}


class Config(Redacted, frozen=True, kw_only=True):
    """The mount's configuration."""

    format: int = 1
    kubernetes_host: Annotated[
        str, Text("URL of the Kubernetes API server, such as https://10.0.0.1:6443.", required=True)
    ]
    kubernetes_ca_cert: Annotated[
        str,
        Text(
            "PEM-encoded CA certificates that verify the Kubernetes API server.",
            bytes_max=_TOKEN_BYTES_MAX,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    token_reviewer_jwt: Annotated[
        str,
        Text(
            "Service account token for calling the TokenReview API. If empty, the token of the node's pod is used"
            " with that pod's API server, and otherwise the client's own token.",
            bytes_max=_TOKEN_BYTES_MAX,
            secret=True,
        ),
    ] = ""
    disable_iss_validation: Annotated[bool, Boolean("Leave validation of the iss claim to the API server.")] = True
    disable_local_ca_jwt: Annotated[
        bool, Boolean("Do not use the CA and service account token of the node's own pod.")
    ] = False
    issuer: Annotated[str, Text("Required iss claim, if disable_iss_validation is false.")] = ""
    pem_keys: Annotated[
        tuple[str, ...],
        Texts(
            "PEM-encoded public keys or certificates. If set, one of them must have signed the token.",
            value_format=Format.MULTILINE,
            if_empty=IfEmpty.EVERYTHING,
        ),
    ] = ()
    use_annotations_as_alias_metadata: Annotated[
        bool, Boolean(f"Copy the service account's {_ANNOTATION}* annotations to the alias metadata.")
    ] = False


class Role(AnyRole, frozen=True, kw_only=True):
    """A role of the `kubernetes` auth method: the service accounts that may log in."""

    bound_service_account_names: Annotated[
        tuple[str, ...],
        Constraints(
            "Service account names that can log in; * matches any characters.", required=True, if_empty=IfEmpty.NOTHING
        ),
    ] = ()
    bound_service_account_namespaces: Annotated[
        tuple[str, ...],
        Constraints(
            "Namespaces whose service accounts can log in; * matches any characters.", if_empty=IfEmpty.NOTHING
        ),
    ] = ()
    bound_service_account_namespace_selector: Annotated[
        str, Selector("Label selector for further namespaces whose service accounts can log in.")
    ] = ""
    audience: Annotated[str, Text("Audience that the service account token must have.")] = ""
    alias_name_source: Annotated[
        str,
        Text(
            "Source of the entity alias: the service account's UID, or its namespace and name.",
            choices=(_BY_UID, _BY_NAME),
        ),
    ] = _BY_UID

    def risks(self) -> Sequence[Risk]:
        if all(any(set(pattern) == {"*"} for pattern in getattr(self, name)) for name in _PATTERNS):
            remedy = "restrict the service account names or the namespaces"
            return [Risk("bound_service_account_names", "the role accepts every pod", remedy)]
        return ()


class KubernetesMethod:
    """The `kubernetes` auth method."""

    help = "Authenticate pods with Kubernetes service account tokens."

    kind = "auth"

    type = "kubernetes"
    layout = Layout(ObjectKind("role", "roles/", "role/"), rest=CONFIGURATION)
    presentation = EnginePresentation(response_fields=unmasked("token_reviewer_jwt_set"))
    attention = (check_trusted("config", Config, lambda config: config.kubernetes_ca_cert),)
    sole_routes = ("config", "role", "role/{role}")

    @property
    def connection_probe(self) -> Probe:
        """Tries the API server."""
        return _SETTINGS.probe(lambda config, _until: _try_api_server(config))

    def paths(self) -> Sequence[PathSpec]:
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            login_path(_REJECTED, _login, _LOGIN, "Log in with a service account token."),
        )

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        return await _ROLES.load_account(view, metadata.get("role", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login: check its service account against the current role."""
        return await _ROLES.login_now(metadata, view, _check)

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal, and ask the API server whether its service account still exists."""
        login = await self.login_now(metadata, view)
        return None if login is None or await _is_account_gone(ctx, view, metadata) else login

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("role/", Role, stored_at="roles/"))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings, and roles that can never match, or that accept more than is safe."""
        for finding in await _SETTINGS.diagnose(view):
            yield finding
        if namespace := await observations.get(view, _DENIED_LOOKUP):
            yield Finding(
                "config",
                "tokens still renew after their service account is deleted, because the reviewer may not get"
                f" serviceaccounts in the Kubernetes namespace {namespace.decode()}",
                "grant the verb get on serviceaccounts to the account of token_reviewer_jwt, or of the node's pod",
            )
        async for finding in _ROLES.diagnose(view):
            yield finding


class _Account(Enum):
    """What the API server says about a login's service account."""

    EXISTS = auto()
    GONE = auto()
    """It was deleted, or replaced by another of its name."""
    DENIED = auto()
    """The mount has no reviewer who may ask."""


async def _is_account_gone(ctx: HandlerContext, view: StorageView, metadata: Mapping[str, str]) -> bool:
    """Return True only if the API server says so: most reviewers may not ask, and an outage must not end tokens."""
    config = await _SETTINGS.find(view)
    namespace, name, uid = (metadata.get(f"service_account_{key}", "") for key in ("namespace", "name", "uid"))
    if config is None or not (namespace and name):
        return False
    uses_pod = await _uses_pod_token(view, config)
    try:
        account = await ctx.compute(_look_up_account, config, uses_pod, namespace, name, uid)
    except (Unavailable, FailedPrecondition) as error:
        _WITHOUT_LOOKUP.report_use(error.message)
        return False
    _WITHOUT_LOOKUP.report_end()
    denied_in = await observations.get(view, _DENIED_LOOKUP)
    if account is _Account.DENIED and not denied_in:
        await observations.put(view, _DENIED_LOOKUP, namespace.encode())
    elif account is _Account.EXISTS and denied_in == namespace.encode():
        await observations.put(view, _DENIED_LOOKUP, b"")
    return account is _Account.GONE


def _look_up_account(config: Config, uses_pod: bool, namespace: str, name: str, uid: str) -> _Account:  # noqa: FBT001
    """Read a service account. Blocks. Raises Unavailable."""
    ca_pem, pod_token = _read_pod(config, uses_token=uses_pod)
    if not (reviewer := config.token_reviewer_jwt or pod_token):
        return _Account.DENIED
    path = f"api/v1/namespaces/{quote(namespace, safe='')}/serviceaccounts/{quote(name, safe='')}"
    url, headers = f"{config.kubernetes_host.rstrip('/')}/{path}", (("Authorization", f"Bearer {reviewer}"),)
    match fetch_json(_WHO, url, ca_pem, "", headers, (403, 404), told=True):
        case {"kind": "Status", "reason": "NotFound"}:  # a proxy's 404 does not count
            return _Account.GONE
        case {"kind": "Status", "reason": "Forbidden"} | {"kind": "Status", "code": 403}:
            return _Account.DENIED
        case {"metadata": {"uid": str(current_uid)}}:
            return _Account.EXISTS if uid in ("", current_uid) else _Account.GONE
        case _:
            raise Rejected(f"{_WHO} returned neither a service account nor a status")


async def _uses_pod_token(view: StorageView, config: Config) -> bool:
    return not (config.token_reviewer_jwt or config.disable_local_ca_jwt) and await cloud_identity.is_allowed(view)


def _read_pod(config: Config, *, uses_token: bool) -> tuple[str, str]:
    """Return the CA of the API server, and the token of the node's pod or ""."""
    if config.disable_local_ca_jwt:
        return config.kubernetes_ca_cert, ""
    ca_pem, token = read_pod_credentials(config.kubernetes_host, config.kubernetes_ca_cert)
    return ca_pem, token if uses_token else ""


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = ctx.data["role"].lower(), await _SETTINGS.load(view)
    role = await _ROLES.admitting(ctx, view, name)
    token = ctx.data["jwt"].strip()
    if not token.isascii() or not token.isprintable():
        raise LoginRejected("the JWT is malformed")
    if not config.disable_iss_validation and _claims(token).get("iss") != (config.issuer or _ISSUER):
        raise LoginRejected("the iss claim does not match the configured issuer")
    if config.pem_keys:
        verify_jwt(token, [read_public_key(pem, "pem_keys") for pem in config.pem_keys], ())
    uses_pod = await _uses_pod_token(view, config)
    try:
        ca_pem, reviewer, review_result = await ctx.compute(
            run_on_loop, _review, config, uses_pod, token, role.audience
        )
    except Unavailable as error:
        if not ctx.vault_api:
            raise
        raise LoginRejected(error.message) from None
    if review_result is None:
        raise LoginRejected("the API server rejected the token, or the token lacks the role's audience")
    namespace, account, uid = review_result
    metadata = {
        "role": name,
        "service_account_name": account,
        "service_account_namespace": namespace,
        "service_account_secret_name": str(_claims(token).get("kubernetes.io/serviceaccount/secret.name", "")),
        "service_account_uid": uid,
    }
    renewal_data = {}
    if role.bound_service_account_namespace_selector and not _matches_any(
        role.bound_service_account_namespaces, namespace
    ):
        labels = await ctx.compute(read_labels, config.kubernetes_host, ca_pem, reviewer, namespace)
        renewal_data[_LABELS] = json.dumps(labels)
    _check(role, metadata | renewal_data)
    if config.use_annotations_as_alias_metadata:
        annotated = await ctx.compute(_read_annotations, config.kubernetes_host, ca_pem, reviewer, namespace, account)
        metadata = annotated | metadata
    alias = f"{namespace}/{account}" if role.alias_name_source == _BY_NAME else uid
    return role.params.login(
        alias,
        display_name=f"{namespace}-{account}",
        metadata=metadata,
        renewal_data=renewal_data,
        account_id=role.account_id,
    )


async def _review(
    slot: Slot,
    config: Config,
    uses_pod: bool,  # noqa: FBT001
    token: str,
    audience: str,
) -> tuple[str, str, tuple[str, str, str] | None]:
    """Review a token. Return the CA and the reviewer's token that were used, and the result of `reviewed`."""
    host = config.kubernetes_host
    ca_pem, pod_token = _read_pod(config, uses_token=uses_pod)  # Kubernetes keeps these files in memory
    if pod_token:
        with contextlib.suppress(Rejected):  # the pod may lack the permission that the clients have
            return ca_pem, pod_token, await reviewed(slot, host, ca_pem, pod_token, token, audience)
    reviewer = config.token_reviewer_jwt or token
    return ca_pem, reviewer, await reviewed(slot, host, ca_pem, reviewer, token, audience)


def _try_api_server(config: Config) -> None:
    """Request the review of an invalid token. Without token_reviewer_jwt, a denial also proves the connection."""
    host = check_http_url(config.kubernetes_host, "kubernetes_host")
    ca_pem, _ = _read_pod(config, uses_token=False)
    body = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": "preflight"}})
    headers = [("Authorization", f"Bearer {config.token_reviewer_jwt}")] if config.token_reviewer_jwt else []
    if not fetch_json(_WHO, f"{host.rstrip('/')}{_REVIEW}", ca_pem, body, headers, (401, 403)) and headers:
        raise FailedPrecondition(f"{_WHO} rejected token_reviewer_jwt: replace it, or let it create token reviews")


def _claims(token: str) -> Mapping[str, Any]:
    """Return the unverified claims, or none if the token is not a JWT. The API server verifies the signature."""
    try:
        return jwt.decode(token, options={"verify_signature": False})
    except jwt.PyJWTError:
        return {}


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise LoginRejected unless the role accepts the service account."""
    if not _matches_any(role.bound_service_account_names, metadata["service_account_name"]):
        raise LoginRejected("the service account does not match bound_service_account_names")
    if _matches_any(role.bound_service_account_namespaces, metadata["service_account_namespace"]):
        return
    selector = role.bound_service_account_namespace_selector
    if not selector or _LABELS not in metadata:
        raise LoginRejected("the service account does not match bound_service_account_namespaces")
    if not matches_selector(selector, json.loads(metadata[_LABELS])):
        raise LoginRejected("the namespace does not match bound_service_account_namespace_selector")


def _matches_any(patterns: Sequence[str], name: str) -> bool:
    return any(matches(pattern, name) for pattern in patterns)


def read_labels(host: str, ca_pem: str, reviewer: str, namespace: str) -> dict[str, str]:
    """Return a namespace's labels. Blocks. Raises Unavailable, also if the reviewer may not read the namespace."""
    return _read_metadata(host, ca_pem, reviewer, quote(namespace, safe=""), "labels")


def _read_annotations(host: str, ca_pem: str, reviewer: str, namespace: str, account: str) -> dict[str, str]:
    """Return the alias metadata in a service account's annotations. Blocks. Raises Unavailable."""
    path = f"{quote(namespace, safe='')}/serviceaccounts/{quote(account, safe='')}"
    annotations = _read_metadata(host, ca_pem, reviewer, path, "annotations")
    # Kubernetes allows no other keys. The pattern keeps a key from posing as one that renewal trusts.
    keys = filter(None, (re.fullmatch(rf"{re.escape(_ANNOTATION)}([\w.-]+)", key) for key in annotations))
    return {key[1]: annotations[key[0]] for key in keys}


def _read_metadata(host: str, ca_pem: str, reviewer: str, path: str, field: str) -> dict[str, str]:
    url = f"{host.rstrip('/')}/api/v1/namespaces/{path}"
    document = fetch_json(_WHO, url, ca_pem, "", (("Authorization", f"Bearer {reviewer}"),))
    try:
        return msgspec.convert(document["metadata"].get(field) or {}, dict[str, str])
    except KeyError, AttributeError, msgspec.ValidationError:
        raise Rejected(f"{_WHO} returned malformed {field}") from None


async def reviewed(
    slot: Slot, host: str, ca_pem: str, reviewer: str, token: str, audience: str
) -> tuple[str, str, str] | None:
    """Review a token and return its service account's namespace, name and UID. Raises Unavailable.

    Returns None if the token is invalid, is not a service account's, or lacks the audience.
    """
    spec: dict[str, Any] = {"token": token}
    if audience:
        spec["audiences"] = [audience]
    body = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec})
    presented = (("Authorization", f"Bearer {reviewer}"),)
    rejections = (401,) if reviewer == token else ()  # an invalid token cannot review itself
    url = f"{host.rstrip('/')}{_REVIEW}"
    status = (await query_json(slot, _WHO, url, ca_pem, body, presented, rejections)).get("status")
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
    if is_http_url(host := ctx.data["kubernetes_host"].strip()):
        check_http_url(host, "kubernetes_host")
    trust_of(ctx.data["kubernetes_ca_cert"], "kubernetes_ca_cert")
    for pem in ctx.data["pem_keys"]:
        read_public_key(pem, "pem_keys")
    if await observations.get(view, _DENIED_LOOKUP):
        await observations.put(view, _DENIED_LOOKUP, b"")  # the reviewer may have changed
    trimmed = {name: ctx.data[name].strip() for name in ("kubernetes_host", "token_reviewer_jwt")}
    return updated(Config, {**ctx.data, **trimmed})


def _config_risks(config: Config) -> Sequence[Risk]:
    if is_http_url(config.kubernetes_host):
        return url_risks("kubernetes_host", config.kubernetes_host)
    return [Risk("kubernetes_host", "kubernetes_host is not a URL, so every login fails", "begin it with https://")]


def _check_role(role: Role) -> Sequence[str]:
    if not (role.bound_service_account_namespaces or role.bound_service_account_namespace_selector):
        name = "bound_service_account_namespaces"
        raise InvalidArgument(f"{name} is missing: list the names, or use * for all", field=name)
    warnings = list(
        insecure.accept(
            never_matches(name, "Kubernetes allows no such name", "use lower case, with * as the only wildcard")
            for name, valid in _PATTERNS.items()
            if not all(map(valid.fullmatch, getattr(role, name)))
        )
    )
    if not role.audience:
        warnings.append("without audience, the role also accepts tokens that were issued for other services")
    return warnings


class _KubernetesRoles(Roles[Role]):
    def warns_in_vault(self, record: Role) -> bool:
        return not record.audience


_ROLES = _KubernetesRoles(Role, {}, _check_role, resets=["bound_service_account_namespace_selector"])

_SETTINGS = Settings(
    Config,
    parameters(Config, replaces=True),
    _config_from_request,
    lambda config: response(config) | {"token_reviewer_jwt_set": bool(config.token_reviewer_jwt)},
    help="Configure access to the Kubernetes API server.",
    risks=_config_risks,
)
