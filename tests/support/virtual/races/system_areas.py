"""The areas of the system mounts: `sys/`, tokens, identity and the cubbyhole."""

import base64
from urllib.parse import parse_qs, urlsplit

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.hotp import HOTP
from support.node.approvers import control_group
from support.samples import core as core_samples
from support.samples import engines as samples
from support.virtual.races.plugin_areas import steps_of
from support.virtual.races.steps import Area, Comparison, Step, delete, listing, read, write

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.conformance.trial import START
from holdfast.core.request import Response

_ALLOW_ALL = 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "patch"] }'
_KV = [write("sys/mounts/kv", type="kv", options={"version": "2"}), write("kv/data/a/x", data={"n": 1})]
_APPROLE = [
    write("sys/policies/acl/app", policy=_ALLOW_ALL),
    write("sys/auth/approle", type="approle"),
    read("sys/auth/approle").saving("<mount>", "accessor"),
]


def _login(name: str) -> Step:
    return write("auth/approle/login", role_id=name).using(token="")


def _client(name: str, policies: str = "app") -> list[Step]:
    """Log in, and define `<name>` as the token, `<name-accessor>` and `<name-entity>`."""
    role = {"role_id": name, "bind_secret_id": False, "secret_id_bound_cidrs": "10.0.0.0/8", "token_ttl": "1h"}
    login = _login(name).saving(f"<{name}>", "client_token").saving(f"<{name}-accessor>", "accessor")
    return [
        write(f"auth/approle/role/{name}", token_policies=policies, **role),
        login.saving(f"<{name}-entity>", "entity_id"),
    ]


def _as(token: str, *steps: Step) -> list[Step]:
    return [step.using(token=token) for step in steps]


def _totp_code(response: Response) -> str:
    [secret] = parse_qs(urlsplit(response.data["url"]).query)["secret"]
    return HOTP(base64.b32decode(secret), 6, SHA1()).generate(int(START.timestamp()) // 30).decode()


_TOKENS = [
    write("sys/policies/acl/app", policy=_ALLOW_ALL),
    write("auth/token/roles/ci", allowed_policies="app"),
    read("auth/token/roles/ci"),
    write("auth/token/create/ci", ttl="1h").saving("<top>", "client_token").saving("<accessor>", "accessor"),
    *_as("<top>", write("auth/token/create").saving("<child>", "client_token"), write("auth/token/renew-self")),
    *_as(
        "<child>",
        *steps_of(samples.CUBBYHOLE, "cubbyhole/"),
        write("auth/token/create"),
        write("auth/token/access-key", policies="default"),
    ),
    *_as("<child>", write("auth/token/create", type="batch").saving("<batch>", "client_token")),
    *_as("<batch>", read("auth/token/lookup-self")),
    write("auth/token/create-orphan", policies=["app"], num_uses=2).saving("<limited>", "client_token"),
    *_as("<limited>", write("cubbyhole/a", n=1), read("cubbyhole/a")),
    listing("auth/token/accessors"),
    *(write(f"auth/token/{verb}-accessor", accessor="<accessor>").undone() for verb in ("lookup", "renew", "revoke")),
    *(write(f"auth/token/{verb}", token="<child>").undone() for verb in ("lookup", "renew", "revoke", "revoke-orphan")),
    write("sys/leases/revoke-prefix/auth/token/create").compared(Comparison.STATE).undone(),
    delete("auth/token/roles/ci"),
    *_as("<top>", write("auth/token/revoke-self")),
    write("auth/token/tidy"),
]

_IDENTITY = [
    write("sys/auth/userpass", type="userpass"),
    read("sys/auth/userpass").saving(core_samples._METHOD.accessor, "accessor"),
    *(
        step.saving(core_samples._id(number), lambda response: (response.data or {}).get("id", ""))
        for number, step in enumerate(steps_of(core_samples.IDENTITY, "identity/"))
    ),
    delete("sys/auth/userpass"),
]

_ENTITIES = [
    *_KV,
    *_APPROLE,
    *_client("ada", policies="default"),
    write("identity/group/name/inner", member_entity_ids="<ada-entity>").saving("<inner>", "id"),
    write("identity/group/name/outer", member_group_ids="<inner>", policies="app"),
    *_as("<ada>", read("kv/data/a/x"), write("kv/data/a/x", data={"n": 2}), write("auth/token/create")),
    _login("ada").undone(),
    read("identity/entity/id/<ada-entity>").saving("<alias>", lambda response: response.data["aliases"][0]["id"]),
    write("identity/entity/name/other").saving("<other>", "id"),
    write("identity/entity/merge", from_entity_ids="<ada-entity>", to_entity_id="<other>").undone(),
    write("identity/entity-alias/id/<alias>", canonical_id="<other>").undone(),
    delete("identity/entity-alias/id/<alias>").undone(),
    delete("identity/group/name/inner").undone(),
    delete("identity/group/name/outer").undone(),
    delete("identity/entity/id/<ada-entity>").undone(),
    write("sys/person-removal/search", person="ada"),
    write("sys/person-removal/preview", person="ada"),
    write("sys/person-removal/start", person="ada").undone(),
    write("sys/person-removal/start", person="other"),
    write("sys/person-removal/restore", person="other"),
    delete("sys/auth/approle"),
]

_REDIRECT = {"client_id": "<client>", "redirect_uri": "https://shop.example/callback"}
_OIDC_PROVIDER = [
    *_APPROLE,
    *_client("ada"),
    write("identity/oidc/key/k", algorithm="ES256", allowed_client_ids="*"),
    write("identity/oidc/role/r", key="k"),
    *_as("<ada>", read("identity/oidc/token/r").saving("<jwt>", "token")),
    write("identity/oidc/introspect", token="<jwt>"),
    write("identity/oidc/client/c", key="k", redirect_uris=_REDIRECT["redirect_uri"], assignments="allow_all"),
    read("identity/oidc/client/c").saving("<client>", "client_id").saving("<secret>", "client_secret"),
    write("identity/oidc/provider/p", allowed_client_ids="*"),
    read("identity/oidc/provider/p/authorize", scope="openid", response_type="code", state="s", **_REDIRECT)
    .using(token="<ada>")
    .saving("<code>", "code"),
    write(
        "identity/oidc/provider/p/token",
        grant_type="authorization_code",
        code="<code>",
        client_secret="<secret>",
        **_REDIRECT,
    ),
    read("identity/oidc/provider/p/.well-known/keys"),
    write("identity/oidc/key/k/rotate"),
    *(delete(f"identity/oidc/{name}") for name in ("role/r", "client/c", "key/k", "provider/p")),
]

_ENROLLMENT = {"method_id": "<method>", "entity_id": "<ada-entity>"}
_MFA = [
    *_APPROLE,
    *_client("ada"),
    write("identity/mfa/method/totp", issuer="Acme", qr_size=0).saving("<method>", "method_id"),
    write("identity/mfa/method/totp/admin-generate", **_ENROLLMENT).saving("<code>", _totp_code),
    write("identity/mfa/login-enforcement/all", mfa_method_ids="<method>", auth_method_accessors="<mount>"),
    _login("ada").saving("<request>", lambda response: response.auth["mfa_requirement"]["mfa_request_id"]),
    write("sys/mfa/validate", mfa_request_id="<request>", mfa_payload={"<method>": ["<code>"]}),
    listing("identity/mfa/method"),
    write("identity/mfa/method/totp/admin-destroy", **_ENROLLMENT),
    delete("identity/mfa/login-enforcement/all"),
    delete("identity/mfa/method/totp/<method>"),
]

_POLICIES = [
    *_KV,
    *_APPROLE,
    *_client("ada"),
    *steps_of(core_samples.POLICIES, "sys/policies/acl/"),
    *_as("<ada>", write("sys/capabilities-self", path="kv/data/a/x"), write("kv/data/a/x", data={"n": 2})),
    *_as("<ada>", *(read(f"sys/internal/ui/{name}") for name in ("mounts", "mounts/kv", "resultant-acl"))),
    write("sys/capabilities", path="kv/data/a/x", token="<ada>"),
    write("sys/capabilities-accessor", path="kv/data/a/x", accessor="<ada-accessor>"),
    write("sys/why-denied", path="kv/data/a/x", operation="read", accessor="<ada-accessor>"),
    write("sys/access-analysis/path", path="kv/data/a/x"),
    write("sys/access-analysis/folder", path="kv/a"),
    write("sys/access-analysis/token", accessor="<ada-accessor>"),
    write("sys/access-analysis/policy", name="app", policy="# empty"),
    write("sys/policy-validate", policy=_ALLOW_ALL),
    write("sys/policy/app", policy='path "kv/*" { capabilities = ["read"] }'),
    delete("sys/policy/app"),
    write("sys/policies/password/p", policy='length = 20\nrule "charset" { charset = "abcdefgh" }'),
    read("sys/policies/password/p/generate"),
    delete("sys/policies/password/p"),
]

_WRAPPING = [
    *_KV,
    *_APPROLE,
    write("sys/wrapping/wrap", n=1).using(wrap_ttl_s=600),
    read("kv/data/a/x").using(wrap_ttl_s=600).saving("<wrapped>", "token"),
    *(write(f"sys/wrapping/{verb}", token="<wrapped>").undone() for verb in ("lookup", "rewrap", "unwrap")),
    *_as("<wrapped>", write("sys/wrapping/unwrap")),
    write("sys/policies/acl/gated", policy=f'path "kv/*" {{ capabilities = ["read"] {control_group()} }}'),
    *_client("ada", policies="gated"),
    *_client("bob"),
    write("identity/group/name/ops", member_entity_ids="<bob-entity>"),
    *_as("<ada>", read("kv/data/a/x").saving("<held>", "token").saving("<request>", "accessor")),
    *_as("<bob>", listing("sys/control-group/pending")),
    *_as("<bob>", *(write(f"sys/control-group/{verb}", accessor="<request>") for verb in ("request", "authorize"))),
    *_as("<ada>", write("sys/control-group/own/complete", accessor="<request>").undone()),
    *_as("<ada>", write("sys/wrapping/unwrap", token="<held>")),
    *_as("<ada>", read("kv/data/a/x").saving("<second>", "accessor"), listing("sys/control-group/own")),
    *_as("<ada>", write("sys/control-group/own/reason", accessor="<second>", reason="why")),
    *_as("<bob>", write("sys/control-group/deny", accessor="<second>")),
    *_as("<ada>", *(write(f"sys/control-group/own/{verb}", accessor="<second>") for verb in ("status", "withdraw"))),
    delete("identity/group/name/ops"),
]

_LEASES = [
    write("sys/mounts/m", type=LeaseEngine.type),
    write("m/config/web", ttl="10m", max_ttl="1h"),
    write("sys/policies/acl/app", policy=_ALLOW_ALL),
    write("auth/token/create", policies=["app"], ttl="1h").saving("<owner>", "client_token"),
    *_as("<owner>", read("m/creds/web"), read("m/creds/web").saving("<lease>", lambda response: response.lease_id)),
    listing("sys/leases/lookup/m/creds/web"),
    read("sys/leases/count", type="irrevocable"),
    read("sys/leases/obligations"),
    delete("sys/leases/obligations/missing").undone(),
    read("sys/attention"),
    read("sys/restore-repair"),
    write("sys/restore-repair/dismiss", ids=["root/missing"]).undone(),
    write("sys/restore-repair/apply", ids=["lease/missing", "root/missing"]).undone(),
    *(write(f"sys/{verb}", lease_id="<lease>").undone() for verb in ("leases/lookup", "renew", "revoke")),
    *(write(f"sys/{verb}/m/creds").undone() for verb in ("revoke-prefix", "revoke-force")),
    write("sys/leases/revoke-prefix/m", sync=False).undone(),
    write("sys/remount", **{"from": "m", "to": "moved"}).undone(),
    delete("sys/mounts/m").undone(),
    write("auth/token/revoke", token="<owner>"),
    write("sys/leases/tidy"),
]

_KV_TRANSFERS = [
    *_KV,
    write("kv/data/a/y", data={"n": 2}),
    write("kv/data/a/x", data={"n": 3}),
    write("sys/kv/copy", source="kv/a/", destination="kv/b/").undone(),
    write("kv/destroy/a/x", versions=[1]).undone(),
    delete("kv/metadata/a/x").undone(),
    read("sys/internal/stored-name", requests=[]).optional(),
    write("sys/kv/move", source="kv/a/", destination="kv/b/"),
    write("kv/data/b/x", data={"n": 4}),
    write("sys/kv/move", source="kv/b/x", destination="kv/a/x"),
    write("sys/mounts/old", type="kv", options={"version": "1"}),
    write("old/a", n=1),
    write("sys/mounts/old/tune", options={"version": "2"}),
    read("old/data/a"),
]

_NAMESPACES = [
    write("sys/namespaces/a"),
    write("a/sys/namespaces/b"),
    write("a/b/sys/mounts/kv", type="kv", options={"version": "2"}),
    write("a/b/kv/data/x", data={"n": 1}),
    write("a/b/auth/token/create", policies=["default"]),
    Step("patch", "sys/namespaces/a", {"custom_metadata": {"owner": "web"}}),
    listing("sys/namespaces"),
    write("sys/namespaces/api-lock/lock/a").saving("<key>", "unlock_key"),
    write("sys/namespaces/api-lock/unlock/a", unlock_key="<key>"),
    read("a/b/kv/data/x"),
    delete("a/sys/namespaces/b"),
    delete("sys/namespaces/a"),
]

_RESTRICTIONS = [
    *steps_of(core_samples.QUOTAS, "sys/quotas/"),
    *steps_of(core_samples.NETWORK, "sys/network-rules/"),
    write("sys/auth/userpass", type="userpass"),
    write("sys/auth/userpass/tune", user_lockout_config={"lockout_threshold": 1}),
    read("sys/auth/userpass").saving("<mount>", "accessor"),
    write("auth/userpass/users/ada", password="correct horse battery"),
    write("auth/userpass/login/ada", password="correct horse battery").undone(),
    write("auth/userpass/login/ada", password="another horse").optional(),
    read("sys/locked-users"),
    write("sys/locked-users/<mount>/unlock/ada"),
]


def _life_cycle(path: str, **data: object) -> list[Step]:
    return [write(path, **data), read(path), delete(path)]


_SETTINGS = [
    *_life_cycle("sys/config/cors", allowed_origins="*"),
    *_life_cycle("sys/config/ui/headers/X-Site", values="a"),
    *_life_cycle("sys/config/auditing/request-headers/X-Site", hmac=True),
    write("sys/config/vault-mode", enabled=True).undone(),
    write("sys/internal/counters/config", retention_months=50),
    write("identity/entity/name/ada"),
    write("sys/audit/a", type="file", options={"file_path": "stdout"}),
    read("sys/audit"),
    write("sys/audit-hash/a", input="text"),
    write("sys/audit-verify", lines=[{"digest": "0" * 64, "mac": "0" * 64}]),
    write("sys/audit-search").optional(),
    delete("sys/audit/a"),
    *steps_of(core_samples.CATALOG, "sys/plugins/catalog/"),
    write("sys/plugins/reload/backend", plugin="kv"),
    write("sys/config/reload/license"),
    write("sys/tools/hash", input="AAAA"),
    write("sys/decode-token", encoded_token="AAAA", otp="abc"),
    *(
        read(f"sys/{name}")
        for name in ("experiments", "well-known", "activation-flags", "plugins/pins", "version-history")
    ),
    *(read(f"sys/internal/counters/{name}") for name in ("config", "entities", "activity")),
    *(
        read(f"sys/internal/ui/{name}")
        for name in ("feature-flags", "authenticated-messages", "unauthenticated-messages")
    ),
    *(read(f"sys/{name}").compared(Comparison.STATE) for name in ("azure-vault", "capacity", "destinations")),
    read("sys/replication/recipients/secret"),
    read("sys/events/subscribe/kv*").optional(),
    read("sys/notifications/config"),
    listing("sys/managed-keys/pkcs11").optional(),
]

_JOINING = [
    *_KV,
    write("sys/cluster-ca", certificate="<cluster-ca>", private_key="<cluster-ca-key>"),
    read("sys/cluster-ca"),
    write("sys/join-token", node_id="c").saving("<id>", "id"),
    read("sys/join-token/<id>"),
    listing("sys/join-token"),
    write("sys/join", secret="unknown", node_id="c").optional(),
    delete("sys/join-token/<id>"),
    *_life_cycle("sys/join-node/a", share_keys=True),
    delete("sys/cluster-ca"),
]

_DIGEST = "0" * 64
_IMPORT = [
    write("sys/import/begin", digest=_DIGEST),
    write("sys/import/namespace/a", id="Ab12Cd"),
    write(
        "sys/import/mount/auth/people",
        type="userpass",
        uuid=core_samples._METHOD.uuid,
        accessor="auth_userpass_0f0f0f0f",
    ),
    write("sys/import/policy", name="app", policy=_ALLOW_ALL),
    write("sys/import/audit/salt", salt="pepper"),
    write("sys/import/plugin/secret/acme", command="acme", sha256=_DIGEST),
    read("sys/import/plugin-storage/acme").optional(),
    read("sys/import"),
    write("sys/import/finish", digest=_DIGEST),
    write("sys/import/dry-run/hashes", values=[{"value": "a"}]),
    write("sys/import/activate"),
    write("sys/import/deactivate"),
]

SYSTEM_AREAS = {
    "tokens": Area(_TOKENS),
    "identity": Area(_IDENTITY, [UserpassMethod]),
    "entities": Area(_ENTITIES, [ApproleMethod]),
    "oidc-provider": Area(_OIDC_PROVIDER, [ApproleMethod]),
    "mfa": Area(_MFA, [ApproleMethod]),
    "policies": Area(_POLICIES, [ApproleMethod]),
    "wrapping": Area(_WRAPPING, [ApproleMethod]),
    "leases": Area(_LEASES, [LeaseEngine]),
    "mounts": Area(steps_of(core_samples.MOUNTS, "sys/"), [UserpassMethod]),
    "kv-transfers": Area(_KV_TRANSFERS),
    "namespaces": Area(_NAMESPACES),
    "restrictions": Area(_RESTRICTIONS, [UserpassMethod], in_namespaces=False),
    "settings": Area(_SETTINGS, in_namespaces=False),
    "joining": Area(_JOINING, in_namespaces=False),
    "import": Area(_IMPORT, [UserpassMethod], in_namespaces=False),
}
