"""Enabling and tuning mounts, and the forms that are generated from the OpenAPI document."""

from typing import Any

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui

from .questions import discard_dialog


def test_engine_enable_tune_and_disable(ui: Ui, api: Api) -> None:
    page = ui.open("/engines")
    ui.check("engines")
    ui.click("Enable secrets engine")
    page.get_by_role("radio", name="TOTP").check()
    ui.fill("Path", "team/codes")
    ui.check("engine-enable")
    ui.click("Enable")
    ui.click("Tuning")
    ui.fill("Max lease TTL", "2h")
    ui.check("engine-tuning")
    ui.click("Save")
    ui.expect_text("Saved sys/mounts/team/codes/tune")
    config = api.read("sys/mounts")["team/codes/"]["config"]
    assert (config["max_lease_ttl"], config["default_lease_ttl"]) == (7200, 0)  # the default was shown, but not sent

    ui.click("Disable")
    expect(page.get_by_role("dialog").get_by_role("button", name="Disable")).to_be_disabled()
    ui.fill("Type team/codes to confirm", "team/codes")
    ui.click("Disable")
    ui.expect_text("Disabled team/codes/")
    assert "team/codes/" not in api.read("sys/mounts")


def test_approle_role_lifecycle_masks_secret_id(ui: Ui, api: Api) -> None:
    api.write("sys/auth/machines", {"type": "approle"})
    page = ui.open("/auth-methods")
    ui.check("auth-methods")
    ui.click("auth/machines/")
    ui.expect_text("Nothing here yet")
    ui.click("Create")
    ui.fill("Name", "web")
    ui.fill("Token policies", "app\nops")
    ui.check("role-create")
    ui.click("Create")
    ui.expect_text("Saved auth/machines/role/web")
    assert api.read("auth/machines/role/web")["token_policies"] == ["app", "ops"]
    ui.check("role")

    ui.click("Generate a secret ID")
    with page.expect_response("**/role/web/secret-id") as response:
        ui.click("Send request")
    secret_id = response.value.json()["data"]["secret_id"]
    expect(page.get_by_role("button", name="Reveal Secret ID")).to_be_visible()
    assert secret_id not in page.content()
    ui.check("role-operation")
    ui.click("Reveal Secret ID")
    ui.expect_text(secret_id)
    discard_dialog(ui)

    ui.open("/auth-methods/machines?action=create")
    ui.fill("Name", "web")
    ui.click("Create")
    ui.expect_text("auth/machines/role/web already exists")
    ui.open("/auth-methods/machines?item=web")
    ui.click("Delete")
    assert api.send("GET", "auth/machines/role/web").status == 200
    ui.click("Delete")
    ui.expect_text("Nothing here yet")


DATABASE = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/app",
    "username": "admin",
    "password": "secret",
    "allowed_roles": ["a"],
    "verify_connection": False,
}
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "ttl": 90, "default_extensions": {"permit-pty": ""}}
PKI_ROLE = {"allowed_domains": ["a.example"], "key_type": "ec", "server_flag": False, "not_before_duration": 61}
APP_ROLE = {"token_policies": ["a"], "secret_id_num_uses": 3, "token_bound_cidrs": ["10.0.0.0/8"]}
DATABASE_ROLE = {"db_name": "app", "creation_statements": ["CREATE ROLE a,\n  b", " GRANT x "], "default_ttl": 61}


@pytest.mark.parametrize(
    ("kind", "collection", "stored", "label", "field", "concurrent"),
    [
        ("ssh", "roles", SSH_ROLE, "Max TTL", "max_ttl", {"allowed_users": "ann"}),  # a write replaces the role
        ("pki", "roles", PKI_ROLE, "Max TTL", "max_ttl", {"allow_subdomains": True}),
        ("approle", "role", APP_ROLE, "Secret ID TTL", "secret_id_ttl", {"token_num_uses": 5}),
        ("database", "roles", DATABASE_ROLE, "Max TTL", "max_ttl", {"default_ttl": 62}),
    ],
)
def test_edit_form_keeps_concurrently_changed_fields(
    ui: Ui, api: Api, kind: str, collection: str, stored: dict[str, Any], label: str, field: str, concurrent: Any
) -> None:
    screen, table, prefix = ("auth-methods", "auth", "auth/") if kind == "approle" else ("engines", "mounts", "")
    mount = f"edited-{kind}"
    api.write(f"sys/{table}/{mount}", {"type": kind})
    if kind == "database":
        api.write(f"{mount}/config/app", DATABASE)
    path = f"{prefix}{mount}/{collection}/one"
    api.write(path, stored)
    ui.open(f"/{screen}/{mount}?view={collection}&item=one&action=edit")
    ui.fill(label, "3h")
    api.write(path, stored | concurrent)
    before = api.read(path)
    ui.click("Save")
    ui.expect_text(f"Somebody changed {', '.join(concurrent)} while")
    ui.click("Save")
    ui.expect_text(f"Saved {path}")
    assert api.read(path) == before | {field: 3 * 3600}


def test_write_only_field_is_masked_and_clearing_needs_confirmation(ui: Ui, api: Api) -> None:
    api.write("sys/auth/cloud", {"type": "kubernetes"})
    page = ui.open("/auth-methods/cloud?view=settings&setting=config")
    ui.click("Configure")
    ui.fill("Kubernetes host", "https://127.0.0.1:1")
    ui.fill("Token reviewer JWT", "very-secret")
    expect(page.get_by_label("Token reviewer JWT", exact=True)).to_have_attribute("type", "password")
    ui.click("Save")
    ui.expect_text("https://127.0.0.1:1")
    ui.check("setting")

    ui.click("Edit")
    ui.fill("Kubernetes host", "https://127.0.0.1:2")
    ui.click("Save")
    expect(page.get_by_label("Save without: Token reviewer JWT")).to_be_focused()
    assert api.read("auth/cloud/config")["kubernetes_host"] == "https://127.0.0.1:1"
    ui.check("setting-edit")
    ui.fill("Token reviewer JWT", "other-secret")
    ui.click("Save")
    ui.expect_text("https://127.0.0.1:2")


@pytest.mark.exhaustive
def test_create_form_follows_declared_requirements_and_defaults(ui: Ui, api: Api) -> None:
    api.write("sys/auth/dialup", {"type": "radius"})
    page = ui.open("/auth-methods/dialup?view=settings&setting=config")
    ui.click("Configure")
    expect(page.get_by_label("Host")).to_have_attribute("required", "")
    expect(page.get_by_label("Port", exact=True)).to_have_attribute("placeholder", "1812")
    expect(page.get_by_label("Dial timeout")).to_be_attached()
    expect(page.get_by_label("Dial timeout")).to_be_hidden()


def test_operation_link_sends_nothing_and_rotation_needs_confirmation(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/linked", {"type": "transit"})
    api.write("linked/keys/one")
    ui.open("/engines/linked?view=operations")
    ui.check("operations")
    ui.fill("Filter operations", "wrapping")
    ui.click("wrapping_key")  # a GET that creates a key
    ui.expect_text("Send request")
    ui.open("/engines/linked?view=operations&endpoint=keys/{name}/rotate&verb=write")
    ui.fill("Name", "one")
    ui.click("Send request")
    ui.expect_text("Send this request?")
    assert not [request for request in ui.requests if " linked/" in request and not request.endswith("keys/")]
    ui.click("Send")
    ui.expect_text("The request succeeded")
    assert api.read("linked/keys/one")["latest_version"] == 2


def test_item_link_cannot_read_another_endpoint(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/google", {"type": "gcp"})
    ui.open("/engines/google?view=roleset&item=web/key")  # reading roleset/web/key would create a key
    ui.expect_text('A name here cannot contain "/"')
    assert "GET google/roleset/web/key" not in ui.requests


@pytest.mark.exhaustive
def test_stored_secrets_are_masked_and_missing_ssh_ca_is_configurable(ui: Ui, api: Api) -> None:
    api.write("identity/oidc/client/wiki")
    page = ui.open("/engines/identity?view=oidc/client&item=wiki")
    expect(page.get_by_role("button", name="Reveal Client secret")).to_be_visible()
    assert api.read("identity/oidc/client/wiki")["client_secret"] not in page.content()

    ui.open("/auth-methods/token")  # lookup-self is not configuration, and returns the token
    expect(page.get_by_role("navigation", name="Views").get_by_role("link")).to_have_text(
        ["Roles", "Tuning", "All operations"]
    )

    api.write("sys/mounts/hosts", {"type": "ssh"})
    ui.open("/engines/hosts?view=settings")
    ui.click("Configure")
    page.get_by_label("Key type").select_option("ssh-ed25519")
    ui.click("Save")
    ui.expect_text("ssh-ed25519 AAAA")


@pytest.mark.exhaustive
def test_commas_separate_policy_names(ui: Ui, api: Api) -> None:
    ui.open("/auth-methods/token?view=roles&action=create")
    ui.fill("Name", "commas")
    ui.fill("Disallowed policies", "admin, ops\naudit")
    ui.click("Create")
    ui.expect_text("Saved auth/token/roles/commas")
    assert sorted(api.read("auth/token/roles/commas")["disallowed_policies"]) == ["admin", "audit", "ops"]


@pytest.mark.exhaustive
def test_sql_statement_may_span_lines(ui: Ui, api: Api) -> None:
    sql = 'CREATE ROLE "{{name}}"\n  WITH LOGIN PASSWORD \'{{password}}\';\nGRANT a, b TO "{{name}}";'
    api.write("sys/mounts/sql-lines", {"type": "database"})
    ui.open("/engines/sql-lines?view=roles&action=create")
    ui.fill("Name", "reader")
    ui.fill("DB name", "shop")
    ui.fill("Creation statements", sql)
    ui.click("Create")
    ui.expect_text("Saved sql-lines/roles/reader")
    assert api.read("sql-lines/roles/reader")["creation_statements"] == [sql]


@pytest.mark.exhaustive
def test_denied_list_does_not_claim_that_engine_is_unusable(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/use-pki", {"type": "pki"})
    api.write("sys/mounts/use-transit", {"type": "transit"})
    api.write("use-pki/root/generate/internal", {"common_name": "Example Root", "key_type": "ec", "ttl": "720h"})
    api.write("use-pki/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
    api.write("use-transit/keys/app", {})
    rules = [f'path "{path}" {{ capabilities = ["update"] }}' for path in ("use-pki/issue/*", "use-transit/encrypt/*")]
    token = api.create_token("engine-user", " ".join(rules))
    page = ui.open("/certificates?mount=use-pki", token=token)
    ui.expect_text("Your policies do not allow listing")
    ui.fill("Role", "web")
    ui.fill("Common name", "shop.example.com")
    ui.click("Issue")
    expect(page.get_by_role("button", name="Reveal Private key")).to_be_visible()
    ui.open("/transit?mount=use-transit", token=token)
    ui.expect_text("You cannot list the keys")
    ui.fill("Open by name", "app")
    ui.click("Open")
    ui.expect_text("Use app")
    ui.fill("Plaintext", "order")
    ui.click("Encrypt the plaintext")
    ui.expect_text("vault:v1:")
    api.send("DELETE", "sys/mounts/use-pki")
    api.send("DELETE", "sys/mounts/use-transit")


@pytest.mark.exhaustive
def test_user_is_editable_without_list_capability(ui: Ui, api: Api) -> None:
    api.write("sys/auth/staff", {"type": "userpass"})
    api.write("auth/staff/users/ann", {"password": "first", "token_policies": "a"})
    rule = 'capabilities = ["read", "update"] allowed_parameters = { token_policies = [] }'
    token = api.create_token("user-editor", f'path "auth/staff/users/ann" {{ {rule} }}')
    page = ui.open("/auth-methods/staff", token=token)
    ui.expect_text("You do not have access")
    ui.check("collection-denied")
    ui.fill("Open by name", "ann")
    ui.click("Open")
    ui.click("Edit")
    ui.fill("Token policies", "b")
    ui.click("Save")
    ui.expect_text("Saved auth/staff/users/ann")
    expect(page.get_by_role("button", name="Delete")).to_have_count(0)
    login = api.request("POST", "auth/staff/login/ann", {"password": "first"})
    assert login["auth"]["policies"] == ["b", "default"]


@pytest.mark.exhaustive
def test_github_team_mapping_can_be_created(ui: Ui, api: Api) -> None:
    """Reading a missing mapping succeeds."""
    api.write("sys/auth/mapped", {"type": "github"})
    ui.open("/auth-methods/mapped?view=map/teams&action=create")
    ui.fill("Name", "web")
    ui.fill("Policies", "default")
    ui.click("Create")
    ui.expect_text("Saved auth/mapped/map/teams/web")


@pytest.mark.exhaustive
def test_issuer_edit_keeps_other_settings(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/retired", {"type": "pki"})
    api.write("retired/root/generate/internal", {"common_name": "Root", "key_type": "ec"})
    before = api.write("retired/issuer/default", {"usage": "crl-signing", "ocsp_servers": "http://ocsp.test"})
    ui.open("/engines/retired?view=issuers&item=default&action=edit")
    ui.fill("Issuer name", "old")
    ui.click("Save")
    ui.expect_text("Saved retired/issuer/default")
    assert api.read("retired/issuer/default") == before | {"issuer_name": "old"}


@pytest.mark.exhaustive
def test_quota_configuration_edit_keeps_exempt_paths(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/exempting")
    api.write("sys/quotas/config", {"rate_limit_exempt_paths": ["a"]}, namespace="exempting")
    page = ui.open("/quotas?view=config&namespace=exempting")
    ui.click("Edit")
    page.get_by_label("Enable rate limit audit logging").check()
    ui.click("Save")
    ui.expect_text("Saved sys/quotas/config")
    assert api.read("sys/quotas/config", namespace="exempting")["rate_limit_exempt_paths"] == ["a"]
