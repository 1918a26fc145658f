"""The Kubernetes engine's routes, compatible with Vault's. The API client is in `client.py`. Stored records:

config         the API server and the engine's token (`Config`)
roles/<name>   the service accounts for which tokens are issued (`Role`)
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.common import insecure
from holdfast.core.plugin import (
    Act,
    Boolean,
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.diagnostics import Finding, risk_findings
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.http_json import check_http_url, trust_of
from holdfast.core.plugin.helpers.label_selectors import Selector
from holdfast.core.plugin.helpers.partial_updates import changes, completed
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import ActContext, Threads
from holdfast.engines.kubernetes.client import CLUSTER_ROLE, ROLE, Account, Config, KubernetesClient, for_revocation
from holdfast.engines.kubernetes.manifests import Rules, parse_rules
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

CONFIG = "config"

TEMPLATE = (
    '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (unix_time) (random 24)'
    " | truncate 62 | lowercase }}"
)
"""Vault's default name template."""

_TOKEN_S_MIN = 600
"""The minimum token TTL that Kubernetes accepts."""

_SOURCES = ("service_account_name", "kubernetes_role_name", "generated_role_rules")

_CONFIG: Mapping[str, Field] = {
    "kubernetes_host": Text("The API server's URL, such as https://10.0.0.1:6443.", required=True),
    "kubernetes_ca_cert": Text("The CA certificate of the API server, in PEM.", bytes_max=64 * 1024),
    "service_account_jwt": Text(
        "The token that the engine uses. It must be allowed to create service account tokens.",
        bytes_max=64 * 1024,
        secret=True,
        pattern=r"\s*[\x21-\x7e]+\s*",
        rule="a token",
    ),
    "disable_local_ca_jwt": Boolean(
        "Accepted for compatibility: the credentials of the node's own pod are never used."
    ),
}
_NAMESPACE = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"

_ROLE: Mapping[str, Field] = {
    "allowed_kubernetes_namespaces": Texts("The namespaces in which tokens may be created. * allows all."),
    "allowed_kubernetes_namespace_selector": Selector(
        "A label selector for further namespaces in which tokens may be created."
    ),
    "service_account_name": Text("An existing service account to create tokens for."),
    "kubernetes_role_name": Text("An existing Role or ClusterRole to bind to generated service accounts."),
    "generated_role_rules": Rules("The rules of a generated role to bind to generated service accounts."),
    "kubernetes_role_type": Text("The kind of the role: Role or ClusterRole."),
    "name_template": Text("The template for the names of generated service accounts and roles.", bytes_max=2048),
    "token_default_ttl": Duration("The default TTL of tokens: at least ten minutes.", default=0),
    "token_max_ttl": Duration("The maximum TTL of tokens.", default=0),
    "token_default_audiences": Texts("The default audiences of tokens. If empty, the cluster's own audience."),
    "extra_labels": Metadata("Labels for the generated Kubernetes objects.", default=None),
    "extra_annotations": Metadata("Annotations for the generated Kubernetes objects.", default=None),
}
_CREDS: Mapping[str, Field] = {
    "kubernetes_namespace": Text(
        "The namespace of the token. Optional if the role allows only one.",
        pattern=_NAMESPACE,
        rule="the name of a namespace: up to 63 of a-z, 0-9 and -",
    ),
    "cluster_role_binding": Boolean(
        "Create a ClusterRoleBinding, which grants the role in all namespaces.", default=False
    ),
    "ttl": Duration("The TTL of the token.", default=0),
    "audiences": Texts("The audiences of the token."),
}
_IMPORTED_LEASE: Mapping[str, Field] = {
    "namespace": Text("The namespace of the service account.", required=True),
    "name": Text("The name of the generated objects; empty for a token of an existing service account."),
    "generated_role_type": Text("The kind of the generated role, if there is one.", choices=(ROLE, CLUSTER_ROLE)),
    "cluster_role_binding": Boolean("Whether the generated binding is a ClusterRoleBinding.", default=False),
}


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """A role, with Vault's fields. Durations are in seconds."""

    format: int = 1
    allowed_kubernetes_namespaces: tuple[str, ...] = ()
    allowed_kubernetes_namespace_selector: str = ""
    service_account_name: str = ""
    kubernetes_role_name: str = ""
    generated_role_rules: str = ""
    kubernetes_role_type: str = ROLE
    name_template: str = ""
    token_default_ttl: int = 0
    token_max_ttl: int = 0
    token_default_audiences: tuple[str, ...] = ()
    extra_labels: dict[str, str] = {}
    extra_annotations: dict[str, str] = {}


class _Roles(Folder[Role]):
    def to_response(self, name: str, record: Role) -> dict[str, Any]:
        return {"name": name, **super().to_response(name, record)}


_ROLES = _Roles("roles", Role)


class KubernetesEngine:
    """The Kubernetes secrets engine. All persistent state is in the storage view."""

    type = "kubernetes"
    help = "Dynamic Kubernetes service account tokens, compatible with Vault's Kubernetes engine."
    sole_routes = ("check", "config", "creds/{name}", "roles", "roles/{name}")
    imported_lease_fields = _IMPORTED_LEASE

    def __init__(self, cluster: KubernetesClient | None = None) -> None:
        self._cluster = cluster or KubernetesClient()
        self._threads = Threads("kubernetes")

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                CONFIG,
                {
                    Operation.READ: OperationSpec(self.read_config, "Read the configuration, without the token."),
                    Operation.UPDATE: OperationSpec(
                        self.write_config,
                        "Create or update the configuration. Omitted parameters keep their values.",
                        changes(_CONFIG),
                    ),
                    Operation.DELETE: OperationSpec(
                        self.delete_config, "Delete the connection to the Kubernetes API server."
                    ),
                },
                "The connection to the Kubernetes API server.",
            ),
            PathSpec(
                "check",
                {Operation.READ: OperationSpec(self.check, "Test the connection to the API server.", writes=True)},
                "Checks that the API server accepts the engine's token.",
            ),
            *_ROLES.record_paths(
                OperationSpec(
                    self.write_role, "Create or update the role. Omitted parameters keep their values.", changes(_ROLE)
                ),
                "A role: the service accounts for which tokens are created.",
            ),
            PathSpec(
                "creds/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        self.creds, "Generate a service account token for the role.", _CREDS, writes=True, in_turn=False
                    )
                },
                "Generates service account tokens.",
                captures=_ROLES.captures,
            ),
        )

    async def read_config(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Return the configuration, without the token."""
        config = await find(view, CONFIG, Config)
        if config is None:
            raise NotFound("the engine is not configured")
        data = {name: getattr(config, name) for name in ("kubernetes_host", "kubernetes_ca_cert")}
        return Response(data={**data, "disable_local_ca_jwt": True})

    async def write_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update the configuration. Changing the host requires a token, so the stored one is never sent
        elsewhere.
        """
        names = ("kubernetes_host", "kubernetes_ca_cert")
        before = await find(view, CONFIG, Config)
        ctx = completed(ctx, _CONFIG, {name: getattr(before, name) for name in names} if before else None)
        host = check_http_url(ctx.data["kubernetes_host"].strip(), "kubernetes_host")
        trust_of(ctx.data["kubernetes_ca_cert"], "kubernetes_ca_cert")
        token = ctx.data["service_account_jwt"]
        if not token and before is not None:
            if before.kubernetes_host != host:
                raise InvalidArgument(
                    "service_account_jwt is missing: send it whenever kubernetes_host changes",
                    field="service_account_jwt",
                )
            token = before.service_account_jwt
        if not token:
            raise InvalidArgument(
                "service_account_jwt is missing: the credentials of the node's own pod are never used",
                field="service_account_jwt",
            )
        ca_pem, warnings = ctx.data["kubernetes_ca_cert"], insecure.accept(insecure.url_risks("kubernetes_host", host))
        save(view, CONFIG, Config(kubernetes_host=host, kubernetes_ca_cert=ca_pem, service_account_jwt=token.strip()))
        return Response(warnings=warnings)

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings."""
        if (config := await find(view, CONFIG, Config)) is not None:
            for finding in risk_findings("config", insecure.url_risks("kubernetes_host", config.kubernetes_host)):
                yield finding

    async def delete_config(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Delete the configuration, if it exists."""
        view.delete(CONFIG)
        return Response()

    async def check(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Verify that the API server allows the engine to create tokens."""
        config = await _config(view)

        async def do(context: ActContext) -> None:
            await self._threads(self._cluster.check, config, context.until)

        return Response(act=Act(do=do))

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role. Omitted parameters keep their values."""
        before = await _ROLES.find(ctx, view)
        ctx = completed(ctx, _ROLE, before)
        parameters = {key: value for key, value in ctx.data.items() if value}
        if not parameters.keys() & {"allowed_kubernetes_namespaces", "allowed_kubernetes_namespace_selector"}:
            raise InvalidArgument(
                "allowed_kubernetes_namespaces is missing: list namespaces, or use * for all",
                field="allowed_kubernetes_namespaces",
            )
        if not all(
            namespace == "*" or re.fullmatch(_NAMESPACE, namespace)
            for namespace in parameters.get("allowed_kubernetes_namespaces", ())
        ):
            raise InvalidArgument(
                "allowed_kubernetes_namespaces must contain namespace names or *; to select namespaces by"
                " label, use allowed_kubernetes_namespace_selector",
                field="allowed_kubernetes_namespaces",
            )
        if len(parameters.keys() & set(_SOURCES)) != 1:
            raise InvalidArgument(f"send exactly one of {', '.join(_SOURCES)}", field=_SOURCES[0])
        kinds = {kind.lower(): kind for kind in (ROLE, CLUSTER_ROLE)}
        kind = kinds.get(parameters.pop("kubernetes_role_type", ROLE).lower())
        if kind is None:
            raise InvalidArgument("kubernetes_role_type must be Role or ClusterRole", field="kubernetes_role_type")
        role = Role(kubernetes_role_type=kind, **parameters)
        if role.token_max_ttl and role.token_default_ttl > role.token_max_ttl:
            raise InvalidArgument("token_default_ttl must not be longer than token_max_ttl", field="token_default_ttl")
        if role.name_template:
            usernames.check(role.name_template)
        _ROLES.save(ctx, view, role)
        return Response()

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate a service account token for a role."""
        role = await _ROLES.load(ctx, view)
        config = await _config(view)
        allowed = role.allowed_kubernetes_namespaces
        namespace = ctx.data["kubernetes_namespace"] or (allowed[0] if len(allowed) == 1 and allowed[0] != "*" else "")
        by_name = namespace in allowed or "*" in allowed
        if not namespace or not (by_name or role.allowed_kubernetes_namespace_selector):
            raise InvalidArgument(
                "kubernetes_namespace must be a namespace that the role allows", field="kubernetes_namespace"
            )
        ttl_s = ctx.data["ttl"] or role.token_default_ttl
        capped = bool(role.token_max_ttl) and ttl_s > role.token_max_ttl
        ttl_s = role.token_max_ttl if capped else ttl_s
        if 0 < ttl_s < _TOKEN_S_MIN:
            raise InvalidArgument("the ttl of a Kubernetes token must be at least ten minutes", field="ttl")
        limit_s = min(role.token_max_ttl or ctx.longest_ttl_s, ctx.mount_max_ttl_s or ctx.longest_ttl_s)
        if role.service_account_name and limit_s < _TOKEN_S_MIN:
            raise InvalidArgument(
                "a token of an existing service account cannot be revoked and is valid for at least ten minutes: raise"
                " token_max_ttl and the mount's max_lease_ttl",
                field="ttl",
            )
        account = self._account(ctx, role, namespace)
        audiences = ctx.data["audiences"] or role.token_default_audiences
        selector = "" if by_name else role.allowed_kubernetes_namespace_selector

        async def make(context: ActContext) -> Mapping[str, str]:
            remaining_s = int(((context.lease_ends or ctx.now) - ctx.now).total_seconds())
            token_ttl_s = max(_TOKEN_S_MIN, remaining_s)
            token = await self._threads(
                self._cluster.token, config, account, audiences, token_ttl_s, selector, context.until
            )
            return {"service_account_token": token}

        return Response(
            data={"service_account_name": account.name, "service_account_namespace": namespace},
            lease=NewLease(
                ttl_s=ttl_s,
                max_ttl_s=role.token_max_ttl,
                renewable=False,
                private={"account": msgspec.to_builtins(for_revocation(account))} if account.role else {},
            ),
            act=Act(do=make),
            warnings=("the token's TTL was reduced to token_max_ttl",) if capped else (),
        )

    def _account(self, ctx: HandlerContext, role: Role, namespace: str) -> Account:
        cluster_wide = ctx.data["cluster_role_binding"]
        if cluster_wide and (role.service_account_name or role.kubernetes_role_type != CLUSTER_ROLE):
            raise InvalidArgument(
                "cluster_role_binding requires a role whose kubernetes_role_type is ClusterRole",
                field="cluster_role_binding",
            )
        if role.service_account_name:
            return Account(namespace=namespace, name=role.service_account_name)
        role_name = ctx.fields["name"]
        template_data = usernames.TemplateData(ctx.caller.display_name or "token", role_name, ctx.now, ctx.random_bytes)
        generated = usernames.generate(role.name_template or TEMPLATE, template_data, length_max=63)
        name = re.sub("[^a-z0-9.-]", "-", generated.lower()).strip(".-")
        rules = tuple(parse_rules(role.generated_role_rules)) if role.generated_role_rules else ()
        return Account(
            namespace=namespace,
            name=name,
            role=role.kubernetes_role_name or name,
            kind=role.kubernetes_role_type,
            rules=rules,
            everywhere=cluster_wide,
            labels=role.extra_labels,
            annotations=role.extra_annotations,
        )

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:  # noqa: ARG002
        """Return the private data of an imported token's lease: the objects that its revocation deletes."""
        data = lease.data
        if not data["name"]:
            return {}
        account = Account(
            namespace=data["namespace"],
            name=data["name"],
            role=data["name"],
            kind=data["generated_role_type"] or ROLE,
            rules=({},) if data["generated_role_type"] else (),
            everywhere=data["cluster_role_binding"],
        )
        return {"account": msgspec.to_builtins(account)}

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the objects created for a token. A token of an existing account cannot be revoked and only expires."""
        if "account" not in context.private:
            return
        account = msgspec.convert(context.private["account"], Account)
        await self._threads.undo(self._cluster.remove, await _config(view), account)


async def _config(view: StorageView) -> Config:
    config = await find(view, CONFIG, Config)
    if config is None:
        raise FailedPrecondition("no API server is configured: write kubernetes_host and service_account_jwt to config")
    return config
