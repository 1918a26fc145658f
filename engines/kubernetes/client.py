"""The client for the Kubernetes API server.

Every call blocks, checks its deadline immediately before sending, and raises NothingDone if it certainly had no effect.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Annotated, Any

import msgspec

from holdfast.core.plugin import Boolean, Text
from holdfast.core.plugin.helpers.http_json import Server, quoted
from holdfast.core.plugin.helpers.kubernetes_pod import own_api_server, read_pod_credentials
from holdfast.core.plugin.helpers.label_selectors import matches_selector
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.side_effects import Deadline, NothingDone, attempt_all, in_order
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Rejected

ROLE, CLUSTER_ROLE = "Role", "ClusterRole"

_REVIEW = "authorization.k8s.io/v1/selfsubjectaccessreviews"
_RBAC = "rbac.authorization.k8s.io"
_MANAGED_BY = {"app.kubernetes.io/managed-by": "Holdfast"}
_NAME_TAKEN = (
    "the Kubernetes API server already has an object with the generated name (HTTP status 409): add {{random 20}} to"
    " name_template"
)


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The connection to the API server, with Vault's fields."""

    format: int = 1
    kubernetes_host: Annotated[
        str, Text("The API server's URL, such as https://10.0.0.1:6443. Defaults to that of the node's own pod.")
    ] = ""
    kubernetes_ca_cert: Annotated[
        str, Text("The CA certificate of the API server, in PEM.", bytes_max=64 * 1024, value_format=Format.MULTILINE)
    ] = ""
    service_account_jwt: Annotated[
        str,
        Text(
            "The token that the engine uses. It must be allowed to create service account tokens. Defaults to the"
            " token of the node's own pod.",
            bytes_max=64 * 1024,
            secret=True,
            pattern=r"\s*[\x21-\x7e]+\s*",
            rule="a token",
        ),
    ] = ""
    disable_local_ca_jwt: Annotated[bool, Boolean("Do not use the CA and the token of the node's own pod.")] = True
    """True in a record of an earlier release, which never used them. A new configuration starts with false."""

    def __repr__(self) -> str:
        return "<Config>"


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """A service account and the RBAC objects to create for it.

    role: the name of the role to bind; empty for an existing service account.
    kind: the kind of that role, ROLE or CLUSTER_ROLE.
    rules: the role's rules, if the role is generated too.
    everywhere: whether to create a ClusterRoleBinding instead of a RoleBinding.
    """

    namespace: str
    name: str
    role: str = ""
    kind: str = ROLE
    rules: tuple[dict[str, Any], ...] = ()
    everywhere: bool = False
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


@dataclass(frozen=True)
class Token:
    """A service account token. The API server may have shortened the requested lifetime."""

    jwt: str = field(repr=False)
    lifetime_s: int
    expiry: str | None = None


class KubernetesClient:
    """The Kubernetes operations that the engine uses."""

    def check(self, config: Config, until: Deadline) -> None:
        """Raise an error unless the configured token can create service account tokens."""
        attributes = {"verb": "create", "resource": "serviceaccounts", "subresource": "token"}
        review = {"spec": {"resourceAttributes": attributes}}
        response = _server(config).ask("POST", f"/apis/{_REVIEW}", review, until=until).data
        if not (response.get("status") or {}).get("allowed"):
            raise FailedPrecondition("the API server does not let service_account_jwt create serviceaccounts/token")

    def check_name(self, config: Config, account: Account, selector: str, until: Deadline) -> None:
        """Raise a HoldfastError if an object has the account's name. A dry run needs no permission to read."""
        try:
            server = _server(config)
            _check_namespace(server, account, selector, until)
            for collection, manifest in _objects(account):
                # A binding may be rejected only because its role does not exist yet.
                response = server.ask("POST", f"{collection}?dryRun=All", manifest, until=until, taken=range(400, 429))
                if response.status == 409:
                    raise FailedPrecondition(_NAME_TAKEN)
        except NothingDone as nothing:
            raise nothing.error from None

    def token(
        self, config: Config, account: Account, audiences: tuple[str, ...], ttl_s: int, selector: str, until: Deadline
    ) -> Token:
        """Request a token for a service account, first creating the account and its RBAC objects if it has a role.

        `selector` is a label selector that the namespace must match; empty allows any namespace.
        """
        server, tokens = _server(config), list[Token]()
        _check_namespace(server, account, selector, until)
        spec: dict[str, Any] = {"expirationSeconds": ttl_s} | ({"audiences": list(audiences)} if audiences else {})

        def request_token() -> None:
            path = f"{_service_accounts_path(account)}{quoted(account.name)}/token"
            response = server.ask("POST", path, {"spec": spec}, until=until).data
            status = response.get("status") or {}
            if not status.get("token"):
                raise Rejected("the Kubernetes API server returned no token")
            lifetime_s = int((response.get("spec") or {}).get("expirationSeconds") or ttl_s)
            tokens.append(Token(str(status["token"]), lifetime_s, status.get("expirationTimestamp")))

        if account.role:
            in_order(partial(_create_objects, server, account, until), request_token)
        else:
            request_token()
        return tokens[0]

    def remove(self, config: Config, account: Account, until: Deadline) -> bool:
        """Delete the objects created for an account, which invalidates its tokens. Return whether any was found."""
        server = _server(config)
        statuses = []

        def delete(collection: str) -> None:
            statuses.append(server.ask("DELETE", collection + quoted(account.name), until=until, taken=(404,)).status)

        attempt_all(partial(delete, collection) for collection, _ in _objects(account))
        return any(status != 404 for status in statuses)


def _check_namespace(server: Server, account: Account, selector: str, until: Deadline) -> None:
    if selector:
        namespace = server.ask("GET", f"/api/v1/namespaces{quoted(account.namespace)}", until=until).data
        if not matches_selector(selector, namespace.get("metadata", {}).get("labels") or {}):
            message = "the role does not allow this namespace: see allowed_kubernetes_namespace_selector"
            raise NothingDone(InvalidArgument(message, field="kubernetes_namespace"))


def _create_objects(server: Server, account: Account, until: Deadline) -> None:
    """Undo the creation here if a name is taken, because a revocation would also delete the other owner's object."""
    created: list[str] = []
    try:
        for collection, manifest in _objects(account):
            if server.ask("POST", collection, manifest, until=until, taken=(409,)).status == 409:
                break
            created.append(collection + quoted(account.name))
        else:
            return
    except NothingDone as nothing:
        if created:
            raise nothing.error from None
        raise
    attempt_all(partial(server.ask, "DELETE", path, until=until, taken=(404,)) for path in created)
    raise NothingDone(FailedPrecondition(_NAME_TAKEN))


def for_revocation(account: Account) -> Account:
    """Reduce an account to the fields needed to delete its objects."""
    rules: tuple[dict[str, Any], ...] = ({},) if account.rules else ()
    return msgspec.structs.replace(account, rules=rules, labels={}, annotations={})


def _service_accounts_path(account: Account) -> str:
    return f"/api/v1/namespaces{quoted(account.namespace)}/serviceaccounts"


def _objects(account: Account) -> list[tuple[str, dict[str, Any]]]:
    """Return the collection path and manifest of each object to create for an account, in creation order."""
    if not account.role:
        return []
    namespace = f"/apis/{_RBAC}/v1/namespaces{quoted(account.namespace)}"
    cluster_scope = f"/apis/{_RBAC}/v1"
    metadata: Mapping[str, Any] = {
        "name": account.name,
        "labels": {**account.labels, **_MANAGED_BY},
        "annotations": account.annotations,
    }
    binding = {
        "metadata": metadata,
        "roleRef": {"apiGroup": _RBAC, "kind": account.kind, "name": account.role},
        "subjects": [{"kind": "ServiceAccount", "name": account.name, "namespace": account.namespace}],
    }
    objects: list[tuple[str, dict[str, Any]]] = [(_service_accounts_path(account), {"metadata": metadata})]
    if account.rules:
        path = f"{cluster_scope}/clusterroles" if account.kind == CLUSTER_ROLE else f"{namespace}/roles"
        objects.append((path, {"metadata": metadata, "rules": list(account.rules)}))
    path = f"{cluster_scope}/clusterrolebindings" if account.everywhere else f"{namespace}/rolebindings"
    return [*objects, (path, binding)]


def _server(config: Config) -> Server:
    url, ca_pem, token = config.kubernetes_host or own_api_server(), config.kubernetes_ca_cert, ""
    if not config.disable_local_ca_jwt:
        ca_pem, token = read_pod_credentials(url, ca_pem)
    token = config.service_account_jwt or token
    if not url or not token:
        raise NothingDone(
            FailedPrecondition(
                "the engine has no API server or no token: write kubernetes_host and service_account_jwt to config."
                " The token of the node's own pod is used only for that pod's API server"
            )
        )
    return Server("the Kubernetes API server", url, ca_pem, {"Authorization": f"Bearer {token}"}, quotes_reasons=True)
