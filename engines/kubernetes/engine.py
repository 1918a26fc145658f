"""The Kubernetes engine's routes, compatible with Vault's. The API client is in `client.py`. Stored records:

config         the API server and the engine's token (`Config`)
roles/<name>   the service accounts for which tokens are issued (`Role`)
"""

import re
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Annotated, Any

import msgspec

from holdfast.common import insecure
from holdfast.core.leases.repointing import Repointing
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Written, parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.credentials import issuing_server, usernames
from holdfast.core.plugin.helpers.http_json import check_http_url, trust_of
from holdfast.core.plugin.helpers.label_selectors import Selector
from holdfast.core.plugin.helpers.provider_expiry import limit_lifetime
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext
from holdfast.core.plugin.presentation import UNCONFIRMED, EnginePresentation, Format, masked, unmasked
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, SideEffectContext, Threads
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

_NAMESPACE = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"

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
    "audiences": Texts("The audiences of the token.", if_empty=IfEmpty.EVERYTHING),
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
    allowed_kubernetes_namespaces: Annotated[
        tuple[str, ...], Texts("The namespaces in which tokens may be created. * allows all.", if_empty=IfEmpty.NOTHING)
    ] = ()
    allowed_kubernetes_namespace_selector: Annotated[
        str, Selector("A label selector for further namespaces in which tokens may be created.", null_value="")
    ] = ""
    service_account_name: Annotated[str, Text("An existing service account to create tokens for.")] = ""
    kubernetes_role_name: Annotated[
        str, Text("An existing Role or ClusterRole to bind to generated service accounts.")
    ] = ""
    generated_role_rules: Annotated[
        str,
        Rules("The rules of a generated role to bind to generated service accounts.", value_format=Format.MULTILINE),
    ] = ""
    kubernetes_role_type: Annotated[str, Text("The kind of the role: Role or ClusterRole.")] = ROLE
    name_template: Annotated[
        str, Text("The template for the names of generated service accounts and roles.", bytes_max=2048)
    ] = ""
    token_default_ttl: Annotated[int, Duration("The default TTL of tokens: at least ten minutes.")] = 0
    token_max_ttl: Annotated[int, Duration("The maximum TTL of tokens.")] = 0
    token_default_audiences: Annotated[
        tuple[str, ...],
        Texts("The default audiences of tokens. If empty, the cluster's own audience.", if_empty=IfEmpty.EVERYTHING),
        NULL_UNTIL_WRITTEN,
    ] = ()
    extra_labels: Annotated[
        dict[str, str], Metadata("Labels for the generated Kubernetes objects."), NULL_UNTIL_WRITTEN
    ] = {}
    extra_annotations: Annotated[
        dict[str, str], Metadata("Annotations for the generated Kubernetes objects."), NULL_UNTIL_WRITTEN
    ] = {}
    written: Written = ()

    def risks(self) -> list[insecure.Risk]:
        """Return the role's unwise settings. Raises InvalidArgument for an invalid template."""
        risks = usernames.risks(self.name_template, name="name_template")
        if not all(name == "*" or re.fullmatch(_NAMESPACE, name) for name in self.allowed_kubernetes_namespaces):
            problem = "an entry of allowed_kubernetes_namespaces can never match, because it is neither a name nor *"
            remedy = "list the names, or select namespaces by label with allowed_kubernetes_namespace_selector"
            risks.append(insecure.Risk("allowed_kubernetes_namespaces", problem, remedy))
        return risks


class _Roles(Folder[Role]):
    def to_response(self, name: str, record: Role) -> dict[str, Any]:
        return {"name": name, **response(record)}


_ROLES = _Roles("roles", Role)


async def _find_server(context: LeaseContext, view: StorageView) -> str | None:
    return await deleted_connections.find_address(context, view, CONFIG, Config, lambda config: config.kubernetes_host)


class KubernetesEngine:
    """The Kubernetes secrets engine. All persistent state is in the storage view."""

    type = "kubernetes"
    layout = Layout(ObjectKind("role", "roles/"), ObjectKind("configuration", "config"))
    help = "Dynamic Kubernetes service account tokens, compatible with Vault's Kubernetes engine."
    presentation = EnginePresentation(
        response_fields=(
            *unmasked("name service_account_name service_account_namespace can_create_tokens"),
            *masked("service_account_token"),
        )
    )
    external_state = ExternalState(find_server=_find_server)
    attention = (check_trusted(CONFIG, Config, lambda config: config.kubernetes_ca_cert),)
    sole_routes = ("check", "config", "creds/{name}", "roles", "roles/{name}")
    imported_lease_fields = _IMPORTED_LEASE

    def __init__(self, cluster: KubernetesClient | None = None) -> None:
        self._cluster = cluster or KubernetesClient()
        self._threads = Threads()

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                CONFIG,
                {
                    Operation.READ: OperationSpec(self.read_config, "Read the configuration, without the token."),
                    Operation.UPDATE: OperationSpec(
                        self.write_config,
                        "Create or update the configuration. Omitted parameters keep their values.",
                        parameters(Config),
                    ),
                    Operation.DELETE: OperationSpec(
                        self.delete_config, "Delete the connection to the Kubernetes API server."
                    ),
                },
                "The connection to the Kubernetes API server.",
                null_clears=True,
            ),
            PathSpec(
                "check",
                {
                    Operation.READ: OperationSpec(
                        self.check, "Test the connection to the API server.", writes=True, presentation=UNCONFIRMED
                    )
                },
                "Checks that the API server accepts the engine's token.",
            ),
            *_ROLES.record_paths(
                OperationSpec(
                    self.write_role,
                    "Create or update the role. Omitted parameters keep their values.",
                    parameters(Role),
                ),
                "A role: the service accounts for which tokens are created.",
            ),
            PathSpec(
                "creds/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        self.creds,
                        "Generate a service account token for the role.",
                        _CREDS,
                        writes=True,
                        serialize=False,
                        calls_external=True,
                        presentation=UNCONFIRMED,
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
        return Response(data=response(config))

    async def write_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update the configuration. Changing the host requires a token, so the stored one is never sent
        elsewhere.
        """
        before = await find(view, CONFIG, Config) or Config(disable_local_ca_jwt=False)
        token = (ctx.data["service_account_jwt"] or "").strip()
        config = updated(before, ctx.data, service_account_jwt=token or before.service_account_jwt)
        config = msgspec.structs.replace(config, kubernetes_host=config.kubernetes_host.strip())
        if config.kubernetes_host:
            check_http_url(config.kubernetes_host, "kubernetes_host")
        trust_of(config.kubernetes_ca_cert, "kubernetes_ca_cert")
        if before.service_account_jwt and not token and before.kubernetes_host != config.kubernetes_host:
            raise InvalidArgument(
                "service_account_jwt is missing: send it whenever kubernetes_host changes", field="service_account_jwt"
            )
        if not ctx.vault_mode:  # using the node's own pod would widen the right to write this path
            for name in ("kubernetes_host", "service_account_jwt"):
                if not getattr(config, name):
                    raise InvalidArgument(
                        f"{name} is missing: send it, or turn on Vault mode to use the node's own pod", field=name
                    )
        warnings = insecure.accept(_config_risks(config))
        if await _lacks_identity(view, config):
            warnings += (cloud_identity.NOT_ALLOWED,)
        if before.kubernetes_host != config.kubernetes_host and await view.get(CONFIG) is not None:
            previous = before.kubernetes_host or "the node's own cluster"
            repointing = Repointing(previous=previous, account_fields=(("account", "name"),))
            warnings += await repointing.warn(view)
            await repointing.save(view)
        save(view, CONFIG, config)
        return Response(warnings=warnings)

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects(f"{_ROLES.path}/", Role))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings and retained connections."""
        async for finding in deleted_connections.diagnose(view):
            yield finding
        if (config := await find(view, CONFIG, Config)) is not None:
            for finding in risk_findings("config", _config_risks(config)):
                yield finding
        async for name, role in stored_records(view, _ROLES.path, Role):
            for finding in risk_findings(f"{_ROLES.path}/{name}", role.risks()):
                yield finding

    async def delete_config(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Delete the configuration, if it exists."""
        await deleted_connections.retain(view, CONFIG)
        view.delete(CONFIG)
        return Response()

    async def check(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Verify that the API server allows the engine to create tokens. Vault's API has no body for a success."""
        config = await _config(view)

        async def do(context: SideEffectContext) -> None:
            await self._threads(self._cluster.check, config, context.until)

        return Response(data=None if ctx.vault_api else {"can_create_tokens": True}, act=SideEffect(do=do))

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role. Omitted parameters keep their values."""
        role = updated(await _ROLES.find(ctx, view) or Role, ctx.data)
        if not (role.allowed_kubernetes_namespaces or role.allowed_kubernetes_namespace_selector):
            raise InvalidArgument(
                "one (at least) of allowed_kubernetes_namespaces or allowed_kubernetes_namespace_selector must be set:"
                " list namespaces, or use * for all",
                field="allowed_kubernetes_namespaces",
            )
        if sum(bool(getattr(role, name)) for name in _SOURCES) != 1:
            raise InvalidArgument(
                "one (and only one) of service_account_name, kubernetes_role_name or generated_role_rules must be set",
                field=_SOURCES[0],
            )
        kinds = {"": ROLE} | {kind.lower(): kind for kind in (ROLE, CLUSTER_ROLE)}
        if (kind := kinds.get(role.kubernetes_role_type.lower())) is None:
            raise InvalidArgument(
                "kubernetes_role_type must be either 'Role' or 'ClusterRole'", field="kubernetes_role_type"
            )
        if role.token_max_ttl and role.token_default_ttl > role.token_max_ttl:
            raise InvalidArgument("token_default_ttl cannot be greater than token_max_ttl", field="token_default_ttl")
        namespaces = tuple(sorted({name.lower() for name in role.allowed_kubernetes_namespaces}))
        role = msgspec.structs.replace(role, kubernetes_role_type=kind, allowed_kubernetes_namespaces=namespaces)
        warnings = insecure.accept(role.risks())
        _ROLES.save(ctx, view, role)
        return Response(warnings=warnings)

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate a service account token for a role."""
        role = await _ROLES.load(ctx, view)
        if insecure.is_forbidden():
            insecure.enforce(role.risks())
        config = await _config(view)
        allowed = role.allowed_kubernetes_namespaces
        namespace = ctx.data["kubernetes_namespace"] or (allowed[0] if len(allowed) == 1 and allowed[0] != "*" else "")
        by_name = namespace in allowed or "*" in allowed
        if not re.fullmatch(_NAMESPACE, namespace) or not (by_name or role.allowed_kubernetes_namespace_selector):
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
        account = self._plan_account(ctx, role, namespace)
        audiences = ctx.data["audiences"] or role.token_default_audiences
        selector = "" if by_name else role.allowed_kubernetes_namespace_selector
        if account.role and usernames.risks(role.name_template):
            await ctx.compute(partial(self._cluster.check_name, config, account, selector, Deadline(SIDE_EFFECT_S)))
        lifetime_s = 0

        async def make(context: SideEffectContext) -> Mapping[str, str]:
            nonlocal lifetime_s
            remaining_s = round(((context.lease_expires_at or ctx.now) - ctx.now).total_seconds())
            token_ttl_s = max(_TOKEN_S_MIN, remaining_s)
            token = await self._threads(
                self._cluster.token, config, account, audiences, token_ttl_s, selector, context.until
            )
            lifetime_s = limit_lifetime(token.lifetime_s, token.expiry, ctx.now)
            return {"service_account_token": token.jwt}

        private = (
            {"account": msgspec.to_builtins(for_revocation(account))}
            if account.role
            else {"lifetime_s": max(_TOKEN_S_MIN, ttl_s)}
        )
        private |= issuing_server.lease_data(config.kubernetes_host)
        return Response(
            data={"service_account_name": account.name, "service_account_namespace": namespace},
            lease=NewLease(
                ttl_s=ttl_s,
                max_ttl_s=role.token_max_ttl,
                renewable=False,
                private=private | await deleted_connections.lease_data(view),
            ),
            act=SideEffect(do=make, lifetime_s=lambda: lifetime_s),
            warnings=("the token's TTL was reduced to token_max_ttl",) if capped else (),
        )

    def _plan_account(self, ctx: HandlerContext, role: Role, namespace: str) -> Account:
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
            remedy = "delete the service account and create it again, which ends all its tokens"
            lifetime_s = context.private.get("lifetime_s", context.ttl_s)
            context.report_remnant("a token of an existing service account", remedy, lifetime_s)
            return
        account = msgspec.convert(context.private["account"], Account)
        config = await deleted_connections.find_for_revocation(
            context, view, CONFIG, Config, lambda config: config.kubernetes_host
        )
        config = _require_usable(config)
        if await _lacks_identity(view, config):  # another server's lease may name any object
            issuing_server.check_absence(context.private, config.kubernetes_host)
        if not await self._threads.undo(self._cluster.remove, config, account):
            issuing_server.check_absence(context.private, config.kubernetes_host)


def _config_risks(config: Config) -> list[insecure.Risk]:
    risks = insecure.url_risks("kubernetes_host", config.kubernetes_host)
    if not config.service_account_jwt and not config.disable_local_ca_jwt:
        problem = "the engine uses the token of the node's own pod, whose rights every writer of a role can then use"
        risks.append(insecure.Risk("service_account_jwt", problem, "set service_account_jwt"))
    return risks


async def _config(view: StorageView) -> Config:
    config = _require_usable(await find(view, CONFIG, Config))
    if await _lacks_identity(view, config):
        raise FailedPrecondition(cloud_identity.NOT_ALLOWED)
    return config


async def _lacks_identity(view: StorageView, config: Config) -> bool:
    """Return whether the configuration needs the token of the node's pod, and the mount may not use it."""
    return not (config.service_account_jwt or config.disable_local_ca_jwt or await cloud_identity.is_allowed(view))


def _require_usable(config: Config | None) -> Config:
    if config is None:
        raise FailedPrecondition("no API server is configured: write kubernetes_host and service_account_jwt to config")
    insecure.enforce(_config_risks(config))
    return config
