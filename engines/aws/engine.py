"""The AWS engine's paths, with the meanings of Vault's. What is asked of AWS is in `cloud.py`, the engine's own key in
`root.py`, static roles are in `static.py`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Act,
    Duration,
    Field,
    HandlerContext,
    Integer,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.acting import ActContext, Threads
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.due_index import do_first_due
from holdfast.core.plugin.helpers.http_json import check_url
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.times import go_duration
from holdfast.engines.aws.cloud import Cloud, Token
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
    Lease,
    Role,
    Root,
)
from holdfast.engines.aws.roles import Roles
from holdfast.engines.aws.root import RootKey
from holdfast.engines.aws.static import StaticRoles
from holdfast.proto.errors import InvalidArgument, NotFound

TEMPLATE = (
    '{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s" (unix_time) (random 20) | truncate 32 }}{{ else }}'
    '{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) (random 20)'
    " | truncate 64 }}{{ end }}"
)
"""Vault's."""

_TOKEN_S = 3600
_TOKEN_S_MIN = 900
_TOKEN_S_MAX = {ASSUMED: 12 * 3600, FEDERATED: 36 * 3600, SESSION: 36 * 3600}
"""How long a token of STS lives: by default, at least and at most."""

_ROOT: Mapping[str, Field] = {
    "access_key": Text("The key that makes the others; without one, AWS's chain of the node counts.", default=None),
    "secret_key": Text("Its secret. It is never shown.", secret=True, default=None),
    "region": Text("The region that is asked.", default=None),
    "iam_endpoint": Text("Another endpoint for IAM: a URL.", default=None),
    "sts_endpoint": Text("Another one for STS.", default=None),
    "sts_region": Text("Another region for STS.", default=None),
    "sts_fallback_endpoints": Texts("Asked in turn where sts_endpoint cannot be reached.", default=None),
    "sts_fallback_regions": Texts("Their regions, in the same order.", default=None, distinct=False),
    "username_template": Text("What the names of users and sessions are made of.", bytes_max=2048, default=None),
    "max_retries": Integer("Taken for Vault's clients: what failed is not sent again.", minimum=-1, default=None),
}
_LEASE: Mapping[str, Field] = {
    "lease": Duration("How long a user lives at first.", required=True),
    "lease_max": Duration("How long it may be renewed.", required=True),
}
_CREDS: Mapping[str, Field] = {
    "ttl": Duration("How long a token is to live."),
    "role_arn": Text("Which of the role's role_arns is to be assumed."),
    "role_session_name": Text("The name of the session.", pattern=r"[\w+=,.@-]{2,64}", rule="2 to 64 letters or =,.@-"),
    "mfa_code": Text("What the MFA device shows.", pattern=r"\d{6}", rule="6 digits"),
}


class AwsEngine:
    """Stateless: everything is in the view. cloud: AWS."""

    type = "aws"
    help = "Keys of AWS that end with their lease, with the meanings of Vault's engine."
    period_s = 10

    def __init__(self, cloud: Cloud | None = None) -> None:
        self._cloud = cloud or Cloud()
        self._threads = Threads("aws")
        self._roles = Roles(ROLES, Role)
        self._root = RootKey(self._cloud, self._threads)
        self._static = StaticRoles(self._cloud, self._threads)

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        role = self._roles.captures
        creds = {
            Operation.READ: OperationSpec(self.creds, "Have them made.", _CREDS, writes=True, in_turn=False),
            Operation.UPDATE: OperationSpec(self.creds, "The same.", _CREDS, writes=True, in_turn=False),
        }
        return (
            PathSpec(
                "config/root",
                {
                    Operation.READ: OperationSpec(self.read_root, "Read it, without the secret."),
                    Operation.UPDATE: OperationSpec(self.write_root, "Write it, or change what is sent.", _ROOT),
                },
                "Whom the engine asks AWS as.",
            ),
            PathSpec(
                "config/lease",
                {
                    Operation.READ: OperationSpec(self.read_lease, "Read it."),
                    Operation.UPDATE: OperationSpec(self.write_lease, "Write it.", _LEASE),
                },
                "How long users live.",
            ),
            PathSpec(
                "config/rotate-root",
                {Operation.UPDATE: OperationSpec(self._root.rotate, "Change it to one that nobody is shown.")},
                "The engine's own key.",
            ),
            *self._roles.paths(),
            PathSpec("creds/{name}", creds, "Keys of AWS.", captures=role),
            PathSpec("sts/{name}", creds, "Keys of AWS: tokens of STS where the role gives both.", captures=role),
            *self._static.paths(),
        )

    # --- configuration

    async def read_root(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Without the secret, as Vault shows it."""
        root = await find(view, f"{CONFIG}/{ROOT}", Root)
        if root is None:
            raise NotFound("there is no configuration")
        shown = {name: getattr(root, name) for name in _ROOT if name != "secret_key"}
        shown["username_template"] = root.username_template or TEMPLATE
        return Response(data={key: list(value) if isinstance(value, tuple) else value for key, value in shown.items()})

    async def write_root(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write it, or change what is sent."""
        sent = {key: value for key, value in ctx.data.items() if value is not None}
        before = await find(view, f"{CONFIG}/{ROOT}", Root) or Root()
        root = msgspec.structs.replace(before, **sent)
        if before.access_key != root.access_key:
            if "secret_key" not in sent:
                root = msgspec.structs.replace(root, secret_key="")
            root = msgspec.structs.replace(root, changing=0, retired="")
        if bool(root.access_key) != bool(root.secret_key):
            raise InvalidArgument("access_key and secret_key belong together: send both", field="secret_key")
        for name in ("iam_endpoint", "sts_endpoint", "sts_fallback_endpoints"):
            urls = getattr(root, name)
            for url in urls if isinstance(urls, tuple) else (urls,):
                _ = url and check_url(url, name)
        if len(root.sts_fallback_endpoints) != len(root.sts_fallback_regions):
            raise InvalidArgument("each fallback endpoint needs its region", field="sts_fallback_regions")
        if root.username_template:
            for kind in (USER, SESSION):
                usernames.check(root.username_template, _facts_of("role", kind))
        save(view, f"{CONFIG}/{ROOT}", root)
        return Response()

    async def read_lease(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """As Vault shows it."""
        lease = await find(view, f"{CONFIG}/{LEASE}", Lease)
        if lease is None:
            raise NotFound("there is no configuration of leases")
        return Response(data={"lease": go_duration(lease.lease), "lease_max": go_duration(lease.lease_max)})

    async def write_lease(self, ctx: HandlerContext, view: StorageView) -> Response:
        """For all roles."""
        if ctx.data["lease"] > ctx.data["lease_max"]:
            raise InvalidArgument("lease is longer than lease_max", field="lease")
        save(view, f"{CONFIG}/{LEASE}", Lease(**ctx.data))
        return Response()

    # --- keys

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """A user with a key, or a token."""
        name = ctx.fields["name"]
        role = await self._roles.load(ctx, view)
        root = await find(view, f"{CONFIG}/{ROOT}", Root) or Root()
        kinds = role.credential_types
        kind = kinds[-1] if ctx.path.startswith("sts/") else kinds[0]
        facts = usernames.Facts(
            ctx.caller.display_name or "token",
            name,
            ctx.now,
            ctx.random_bytes,
            _facts_of(name, kind),
        )
        template = root.username_template or TEMPLATE
        if kind != USER:
            return self._token(ctx, root, role, kind, usernames.made(template, facts))
        user = usernames.made(template, facts, length_max=64)

        async def make(context: ActContext) -> Mapping[str, Any]:
            key = await self._threads(self._cloud.make_user, root, role, user, name, context.until)
            return {"access_key": key.key_id, "secret_key": key.secret, "session_token": None}

        lease = await find(view, f"{CONFIG}/{LEASE}", Lease)
        ttl_s, max_ttl_s = (lease.lease, lease.lease_max) if lease else (0, 0)
        return Response(
            data={},
            lease=NewLease(ttl_s=ttl_s, max_ttl_s=max_ttl_s, private={"username": user}),
            act=Act(do=make),
        )

    def _token(self, ctx: HandlerContext, root: Root, role: Role, kind: str, session: str) -> Response:
        """A token of STS. Nothing can take it back, so its lease ends as it does."""
        longest = min(role.max_sts_ttl or _TOKEN_S_MAX[kind], _TOKEN_S_MAX[kind])
        ttl_s = min(ctx.data["ttl"] or role.default_sts_ttl or _TOKEN_S, longest)
        if ttl_s < _TOKEN_S_MIN:
            raise InvalidArgument("a token of AWS lives 15 minutes at least", field="ttl")
        arn = ctx.data["role_arn"] or (role.role_arns[0] if len(role.role_arns) == 1 else "")
        if kind == ASSUMED and arn not in role.role_arns:
            raise InvalidArgument("role_arn must be one of the role's role_arns: name one", field="role_arn")
        if role.mfa_serial_number and not ctx.data["mfa_code"]:
            raise InvalidArgument("mfa_code is missing: send what the MFA device shows", field="mfa_code")
        session = ctx.data["role_session_name"] or session
        asked = Token(kind, ttl_s, session[: 32 if kind == FEDERATED else 64], arn, ctx.data["mfa_code"])

        async def make(context: ActContext) -> Mapping[str, Any]:
            given = await self._threads(self._cloud.token, root, role, asked, context.until)
            keys = given["Credentials"]
            more = {"arn": given["AssumedRoleUser"]["Arn"]} if kind == ASSUMED else {}
            more |= {"security_token": keys["SessionToken"]} if kind != SESSION else {}
            return {
                "access_key": keys["AccessKeyId"],
                "secret_key": keys["SecretAccessKey"],
                "session_token": keys["SessionToken"],
                "ttl": ttl_s,
                **more,
            }

        return Response(
            data={}, lease=NewLease(ttl_s=ttl_s, max_ttl_s=ttl_s, renewable=False, private={}), act=Act(do=make)
        )

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Remove a user, if there is one."""
        name = context.private.get("username")
        if not name:
            return
        root = await find(view, f"{CONFIG}/{ROOT}", Root) or Root()
        await self._threads.undo(self._cloud.remove_user, root, name)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Change a key that is due."""
        return await do_first_due(context, view, {STATIC: self._static.piece, CONFIG: self._root.piece})


def _facts_of(role: str, kind: str) -> Mapping[str, str]:
    return {"PolicyName": role, "Type": "IAM" if kind == USER else "STS"}
