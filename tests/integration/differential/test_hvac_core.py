"""Every hvac method of sys/, identity, KV and the auth methods, with only the arguments that hvac or Vault requires.

hvac fills in the other parameters. Every configured address is on loopback.
"""

import inspect
import json
from collections.abc import Iterable
from pathlib import Path

import hvac
import pytest
from hvac.api import auth_methods, secrets_engines, system_backend
from support.differential import Servers, Session
from support.differential.hvac_calls import HvacCalls, hvac_calls
from support.fakes.issuer import issuer
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import Authority

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

NOWHERE = "http://127.0.0.1:1"
POLICY = 'path "secret/*" { capabilities = ["read"] }'

COMPARED = {
    auth_methods: "AppRole Aws Azure Cert Gcp Github JWT OIDC Kubernetes Ldap Radius Token Userpass",
    secrets_engines: "Identity Kv Aws Database Gcp Ldap Pki RabbitMQ Ssh Transit",  # most are in test_hvac_engines.py
    system_backend: "Audit Auth Capabilities Health Init Key Leader Lease Mount Policies Policy Quota Seal Wrapping",
}
NOT_COMPARED = {
    auth_methods: "LegacyMfa Okta",  # not in Holdfast
    secrets_engines: "ActiveDirectory Azure Consul Transform",  # not in Holdfast, or only in Vault Enterprise
    system_backend: "Namespace Raft",  # not in a development server of Vault's Community edition
}


def test_every_hvac_class_is_covered() -> None:
    client = hvac.Client(NOWHERE)
    for module, category in (
        (auth_methods, client.auth),
        (secrets_engines, client.secrets),
        (system_backend, client.sys),
    ):
        listed = f"{COMPARED[module]} {NOT_COMPARED[module]}".split()
        assert {api_class.__name__ for api_class in category.implemented_classes} == set(listed)


def each(call: HvacCalls, methods: str, *args: object, error: str | None = None) -> None:
    for method in methods.split():
        call(method, *args, error=error)


def methods_with(api_class: type, *words: str) -> Iterable[str]:
    names = (name for name, member in vars(api_class).items() if inspect.isfunction(member))
    return [name for name in names if any(word in name for word in words)]


def test_system(servers: Servers, tmp_path: Path) -> None:
    with servers.compare("hvac-system", "missing-revocations") as api:
        with hvac_calls(api, system_backend.Mount) as call:
            call("enable_secrets_engine", "totp")
            each(call, "tune_mount_configuration read_mount_configuration", "totp")
            call("list_mounted_secrets_engines")
            call("retrieve_mount_option", "secret", "version")
            call("move_backend", "totp", "moved")
            api.wait_for("sys/mounts/moved")
            call("disable_secrets_engine", "moved")
        with hvac_calls(api, system_backend.Auth) as call:
            each(call, "enable_auth_method tune_auth_method read_auth_method_tuning", "userpass")
            call("list_auth_methods")
            call("disable_auth_method", "userpass")
        with hvac_calls(api, system_backend.Audit) as call:
            call("enable_audit_device", "file", options={"file_path": str(tmp_path / "audit.log")})
            call("list_enabled_audit_devices")
            call("calculate_hash", "file", "text")
            call("disable_audit_device", "file")
        with hvac_calls(api, system_backend.Policy) as call:
            call("create_or_update_policy", "app", POLICY)
            call("list_policies")
            each(call, "read_policy delete_policy", "app")
        sentinel = methods_with(system_backend.Policies, "egp", "rgp")
        with hvac_calls(api, system_backend.Policies, omitted=sentinel) as call:
            call("create_or_update_acl_policy", "app", POLICY)
            call("list_acl_policies")
            each(call, "read_acl_policy delete_acl_policy", "app")
        with hvac_calls(api, system_backend.Quota) as call:
            call("create_or_update_quota", "all", 10_000)
            call("list_quotas")
            each(call, "read_quota delete_quota", "all")
        with hvac_calls(api, system_backend.Lease) as call:
            each(call, "read_lease renew_lease", "absent/lease", error="")
            call("list_leases", "absent", error="")
            each(call, "revoke_lease revoke_prefix revoke_force", "absent/lease")
        with hvac_calls(api, system_backend.Wrapping) as call:
            call("unwrap", call("wrap")["wrap_info.token"])
        with hvac_calls(api, system_backend.Capabilities) as call:
            call("get_capabilities", ["secret/a"])


def test_kv(servers: Servers) -> None:
    with servers.compare("hvac-kv", "kv") as api:
        api.post("sys/mounts/kv", type="kv")
        with hvac_calls(api, secrets_engines.KvV1) as call:
            call("create_or_update_secret", "a/b", {"c": "d"}, method="POST", mount_point="kv")
            for method, path in (("read_secret", "a/b"), ("list_secrets", "a"), ("delete_secret", "a/b")):
                call(method, path, mount_point="kv")
        with hvac_calls(api, secrets_engines.KvV2) as call:
            each(call, "configure read_configuration")
            each(call, "create_or_update_secret patch", "a/b", {"c": "d"})
            each(call, "read_secret read_secret_version update_metadata read_secret_metadata", "a/b")
            call("list_secrets", "a")
            call("delete_latest_version_of_secret", "a/b")
            each(call, "undelete_secret_versions delete_secret_versions destroy_secret_versions", "a/b", [1])
            call("delete_metadata_and_all_versions", "a/b")
        api.post("secret/config", max_versions=0)


def test_identity(servers: Servers) -> None:
    helpers = ["validate_member_id_params_for_group_type"]
    with (
        servers.compare("hvac-identity") as api,
        hvac_calls(api, secrets_engines.Identity, omitted=helpers) as call,
    ):
        api.post("sys/auth/userpass", type="userpass")
        accessor = api.get("sys/auth/userpass")["data.accessor"]
        entity, other = (call("create_or_update_entity", name)["data.id"] for name in ("ada", "bob"))
        each(call, "create_or_update_entity_by_name read_entity_by_name delete_entity_by_name", "eve")
        each(call, "update_entity read_entity", entity)
        alias = call("create_or_update_entity_alias", "ada", entity, accessor)["data.id"]
        call("update_entity_alias", alias, "ada2", entity, accessor)
        call("read_entity_alias", alias)
        call("lookup_entity", name="ada")
        each(call, "list_entities list_entities_by_name list_entity_aliases")
        call("merge_entities", [other], entity)
        call("delete_entity_alias", alias)
        call("delete_entity", entity)

        group = call("create_or_update_group", "ops")["data.id"]
        call("update_group", group, "ops")
        call("read_group", group)
        call("lookup_group", name="ops")
        each(call, "create_or_update_group_by_name read_group_by_name delete_group_by_name", "dev")
        each(call, "list_groups list_groups_by_name")
        alias = call("create_or_update_group_alias", "ops", mount_accessor=accessor)["data.id"]
        call("read_group_alias", alias)
        call(
            "update_group_alias",
            alias,
            "ops2",
            mount_accessor=accessor,
            canonical_id=api.get(f"identity/group-alias/id/{alias}")["data.canonical_id"],
        )
        call("list_group_aliases")
        call("delete_group_alias", alias)
        call("delete_group", group)

        each(call, "configure_tokens_backend read_tokens_backend_configuration read_well_known_configurations")
        call("read_active_public_keys")
        each(call, "create_named_key read_named_key", "apps")
        call("create_or_update_role", "web", "apps")
        call("read_role", "web")
        each(call, "list_named_keys list_roles")
        call("generate_signed_id_token", "web", error="")  # the root token has no entity
        call("introspect_signed_id_token", "eyJhbGciOiJFUzI1NiJ9.e30.YWJj")  # an empty JWT with a wrong signature
        for malformed in ("a.b.c", "a.b", "a.b.c.d", "aaaa.aaaaa.c", "e30.e3!0.aa", "e30.e30.!", "e3 0.e30.a", ""):
            call("introspect_signed_id_token", malformed)
        call("rotate_named_key", "apps", "24h")
        call("delete_role", "web")
        call("delete_named_key", "apps")


def test_auth_methods(servers: Servers) -> None:
    with servers.compare("hvac-auth-methods") as api:
        for method in [
            "approle",
            "aws",
            "azure",
            "cert",
            "gcp",
            "github",
            "jwt",
            "oidc",
            "kubernetes",
            "ldap",
            "radius",
            "userpass",
        ]:
            api.post(f"sys/auth/{method}", type=method)
        compare_tokens(api)
        compare_passwords(api)
        compare_signed_tokens(api)
        compare_clouds(api)
        with hvac_calls(api, auth_methods.AppRole) as call:
            each(call, "create_or_update_approle read_role read_role_id", "web")
            call("update_role_id", "web", "role-id")
            accessor = call("generate_secret_id", "web")["data.secret_id_accessor"]
            each(call, "create_custom_secret_id read_secret_id", "web", "a-custom-secret-id")
            call("list_roles")
            call("list_secret_id_accessors", "web")
            call("login", "role-id", "a-custom-secret-id")
            each(call, "read_secret_id_accessor destroy_secret_id_accessor", "web", accessor)
            call("destroy_secret_id", "web", "a-custom-secret-id")
            call("delete_role", "web")
        with hvac_calls(api, auth_methods.Cert, omitted=["login", "CertificateAuthError"]) as call:  # needs TLS
            call("configure_tls_certificate")
            call("create_ca_certificate_role", "web", certificate=Authority().pem)
            call("list_certificate_roles")
            each(call, "read_ca_certificate_role delete_certificate_role", "web")


def compare_tokens(api: Session) -> None:
    with hvac_calls(api, auth_methods.Token, omitted=["revoke_self", "list_accessors"]) as call:  # of the shared root
        each(call, "create create_orphan lookup_self tidy")
        call("renew_self", error="")
        created = call("create", policies=["default"], ttl="1h")
        api.get("auth/token/lookup-self", token=created["auth.client_token"])
        each(call, "lookup renew", created["auth.client_token"])
        each(call, "lookup_accessor renew_accessor revoke_accessor", created["auth.accessor"])
        for method in ("revoke", "revoke_and_orphan_children"):
            call(method, call("create")["auth.client_token"])
        call("create_or_update_role", "web")
        call("list_roles")
        each(call, "read_role delete_role", "web")


def compare_passwords(api: Session) -> None:
    with hvac_calls(api, auth_methods.Userpass) as call:
        each(call, "create_or_update_user update_password_on_user login", "ada", "long-password")
        call("list_user")
        each(call, "read_user delete_user", "ada")
    with hvac_calls(api, auth_methods.Ldap) as call:
        call("configure", url="ldaps://127.0.0.1:1", userdn="dc=test", groupdn="dc=test")
        each(call, "create_or_update_group create_or_update_user read_group read_user", "ada")
        each(call, "read_configuration list_groups list_users")
        call("login", "ada", "password", error="")
        each(call, "delete_group delete_user", "ada")
    with hvac_calls(api, auth_methods.Radius) as call:
        call("login", "ada", "password", error="")  # before the configuration, because a closed UDP port times out
        call("configure", "127.0.0.1", "a-long-shared-secret")
        each(call, "register_user read_user", "ada")
        each(call, "read_configuration list_users")
        call("delete_user", "ada")
    with (
        stub_http_server(lambda _: (200, json.dumps({"id": 1}).encode())) as url,
        hvac_calls(api, auth_methods.Github) as call,
    ):
        call("login", "token", error="")
        call("configure", "example", base_url=f"{url}/")
        each(call, "map_team map_user read_team_mapping read_user_mapping", "ada")
        call("read_configuration")


def compare_signed_tokens(api: Session) -> None:
    with issuer() as provider:
        for api_class in (auth_methods.JWT, auth_methods.OIDC):
            call = HvacCalls(api, api_class)
            call("configure", jwt_validation_pubkeys=[provider.pem().strip()])
            call("create_role", "web", "sub", [f"{NOWHERE}/callback"], bound_audiences=["app"])
            each(call, "read_config list_roles")
            call("read_role", "web")
            call("jwt_login", "web", "a.b.c", error="")
            call("oidc_authorization_url_request", "web", f"{NOWHERE}/callback", error="")
            call("oidc_callback", "state", "nonce", "code", error="")
            call("delete_role", "web")
            assert call.uncalled <= {"resolve_path"}
    with hvac_calls(api, auth_methods.Kubernetes) as call:
        call("configure", NOWHERE, kubernetes_ca_cert=Authority().pem, disable_local_ca_jwt=True)
        call("create_role", "web", ["web"], ["shop"])
        each(call, "read_config list_roles")
        call("login", "web", "a.b.c", error="")
        each(call, "read_role delete_role", "web")


def compare_clouds(api: Session) -> None:
    """Logins name a role that does not exist, or use a loopback endpoint, so that no server contacts a cloud."""
    with hvac_calls(api, auth_methods.Azure) as call:
        call("login", "absent", "a.b.c", error="")
        call("configure", "tenant", NOWHERE)
        call("create_role", "web", bound_service_principal_ids=["a"])
        each(call, "read_config list_roles delete_config")
        each(call, "read_role delete_role", "web")
    with hvac_calls(api, auth_methods.Gcp) as call:
        call("login", "absent", "a.b.c", error="")
        each(call, "configure read_config")
        call("create_role", "vm", "gce", "shop")
        call("create_role", "web", "iam", "shop", bound_service_accounts=["a@shop.iam.gserviceaccount.com"])
        call("edit_labels_on_gce_role", "vm", add=["a:b"])
        call("edit_service_accounts_on_iam_role", "web", add=["b@shop.iam.gserviceaccount.com"])
        call("list_roles")
        call("read_role", "vm")
        each(call, "read_role delete_role", "web")
        call("delete_config", error="")
    with hvac_calls(api, auth_methods.Aws) as call:
        endpoints = dict.fromkeys(("endpoint", "iam_endpoint", "sts_endpoint"), NOWHERE)
        call("configure", max_retries=0, access_key="test", secret_key="test", sts_region="us-east-1", **endpoints)
        call("iam_login", "test", "test", error="")
        call("ec2_login", "AAAA", error="")
        each(call, "read_config configure_identity_integration read_identity_integration")
        for kind in ("identity_whitelist", "role_tag_blacklist"):
            each(call, f"configure_{kind}_tidy read_{kind}_tidy delete_{kind}_tidy")
        call("create_certificate_configuration", "region", Authority().pem)
        call("create_sts_role", "123456789012", "arn:aws:iam::123456789012:role/a")
        call("create_role", "vm", auth_type="ec2", bound_account_id="123456789012", role_tag="tag")
        each(call, "list_certificate_configurations list_sts_roles list_roles")
        call("create_role_tags", "vm")
        each(call, "place_role_tags_in_blacklist", "absent", error="")
        call("read_role_tag_blacklist", "v1:absent", error="")
        call("read_identity_whitelist", "i-1", error="")
        call("delete_blacklist_tags", "v1:absent")
        call("delete_identity_whitelist_entries", "i-1")
        each(call, "list_blacklist_tags list_identity_whitelist", error="")
        each(call, "tidy_blacklist_tags tidy_identity_whitelist_entries")
        each(call, "read_certificate_configuration delete_certificate_configuration", "region")
        each(call, "read_sts_role delete_sts_role", "123456789012")
        each(call, "read_role delete_role", "vm")
        call("delete_config")
