"""The AWS engine's routes, compatible with Vault's.

The AWS client is in `client.py`, root key rotation in `rotate_root.py` and static roles in `static_creds.py`.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.common import insecure
from holdfast.core.namespaces import cloud_identity
from holdfast.core.outbound.caller import in_lane
from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
    obligations,
)
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.effects import Effect, vault_routes, with_effects
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.helpers.credentials import issuing_server, usernames
from holdfast.core.plugin.helpers.credentials.root_settings import NO_SCHEDULED_ROTATION, NO_WORKLOAD_IDENTITY
from holdfast.core.plugin.helpers.due_index import AGAIN_S, DUE, do_first_due
from holdfast.core.plugin.helpers.http_json import check_http_url
from holdfast.core.plugin.helpers.provider_expiry import limit_lifetime
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.internal.needs import BOTOCORE
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext, RenewalRejected, limit_renewal
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import (
    ROTATION_FIELDS,
    UNCONFIRMED,
    EnginePresentation,
    Format,
    masked,
    unmasked,
)
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.removals import Removal, Removals
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, SideEffectContext, Threads
from holdfast.engines.aws.client import AwsClient, StsRequest
from holdfast.engines.aws.external_state import ROOT_KEY, find_server
from holdfast.engines.aws.obligations import (
    CONSISTENT_AFTER_S,
    OBLIGATIONS,
    ROOT_PATH,
    describe_in_use,
    is_in_use,
    rotation_name,
    user_obligation,
)
from holdfast.engines.aws.records import (
    ASSUMED,
    CONFIG,
    FEDERATED,
    LEASE,
    ROLES,
    ROOT,
    SESSION,
    STATIC,
    USER,
    USERS,
    LeaseConfig,
    Role,
    RootConfig,
    load_root,
    load_root_for_issuing,
)
from holdfast.engines.aws.roles import Roles, check_issuable, role_risks
from holdfast.engines.aws.rotate_root import RootKey
from holdfast.engines.aws.static_creds import StaticRoles
from holdfast.proto.errors import InvalidArgument, NotFound

TEMPLATE = (
    '{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s"  (unix_time) (random 20) | truncate 32 }}{{ else }}'
    '{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) (random 20)'
    " | truncate 64 }}{{ end }}"
)
"""Vault's default username template."""

_TOKEN_S = 3600
_TOKEN_S_MIN = 900
_TOKEN_S_MAX = {ASSUMED: 12 * 3600, FEDERATED: 36 * 3600, SESSION: 36 * 3600}
"""The default, minimum and maximum TTLs of STS credentials."""

_LEASE: Mapping[str, Field] = {
    "lease": Duration("The initial TTL of an IAM user's lease.", required=True),
    "lease_max": Duration("The maximum TTL of the lease, including renewals.", required=True),
}
_CREDS: Mapping[str, Field] = {
    "ttl": Duration("The TTL of STS credentials."),
    "role_arn": Text("The ARN of the IAM role to assume: one of the role's role_arns."),
    "role_session_name": Text(
        "The session name, for assumed_role only.", pattern=r"[\w+=,.@-]{2,64}", rule="2 to 64 letters or =,.@-"
    ),
    "mfa_code": Text("The current code of the MFA device.", pattern=r"\d{6}", rule="6 digits"),
}

_EFFECTS = tuple(
    Effect("role.generate_credentials", f"{operation} creds/{{name}}", vault_routes(f"{operation} sts/{{name}}"))
    for operation in ("read", "update")
)


class AwsEngine:
    """The AWS secrets engine. All persistent state is in the storage view."""

    type = "aws"
    layout = Layout(
        ObjectKind("role", "roles/"), ObjectKind("role", "static-roles/"), ObjectKind("configuration", "config/")
    )
    help = "Dynamic AWS credentials, compatible with Vault's AWS engine."
    presentation = EnginePresentation(
        response_fields=(
            *unmasked("access_key"),
            *masked("secret_key session_token security_token"),
            *unmasked("arn name id assume_role_arn assume_role_session_name external_id identity_token_audience"),
            *unmasked("ttl", Format.DURATION),
            *unmasked("expiration", Format.TIME),
            *ROTATION_FIELDS,
        )
    )
    sole_routes = (
        "config/lease",
        "config/root",
        "config/rotate-root",
        "roles",
        "roles/{name}",
        "static-creds/{name}",
        "static-roles",
        "static-roles/{name}",
    )
    period_s = 10
    work_folders = (DUE,)
    imported_lease_fields: Mapping[str, Field] = {"username": Text("The name of the IAM user; empty for STS.")}

    def __init__(self, cloud: AwsClient | None = None) -> None:
        self._cloud = cloud or AwsClient()
        self._threads = Threads()
        self._roles = Roles(ROLES, Role)
        self._root = RootKey(self._cloud, self._threads)
        self._static = StaticRoles(self._cloud, self._threads)
        self.external_state = ExternalState(rotated=(ROOT_KEY, self._static.rotated_records), find_server=find_server)
        self.removals = Removals(
            store=OBLIGATIONS,
            config_path=ROOT_PATH,
            remove=self._remove,
            is_in_use=is_in_use,
            describe_in_use=describe_in_use,
            reports_rotation_at_once=True,
        )
        self.attention = (self._static.attention, *self.removals.attention())

    def paths(self) -> Sequence[PathSpec]:
        role = self._roles.captures
        creds = {
            Operation.READ: OperationSpec(
                self.creds,
                "Generate AWS credentials for the role.",
                _CREDS,
                writes=True,
                serialize=False,
                presentation=UNCONFIRMED,
            ),
            Operation.UPDATE: OperationSpec(
                self.creds,
                "Generate AWS credentials for the role.",
                _CREDS,
                writes=True,
                serialize=False,
                presentation=UNCONFIRMED,
            ),
        }
        paths = (
            PathSpec(
                "config/root",
                {
                    Operation.READ: OperationSpec(self.read_root, "Read the configuration, without the secret key."),
                    Operation.UPDATE: OperationSpec(
                        self.write_root,
                        "Create or update the configuration. Omitted parameters keep their values.",
                        parameters(RootConfig),
                    ),
                },
                "The credentials and endpoints that the engine uses to call AWS.",
                null_clears=True,
            ),
            PathSpec(
                "config/lease",
                {
                    Operation.READ: OperationSpec(self.read_lease, "Read the lease configuration."),
                    Operation.UPDATE: OperationSpec(self.write_lease, "Write the lease configuration.", _LEASE),
                },
                "The lease TTLs of IAM users.",
                null_clears=True,
            ),
            PathSpec(
                "config/rotate-root",
                {
                    Operation.UPDATE: OperationSpec(
                        self._root.rotate, "Rotate the engine's access key. The new secret key is never returned."
                    )
                },
                "Rotates the engine's own access key.",
            ),
            *self._roles.paths(),
            PathSpec("creds/{name}", creds, "Generates AWS credentials.", captures=role),
            PathSpec(
                "sts/{name}",
                creds,
                "Generates AWS credentials, preferring STS if the role allows several types.",
                captures=role,
            ),
            *self._static.paths(),
        )
        return with_effects(paths, _EFFECTS)

    # --- configuration

    async def read_root(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Return the root configuration in Vault's format, without the secret key."""
        root = await find(view, f"{CONFIG}/{ROOT}", RootConfig)
        if root is None:
            raise NotFound("the engine is not configured")
        data = {**NO_SCHEDULED_ROTATION, **NO_WORKLOAD_IDENTITY, **response(root)}
        return Response(data=data | {"username_template": root.username_template or TEMPLATE})

    async def write_root(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update the root configuration. Omitted parameters keep their values."""
        before = await load_root(view)
        root = updated(before, ctx.data)
        if before.access_key != root.access_key:
            secret_key = ctx.data["secret_key"] or ""
            root = msgspec.structs.replace(root, secret_key=secret_key, changing=0, retired="", retired_secret="")
        warnings = insecure.accept(_root_risks(root))
        if not root.access_key and not await cloud_identity.is_allowed(view):
            if before.access_key:  # its leases, which may name any user, would be revoked as the node
                raise InvalidArgument(cloud_identity.NOT_ALLOWED, field="access_key")
            warnings += (cloud_identity.NOT_ALLOWED,)
        if len(root.sts_fallback_endpoints) != len(root.sts_fallback_regions):
            raise InvalidArgument(
                "sts_fallback_regions must have one region for each of sts_fallback_endpoints",
                field="sts_fallback_regions",
            )
        save(view, f"{CONFIG}/{ROOT}", root)
        return Response(warnings=warnings)

    @property
    def inventory(self) -> Inventory:
        """The roles, and AWS's library."""
        return Inventory(StoredObjects(f"{ROLES}/", Role), needs=[BOTOCORE])

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings."""
        root = await find(view, f"{CONFIG}/{ROOT}", RootConfig) or RootConfig()
        for finding in risk_findings("config/root", _root_risks(root)):
            yield finding
        async for name, role in stored_records(view, ROLES, Role):
            for finding in risk_findings(f"{ROLES}/{name}", role_risks(role)):
                yield finding

    async def read_lease(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Return the lease configuration in Vault's format."""
        lease = await find(view, f"{CONFIG}/{LEASE}", LeaseConfig)
        if lease is None:
            raise NotFound("no lease configuration exists")
        return Response(data={"lease": go_duration(lease.lease), "lease_max": go_duration(lease.lease_max)})

    async def write_lease(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write the lease configuration, which applies to all roles."""
        save(view, f"{CONFIG}/{LEASE}", LeaseConfig(**ctx.data))
        return Response()

    # --- credentials

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate credentials for a role: an IAM user with an access key, or STS credentials."""
        name = ctx.fields["name"]
        role = await self._roles.load(ctx, view)
        insecure.enforce(role_risks(role))
        check_issuable(role)
        root = await load_root_for_issuing(view)
        kinds = role.credential_types
        kind = kinds[-1] if ctx.path.startswith("sts/") else kinds[0]
        if role.has_one_path and not ctx.path.startswith(path := "creds/" if kind == USER else "sts/"):
            raise InvalidArgument(f"a role that was written with arn issues {kind} only at {path}: use that path")
        template_data = usernames.TemplateData(
            ctx.caller.display_name or "token",
            name,
            ctx.now,
            ctx.random_bytes,
            _template_variables(name, USER if kind == ASSUMED and role.vault_session_names else kind),
        )
        template = root.username_template or TEMPLATE
        if kind != USER:
            return self._token(ctx, root, role, kind, usernames.generate(template, template_data))
        user = usernames.generate(template, template_data, length_max=64)
        private = {"username": user}

        async def make(context: SideEffectContext) -> Mapping[str, Any]:
            key = await self._threads(self._cloud.make_user, root, role, user, name, context.until)
            if key.account:
                private.update(issuing_server.lease_data(key.account), issuer=root.access_key)
            return {"access_key": key.key_id, "secret_key": key.secret, "session_token": None}

        lease = await find(view, f"{CONFIG}/{LEASE}", LeaseConfig)
        ttl_s, max_ttl_s = (lease.lease, lease.lease_max) if lease else (0, 0)
        return Response(
            data={},
            lease=NewLease(ttl_s=min(ttl_s, max_ttl_s or ttl_s), max_ttl_s=max_ttl_s, private=dict(private)),
            act=SideEffect(do=make, lease_private=lambda: private),
        )

    def _token(self, ctx: HandlerContext, root: RootConfig, role: Role, kind: str, session: str) -> Response:
        """Generate STS credentials. They cannot be revoked, so the lease has the same TTL and is not renewable."""
        max_ttl_s = min(
            role.max_sts_ttl or _TOKEN_S_MAX[kind], _TOKEN_S_MAX[kind], ctx.mount_max_ttl_s or ctx.longest_ttl_s
        )
        ttl_s = min(ctx.data["ttl"] or role.default_sts_ttl or _TOKEN_S, max_ttl_s)
        if ttl_s < _TOKEN_S_MIN:
            raise InvalidArgument(
                "the ttl of STS credentials must be at least 15 minutes: check ttl, max_sts_ttl and the mount's"
                " max_lease_ttl",
                field="ttl",
            )
        arn = ctx.data["role_arn"] or (role.role_arns[0] if len(role.role_arns) == 1 else "")
        if kind == ASSUMED and arn not in role.role_arns:
            raise InvalidArgument(
                "role_arn must be one of the role's role_arns: send the ARN of the IAM role to assume", field="role_arn"
            )
        if kind == SESSION and role.mfa_serial_number and not ctx.data["mfa_code"]:
            raise InvalidArgument("mfa_code is missing: send the current code of the MFA device", field="mfa_code")
        if kind == ASSUMED:  # a federated user's name is its identity in resource policies, so callers cannot choose it
            session = ctx.data["role_session_name"] or session
        request = StsRequest(kind, ttl_s, session[: 32 if kind == FEDERATED else 64], arn, ctx.data["mfa_code"])

        async def make(context: SideEffectContext) -> Mapping[str, Any]:
            nonlocal ttl_s
            with in_lane("sts"):
                response = await self._threads(self._cloud.token, root, role, request, context.until)
            keys = response["Credentials"]
            ttl_s = limit_lifetime(ttl_s, keys.get("Expiration"), ctx.now)
            extra = {"arn": response["AssumedRoleUser"]["Arn"]} if kind == ASSUMED else {}
            extra |= {"security_token": keys["SessionToken"]} if kind != SESSION else {}
            return {
                "access_key": keys["AccessKeyId"],
                "secret_key": keys["SecretAccessKey"],
                "session_token": keys["SessionToken"],
                "ttl": ttl_s,
                **extra,
            }

        return Response(
            data={},
            lease=NewLease(ttl_s=ttl_s, max_ttl_s=ttl_s, renewable=False, private={"lifetime_s": ttl_s}),
            act=SideEffect(do=make, destination="sts", lifetime_s=lambda: ttl_s),
        )

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:  # noqa: ARG002
        """Return the private data of an imported lease."""
        return lease.data

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Apply the current TTLs of config/lease.

        Raises RenewalRejected if the role no longer issues IAM users.
        """
        role = await find(view, f"{ROLES}/{context.path.partition('/')[2]}", Role)
        if role is None or USER not in role.credential_types:
            raise RenewalRejected(
                "the lease cannot be renewed because its role has been deleted or no longer issues IAM users"
            )
        lease = await find(view, f"{CONFIG}/{LEASE}", LeaseConfig) or LeaseConfig(lease=0, lease_max=0)
        return limit_renewal(context, lease.lease, lease.lease_max)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the lease's IAM user, if it has one.

        IAM is eventually consistent, so the deletion of a new user that IAM does not find is repeated later.
        """
        name = context.private.get("username")
        if not name:
            remedy = (
                "in IAM, revoke the role's active sessions, or deny what was issued before now (aws:TokenIssueTime)"
            )
            context.report_remnant("STS credentials", remedy, context.private.get("lifetime_s", context.ttl_s))
            return
        root = await load_root(view)
        found = await self._threads.undo(self._cloud.remove_user, root, name)
        if not found:
            await self._check_account(context, root)
        now, consistent_at = context.now.timestamp(), context.issued.timestamp() + CONSISTENT_AFTER_S
        if not found and now < consistent_at:
            await OBLIGATIONS.save(view, name, user_obligation(name, due=now + AGAIN_S, search_until=consistent_at))

    async def _check_account(self, context: LeaseContext, root: RootConfig) -> None:
        """Raise FailedPrecondition if the engine's key now belongs to another account than the lease's user."""
        knows_sts = root.sts_endpoint or not root.iam_endpoint
        if knows_sts and context.private.get("issuer", root.access_key) != root.access_key:
            issuing_server.check_absence(context.private, await self._threads.undo(self._cloud.account_id, root))

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Perform the next due key rotation or obligation."""
        steps = {
            STATIC: self._static.run_step,
            obligations.FOLDER: self.removals.run_step,
            USERS: self.removals.run_step,
            CONFIG: self._run_legacy_rotation_step,
        }
        return await do_first_due(context, view, steps) or await self._static.expedite(context, view)

    async def _run_legacy_rotation_step(self, context: PeriodicContext, view: StorageView, _name: str) -> None:
        root = await load_root(view)
        await self.removals.run_step(context, view, rotation_name(root))

    async def _remove(self, removal: Removal, view: StorageView) -> None:
        user = removal.obligation.account
        if not user:
            await self._root.remove(removal, view)
            return
        root = await load_root(view)
        until = Deadline(SIDE_EFFECT_S / 2)
        if key_id := removal.obligation.target.get("key_id"):
            removal.was_found = await self._threads(self._cloud.remove_key, root, user, key_id, until)
        else:
            removal.was_found = await self._threads(self._cloud.remove_user, root, user, until)


def _root_risks(root: RootConfig) -> list[insecure.Risk]:
    """Return the configuration's unwise settings. Raises InvalidArgument for an invalid URL or template."""
    risks = _endpoint_risks(root)
    for kind in (USER, SESSION):
        risks += usernames.risks(root.username_template, _template_variables("role", kind))
    if bool(root.access_key) != bool(root.secret_key):
        problem = "only one of access_key and secret_key is set, so every request to AWS fails"
        risks.append(insecure.Risk("secret_key", problem, "send both, or neither"))
    return list(dict.fromkeys(risks))


def _endpoint_risks(root: RootConfig) -> list[insecure.Risk]:
    """Return a risk for each endpoint parameter without TLS. Raises InvalidArgument for an invalid URL."""
    endpoints = {
        "iam_endpoint": (root.iam_endpoint,),
        "sts_endpoint": (root.sts_endpoint,),
        "sts_fallback_endpoints": root.sts_fallback_endpoints,
    }
    return [
        risk
        for name, urls in endpoints.items()
        for risk in insecure.url_risks(name, *(check_http_url(url, name) for url in urls if url))
    ]


def _template_variables(role: str, kind: str) -> Mapping[str, str]:
    return {"PolicyName": role, "Type": "IAM" if kind == USER else "STS"}
