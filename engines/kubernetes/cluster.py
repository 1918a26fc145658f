"""What the engine asks of a Kubernetes API server.

Every function blocks, asks its deadline right before anything is sent, and raises NothingDone where surely nothing was
done.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

import msgspec

from holdfast.core.plugin.acting import Deadline, NothingDone, in_order
from holdfast.core.plugin.helpers.http_json import Server, quoted
from holdfast.engines.kubernetes.manifests import selects
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable

ROLE, CLUSTER_ROLE = "Role", "ClusterRole"

_REVIEW = "authorization.k8s.io/v1/selfsubjectaccessreviews"
_RBAC = "rbac.authorization.k8s.io"
_MADE_BY = {"app.kubernetes.io/managed-by": "Holdfast"}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """Members as Vault's."""

    format: int = 1
    kubernetes_host: str
    kubernetes_ca_cert: str = ""
    service_account_jwt: str = ""

    def __repr__(self) -> str:
        return "<Config>"


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """A service account, and what is made for it.

    role: the name of the role that it is bound to; empty for an account that is there already. kind: of that role, ROLE
    or CLUSTER_ROLE. rules: where that role is made, too. everywhere: whether it is bound in all namespaces."""

    namespace: str
    name: str
    role: str = ""
    kind: str = ROLE
    rules: tuple[dict[str, Any], ...] = ()
    everywhere: bool = False
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class Cluster:
    """A cluster, as a configuration says."""

    def check(self, config: Config, until: Deadline) -> None:
        """Raise what hinders it from making tokens."""
        asked = {"verb": "create", "resource": "serviceaccounts", "subresource": "token"}
        review = {"spec": {"resourceAttributes": asked}}
        found = _server(config).ask("POST", f"/apis/{_REVIEW}", review, until=until).data
        if not (found.get("status") or {}).get("allowed"):
            raise FailedPrecondition("the API server does not let service_account_jwt create serviceaccounts/token")

    def token(
        self, config: Config, account: Account, audiences: tuple[str, ...], ttl_s: int, selector: str, until: Deadline
    ) -> str:
        """A token of an account, which is made first where it has a role. selector: what the labels of its namespace
        have to be like; empty for any."""
        server, made = _server(config), list[str]()
        if selector:
            found = server.ask("GET", f"/api/v1/namespaces{quoted(account.namespace)}", until=until).data
            if not selects(selector, found.get("metadata", {}).get("labels") or {}):
                refusal = "the role does not allow this namespace: see allowed_kubernetes_namespace_selector"
                raise NothingDone(InvalidArgument(refusal, field="kubernetes_namespace"))
        spec: dict[str, Any] = {"expirationSeconds": ttl_s} | ({"audiences": list(audiences)} if audiences else {})

        def ask_for_it() -> None:
            path = f"{_accounts(account)}{quoted(account.name)}/token"
            status = server.ask("POST", path, {"spec": spec}, until=until).data.get("status") or {}
            if not status.get("token"):
                raise Unavailable("the Kubernetes API server returned no token")
            made.append(str(status["token"]))

        in_order(
            *(partial(server.ask, "POST", path, body, until=until) for path, body in _objects(account)), ask_for_it
        )
        return made[0]

    def remove(self, config: Config, account: Account, until: Deadline) -> None:
        """Remove what was made for an account, whatever of it there is. Its tokens end with it."""
        server = _server(config)
        for path, body in _objects(account):
            name = quoted(body["metadata"]["name"])
            server.ask("DELETE", f"{path}{name}", until=until, taken=(404,))


def traces(account: Account) -> Account:
    """What has to be known to remove it."""
    rules: tuple[dict[str, Any], ...] = ({},) if account.rules else ()
    return msgspec.structs.replace(account, rules=rules, labels={}, annotations={})


def _accounts(account: Account) -> str:
    return f"/api/v1/namespaces{quoted(account.namespace)}/serviceaccounts"


def _objects(account: Account) -> list[tuple[str, dict[str, Any]]]:
    """What is made for an account, in its order: the paths of the collections, and the objects."""
    if not account.role:
        return []
    namespace = f"/apis/{_RBAC}/v1/namespaces{quoted(account.namespace)}"
    everywhere = f"/apis/{_RBAC}/v1"
    metadata: Mapping[str, Any] = {
        "name": account.name, "labels": {**account.labels, **_MADE_BY}, "annotations": account.annotations,
    }  # fmt: skip
    binding = {
        "metadata": metadata,
        "roleRef": {"apiGroup": _RBAC, "kind": account.kind, "name": account.role},
        "subjects": [{"kind": "ServiceAccount", "name": account.name, "namespace": account.namespace}],
    }
    objects: list[tuple[str, dict[str, Any]]] = [(_accounts(account), {"metadata": metadata})]
    if account.rules:
        path = f"{everywhere}/clusterroles" if account.kind == CLUSTER_ROLE else f"{namespace}/roles"
        objects.append((path, {"metadata": metadata, "rules": list(account.rules)}))
    path = f"{everywhere}/clusterrolebindings" if account.everywhere else f"{namespace}/rolebindings"
    return [*objects, (path, binding)]


def _server(config: Config) -> Server:
    shown = {"Authorization": f"Bearer {config.service_account_jwt}"}
    return Server("the Kubernetes API server", config.kubernetes_host, config.kubernetes_ca_cert, shown)
