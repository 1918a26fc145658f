"""Conformance samples for the core's built-in engines whose handlers need only their storage view."""

from uuid import UUID

from holdfast.auth.userpass import UserpassMethod
from holdfast.cluster.runtime import Runtime
from holdfast.core.identity import IdentityEngine
from holdfast.core.logins.engine import LockedUsersEngine
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, Mount, MountTable
from holdfast.core.network.engine import NetworkEngine
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.plugin.conformance import Conformance, MemoryView, Sample
from holdfast.core.plugin.conformance.trial import START, Randomness
from holdfast.core.policy.engine import policy_mounts
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.quotas.engine import QuotasEngine
from holdfast.core.sys.catalog import CatalogEngine
from holdfast.core.sys.mounts import MountsEngine
from holdfast.core.tokens.batch import BatchTokens
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

_METHOD = Mount(type="userpass", uuid="0f0f0f0f-0000-4000-8000-000000000000", created="", kind=Kind.AUTH)


def _with_a_method(view: MemoryView) -> None:
    view.put(MOUNTS_NAME, MountTable({"auth/userpass/": _METHOD}).encode())


def _with_no_mounts(view: MemoryView) -> None:
    view.put(MOUNTS_NAME, MountTable({}).encode())


MOUNTS = Conformance(
    lambda: MountsEngine({"kv": KvEngine()}, {"userpass": UserpassMethod()}),
    [
        Sample("update", "mounts/kv", {"options": {"version": "2"}, "config": {"max_lease_ttl": 60}}),
        Sample("update", "mounts/kv", {"type": "kv"}, rejected=AlreadyExists),
        Sample("update", "mounts/other", {"type": "none"}, rejected=InvalidArgument),
        Sample("read", "mounts"),
        Sample("read", "mounts/kv"),
        Sample("update", "mounts/kv/tune", {"default_lease_ttl": "30s", "listing_visibility": "unauth"}),
        Sample("read", "mounts/kv/tune", answers={"default_lease_ttl": 30}),
        Sample("update", "remount", {"from": "kv", "to": "moved"}),
        Sample("update", "remount", {"from": "kv", "to": "moved"}, rejected=NotFound),
        Sample("read", "remount/status/unknown", rejected=NotFound),
        Sample("update", "auth/userpass", {"config": {"token_type": "batch"}}),
        Sample("read", "auth"),
        Sample("read", "auth/userpass"),
        Sample("delete", "auth/userpass"),
        Sample("delete", "mounts/moved"),
    ],
    prepare=_with_no_mounts,
)  # fmt: skip


async def _three_live(_scope: Scope, _name: str) -> int:
    return 3


QUOTAS = Conformance(
    lambda: QuotasEngine(_three_live),
    [
        Sample("list", "rate-limit", rejected=NotFound),
        Sample("update", "rate-limit/all", {"rate": "2.5", "interval": "1m", "path": "secret/*"}),
        Sample("update", "rate-limit/other", {"rate": 5, "path": "secret/*"}, rejected=AlreadyExists),
        Sample("update", "rate-limit/other", {"rate": 0}, rejected=InvalidArgument),
        Sample("read", "rate-limit/all", answers={"rate": 2.5, "interval": 60}),
        Sample("list", "rate-limit", answers={"keys": ["all"]}),
        Sample("update", "config", {"rate_limit_exempt_paths": "sys/health"}),
        Sample("read", "config", answers={"rate_limit_exempt_paths": ["sys/health"]}),
        Sample("delete", "rate-limit/all"),
        Sample("read", "rate-limit/all", rejected=NotFound),
        Sample("update", "lease-count/all", {"max_leases": 5}),
        Sample("update", "lease-count/all", {"path": "secret/"}, rejected=InvalidArgument),
        Sample("read", "lease-count/all", answers={"path": "", "max_leases": 5, "counter": 3}),
        Sample("list", "lease-count", answers={"keys": ["all"]}),
        Sample("delete", "lease-count/all"),
    ],
)


def _no_barrier() -> None:
    raise AssertionError("no batch token is asked for")


POLICIES = Conformance(
    lambda: policy_mounts(StoredPolicies(), BatchTokens(_no_barrier))[0].engine,  # type: ignore[arg-type]
    [
        Sample("read", "web", rejected=NotFound),
        Sample("update", "web", {"policy": 'path "a/*" { capabilities = ["read"] }'}),
        Sample("update", "web", {"policy": 'path "a/*" { capabilities = ["fly"] }'}, rejected=InvalidArgument),
        Sample("update", "root", {"policy": "{}"}, rejected=InvalidArgument),
        Sample("read", "web"),
        Sample("read", ""),
        Sample("list", "", answers={"keys": ["default", "root", "web"]}),
        Sample("delete", "web"),
        Sample("read", "web", rejected=NotFound),
    ],
    prepare=_with_no_mounts,
)


async def _no_problem(scope: object, path: str) -> str:
    return ""


NETWORK = Conformance(
    lambda: NetworkEngine(NetworkGuard(runtime=Runtime(wall_clock=START.timestamp)), "node-1", _no_problem),
    [
        Sample("update", "rule/office", {"path": "secret/", "cidrs": "10.0.0.0/8"}),
        Sample("update", "rule/other", {"path": "secret/", "cidrs": "10.0.0.0/8"}, rejected=AlreadyExists),
        Sample("update", "rule/other", {"cidrs": "here"}, rejected=InvalidArgument),
        Sample("update", "rule/all", {"cidrs": "10.0.0.0/8", "mode": "enforced"}, rejected=FailedPrecondition),
        Sample("update", "rule/office/promote", {"force": True}),
        Sample("read", "rule/office"),
        Sample("read", ""),
        Sample("read", "report"),
        Sample("delete", "rule/office"),
        Sample("read", "rule/office", rejected=NotFound),
    ],
    unused=["update break-glass", "delete break-glass"],  # they need the whole tree
)

CATALOG = Conformance(
    lambda: CatalogEngine([{"type": "secret", "name": "kv", "builtin": True, "version": ""}]),
    [
        Sample("read", ""),
        Sample("read", "secret"),
        Sample("list", "secret", answers={"keys": ["kv"]}),
        Sample("read", "secret/kv"),
        Sample("read", "secret/other", rejected=NotFound),
    ],
    unused=["update {kind}/{name}", "delete {kind}/{name}"],  # they need sudo and a plugin directory
)

LOCKED_USERS = Conformance(LockedUsersEngine, [Sample("read", ""), Sample("update", "auth_userpass_1/unlock/alice")])


def _id(sample: int) -> str:
    """Return the ID of the object that the sample with this number creates."""
    return str(UUID(bytes=Randomness(f"{sample} 0")(16), version=4))


_ALIAS = {"name": "alice", "mount_accessor": _METHOD.accessor}

_WITH_THE_WHOLE_TREE = [
    *("list mfa/method", "list mfa/method/totp", "read mfa/method/{id}", "update mfa/method/totp"),
    *(f"update mfa/method/totp/{name}" for name in ("generate", "admin-generate", "admin-destroy", "self-enroll")),
    *(f"{operation} mfa/method/totp/{{id}}" for operation in ("read", "update", "delete")),
    *(f"{operation} mfa/login-enforcement/{{name}}" for operation in ("read", "update", "delete")),
    "list mfa/login-enforcement",
    *(f"{operation} oidc/provider/{{name}}/authorize" for operation in ("read", "update")),
    *(f"{operation} oidc/provider/{{name}}/userinfo" for operation in ("read", "update")),
    "update oidc/provider/{name}/token",
]
"""Identity operations that need more than their own view. `test_core_mfa.py` and `test_core_oidc.py` cover them."""

IDENTITY = Conformance(
    IdentityEngine,
    [
        Sample("update", "entity", {"name": "alice", "metadata": {"team": "web"}, "policies": "web"}),
        Sample("update", "entity", {"name": "bob", "policies": "root"}, rejected=InvalidArgument),
        Sample("update", "entity/name/bob", {"metadata": "team=db"}),
        Sample("read", "entity/name/alice"),
        Sample("read", f"entity/id/{_id(0)}"),
        Sample("update", f"entity/id/{_id(0)}", {"disabled": False}),
        Sample("list", "entity/name", answers={"keys": ["alice", "bob"]}),
        Sample("list", "entity/id"),
        Sample("update", "entity-alias", {**_ALIAS, "canonical_id": _id(0)}),
        Sample("read", f"entity-alias/id/{_id(8)}"),
        Sample("update", f"entity-alias/id/{_id(8)}", {"custom_metadata": {"floor": "2"}}),
        Sample("list", "entity-alias/id"),
        Sample("update", "lookup/entity", {"name": "alice"}),
        Sample("update", "group", {"name": "web", "member_entity_ids": _id(0), "policies": "web"}),
        Sample("read", "group/name/web"),
        Sample("update", "group/name/web", {"metadata": {"floor": "2"}}),
        Sample("read", f"group/id/{_id(13)}"),
        Sample("update", f"group/id/{_id(13)}", {"policies": "db"}),
        Sample("list", "group/name", answers={"keys": ["web"]}),
        Sample("list", "group/id"),
        Sample("update", "group", {"name": "staff", "type": "external"}),
        Sample("update", "group-alias", {**_ALIAS, "name": "staff", "canonical_id": _id(20)}),
        Sample("list", "group-alias/id"),
        Sample("read", f"group-alias/id/{_id(21)}"),
        Sample("update", f"group-alias/id/{_id(21)}", {"name": "people"}),
        Sample("update", "lookup/group", {"name": "web"}),
        Sample("update", "entity/merge", {"from_entity_ids": _id(2), "to_entity_id": _id(0)}),
        Sample("delete", f"group-alias/id/{_id(21)}"),
        Sample("delete", f"group/id/{_id(20)}"),
        Sample("delete", "group/name/web"),
        Sample("delete", f"entity-alias/id/{_id(8)}"),
        Sample("update", "entity/batch-delete", {"entity_ids": _id(2)}),
        Sample("delete", f"entity/id/{_id(2)}"),
        Sample("delete", "entity/name/alice"),
        Sample("update", "oidc/config", {"issuer": "https://vault.example:8200"}),
        Sample("read", "oidc/config", answers={"issuer": "https://vault.example:8200"}),
        Sample("update", "oidc/key/fast", {"algorithm": "EdDSA", "allowed_client_ids": "*"}),
        Sample("update", "oidc/key/fast/rotate", {"verification_ttl": "1h"}),
        Sample("read", "oidc/key/fast"),
        Sample("update", "oidc/scope/profile", {"template": '{"name": {{identity.entity.name}}}'}),
        Sample("read", "oidc/scope/profile"),
        Sample("update", "oidc/assignment/staff", {"entity_ids": "*"}),
        Sample("read", "oidc/assignment/staff", answers={"entity_ids": ["*"], "group_ids": []}),
        Sample(
            "update",
            "oidc/client/shop",
            {"key": "fast", "redirect_uris": "https://shop.example/callback", "assignments": "staff"},
        ),
        Sample("read", "oidc/client/shop"),
        Sample("update", "oidc/provider/mine", {"allowed_client_ids": "*", "scopes_supported": "profile"}),
        Sample("read", "oidc/provider/mine"),
        Sample("read", "oidc/provider/mine/.well-known/openid-configuration"),
        Sample("read", "oidc/provider/mine/.well-known/keys"),
        Sample("read", "oidc/provider/mine/login-options"),
        Sample("read", "oidc/provider/none/.well-known/keys", rejected=NotFound),
        Sample("update", "oidc/role/ci", {"key": "fast", "client_id": "deploy", "ttl": "10m"}),
        Sample("read", "oidc/role/ci"),
        Sample("read", "oidc/token/ci", rejected=FailedPrecondition),
        Sample("read", "oidc/.well-known/openid-configuration"),
        Sample("read", "oidc/.well-known/keys"),
        Sample("update", "oidc/introspect", {"token": "x"}),
        *(Sample("list", f"oidc/{kind}") for kind in ("key", "scope", "assignment", "client", "provider", "role")),
        Sample("delete", "oidc/key/fast", rejected=FailedPrecondition),
        *(
            Sample("delete", f"oidc/{name}")
            for name in ("role/ci", "provider/mine", "client/shop", "assignment/staff", "scope/profile", "key/fast")
        ),
        Sample("update", "persona", {"name": "carol"}),
        Sample("update", "alias", {**_ALIAS, "name": "dave"}),
        *(Sample("list", f"{name}/id") for name in ("alias", "persona")),
        *(
            Sample(operation, f"{name}/id/{_id(8)}", rejected=None if operation == "delete" else NotFound)
            for name in ("alias", "persona")
            for operation in ("read", "update", "delete")
        ),
        *(
            Sample("read", f"oidc/child/.well-known/{name}", rejected=InvalidArgument)
            for name in ("keys", "openid-configuration")
        ),
    ],
    prepare=_with_a_method,
    unused=_WITH_THE_WHOLE_TREE,
)
