"""Forms follow the declared labels, formats, references and capabilities."""

import re
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.processes.running import configured, eventually, running_cluster
from support.sample_plugins import binary as plugins


@pytest.mark.exhaustive
def test_policy_picker_completes_names_and_warns_about_unknown_ones(ui: Ui, api: Api) -> None:
    api.write("sys/auth/picked", {"type": "userpass"})
    api.write("sys/policies/acl/payments-dev", {"policy": 'path "a" { capabilities = ["read"] }'})
    page = ui.open("/auth-methods/picked?action=create")
    ui.fill("Name", "ann")
    ui.fill("Password", "first")
    ui.fill("Token policies", "Default, paymnets-dev, ")
    expect(page.get_by_text("No policy is named")).to_have_text('No policy is named "paymnets-dev".')
    ui.check("policy-picker", dark=True)
    ui.fill("Token policies", "default, payments-d")
    ui.click("policy payments-dev")
    expect(page.get_by_text("No policy is named")).to_have_count(0)
    ui.click("Create")
    ui.expect_text("Saved auth/picked/users/ann")
    assert api.read("auth/picked/users/ann")["token_policies"] == ["default", "payments-dev"]

    token = api.create_token("no-listing", 'path "auth/picked/users/*" { capabilities = ["read", "update"] }')
    with page.expect_response("**/sys/policies/acl?*") as listing:
        ui.open("/auth-methods/picked?item=ann&action=edit", token=token)
    assert listing.value.status == 403
    ui.fill("Token policies", "later")
    expect(page.get_by_text("No policy is named")).to_have_count(0)
    ui.click("Save")
    ui.expect_text("Saved auth/picked/users/ann")


@pytest.mark.exhaustive
def test_database_forms_pick_the_plugin_and_connection_and_keep_each_statement(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/picked-db", {"type": "database"})
    connection = {"connection_url": "postgresql://u@127.0.0.1:1/x", "verify_connection": False}
    api.write("picked-db/config/shop", {"plugin_name": "postgresql-database-plugin", **connection})
    page = ui.open("/engines/picked-db?view=config&action=create")
    ui.fill("Plugin name", "postg")
    ui.click("database plugin postgresql-database-plugin")
    expect(page.get_by_label("Plugin name")).to_have_value("postgresql-database-plugin")
    page.once("dialog", lambda unsaved: unsaved.accept())
    ui.click("Roles")
    ui.click("Create")
    statements = ['CREATE ROLE "{{name}}"\n  WITH LOGIN', 'GRANT a, b\n  TO "{{name}}"']
    ui.fill("Name", "reader")
    ui.click("connection shop")
    ui.fill("Creation statements", statements[0])
    ui.click("Add another statement")
    ui.fill("Creation statements (2)", statements[1])
    ui.check("database-role")
    ui.click("Create")
    ui.expect_text("Saved picked-db/roles/reader")
    role = api.read("picked-db/roles/reader")
    assert (role["db_name"], role["creation_statements"]) == ("shop", statements)


@pytest.mark.exhaustive
def test_pki_forms_follow_list_and_time_formats(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/formats", {"type": "pki", "config": {"max_lease_ttl": "24h"}})
    page = ui.open("/engines/formats?view=operations&endpoint=root/generate/{kind}&verb=write")
    page.get_by_label("Kind", exact=True).select_option("internal")
    ui.fill("Common name", "Root")
    ui.click("Send request")
    ui.click("Send")
    expect(page.get_by_role("region", name="Result").locator("time")).to_be_visible()

    ui.open("/engines/formats?view=roles&action=create")
    ui.fill("Name", "web")
    page.get_by_text("More options").click()
    ui.fill("Allowed domains", "a.example, b.example")
    ui.fill("Organization", "Acme, Inc.")
    ui.fill("Not after", "2099-01-31T12:30")
    ui.click("Create")
    ui.expect_text("Saved formats/roles/web")
    role = api.read("formats/roles/web")
    assert (role["allowed_domains"], role["organization"]) == (["a.example", "b.example"], ["Acme, Inc."])
    assert role["not_after"] == "2099-01-31T12:30:00Z"


@pytest.mark.exhaustive
def test_mfa_method_is_created_and_picked_by_name(ui: Ui, api: Api) -> None:
    api.write("sys/auth/guarded", {"type": "userpass"})
    ui.open("/engines/identity?view=mfa/method/totp")
    ui.click("Create")
    ui.fill("Method name", "picked-app")
    ui.fill("Issuer", "Example")
    ui.click("Create")
    expect(ui.page.get_by_role("heading", name="picked-app")).to_be_visible()
    ui.click("MFA login enforcements")
    ui.click("Create")
    ui.fill("Name", "guarded")
    ui.click("MFA method picked-app")
    ui.fill("Auth method accessors", "guarded")
    ui.click("auth method guarded/")
    ui.check("mfa-enforcement")
    ui.click("Create")
    ui.expect_text("Saved identity/mfa/login-enforcement/guarded")
    enforcement = api.read("identity/mfa/login-enforcement/guarded")
    assert enforcement["mfa_method_ids"] == [api.read("identity/mfa/method/picked-app")["id"]]
    assert enforcement["auth_method_accessors"] == [api.read("sys/auth")["guarded/"]["accessor"]]


@pytest.mark.exhaustive
def test_actions_are_offered_by_capability(ui: Ui, api: Api) -> None:
    api.write("sys/auth/offered", {"type": "approle"})
    api.write("auth/offered/role/web")
    token = api.create_token("role-reader", 'path "auth/offered/role/*" { capabilities = ["read", "list"] }')
    page = ui.open("/auth-methods/offered", token=token)
    ui.expect_text("auth/offered/role/web")
    expect(page.get_by_role("link", name="Create")).to_have_count(0)
    ui.click("web")
    ui.expect_text("Bind secret ID")
    expect(page.get_by_role("main").get_by_role("button")).to_have_text(["Read the role ID", "More actions"])
    ui.click("All operations")
    ui.expect_text("Show what your policies do not grant")
    expect(page.get_by_role("row", name="POST").get_by_role("link")).to_have_text(["login"])
    ui.open("/auth-methods", token=token)
    ui.expect_text("auth/offered/")
    expect(page.get_by_role("link", name="Enable auth method")).to_have_count(0)


def send_operation(ui: Ui, screen: str, verb: str, endpoint: str, inputs: dict[str, str]) -> None:
    ui.open(f"{screen}?view=operations&endpoint={endpoint}&verb={verb}")
    for label, value in inputs.items():
        ui.fill(label, value)
    ui.click("Send request")


def test_undeclared_response_fields_are_masked_under_their_api_names(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/undeclared", {"type": "kv"})
    data = {"maiden_name": "hidden-1", "signature": "hidden-2", "keys": ["hidden-3"], "card_expiry": 918273}
    api.write("undeclared/bank", data)
    send_operation(ui, "/engines/undeclared", "read", "{path}", {"Path": "bank"})
    ui.expect_text("The request succeeded")
    assert not re.search(r"hidden-\d|918273", ui.page.content())
    ui.expect_text("maiden_name")
    ui.check("operation-result")
    ui.click("Reveal all fields")
    ui.expect_text("hidden-3")


def test_unmarked_write_needs_confirmation_and_login_has_a_form(ui: Ui, api: Api) -> None:
    api.write("sys/auth/confirmed", {"type": "userpass"})
    api.write("auth/confirmed/users/ann", {"password": "first"})
    for endpoint in ("users/{username}/password", "login/{username}"):
        send_operation(ui, "/auth-methods/confirmed", "write", endpoint, {"Username": "ann", "Password": "second"})
        ui.expect_text("Send this request?")
        ui.click("Send")
        ui.expect_text("The request succeeded")
    expect(ui.page.get_by_role("button", name="Reveal Client token")).to_be_visible()


def test_name_cannot_be_blank_or_address_another_endpoint(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/addressed", {"type": "transit"})
    send_operation(ui, "/engines/addressed", "write", "keys/{name}", {"Name": "one/rotate"})
    ui.expect_text('A name here cannot contain "/"')
    ui.open("/engines/addressed?action=create")
    ui.fill("Name", " ")
    ui.click("Create")
    ui.expect_text("A name cannot be blank")


@pytest.mark.exhaustive
def test_response_that_is_not_json_can_be_downloaded(ui: Ui) -> None:
    page = ui.open("/system?endpoint=metrics&verb=read")
    page.get_by_label("Format", exact=True).select_option("prometheus")
    ui.click("Send request")
    with page.expect_download() as download:
        ui.click("Download")
    assert "# TYPE" in Path(download.value.path()).read_text()


@pytest.mark.exhaustive
def test_mount_without_declared_paths_has_a_generic_form(ui: Ui, api: Api) -> None:
    """A plugin binary need not describe its paths."""
    api.write("sys/mounts/opaque", {"type": "kv"})
    ui.page.route("**/openapi?mount=opaque", lambda route: route.fulfill(json={"data": {"paths": {}}}))
    send_operation(ui, "/engines/opaque", "write", "{path}", {"Path": "a/b", "Other parameters": '{"c": 1}'})
    ui.click("Send")
    ui.expect_text("The request succeeded")
    ui.check("plugin-operation")
    assert api.read("opaque/a/b") == {"c": 1}


@pytest.mark.slow
@pytest.mark.exhaustive
def test_plugin_binary_forms_have_its_parameters(ui: Ui, tmp_path: Path) -> None:
    name = "vault-plugin-secrets-kv"
    checksum = plugins.install(tmp_path, name, name)
    settings = configured(plugin_directory=str(tmp_path), plugin_allow_node_user=True)
    with running_cluster(1, settings) as own, closing(Api(own)) as api:
        api.write(f"sys/plugins/catalog/secret/{name}", {"command": name, "sha256": checksum})
        api.write("sys/mounts/binary", {"type": name, "options": {"version": "2"}})
        eventually(lambda: api.send("GET", "binary/config").status == 200, "the plugin serves")
        page = ui.open("/engines/binary?view=operations", token=own.token, node=own.cluster.nodes[0])
        ui.fill("Filter operations", "metadata/")
        page.get_by_role("row", name="POST").get_by_role("link").click()
        ui.fill("path", "a/b")
        ui.fill("max_versions", "3")
        ui.click("Send request")
        ui.click("Send")
        ui.expect_text("The request succeeded")
        assert api.read("binary/metadata/a/b")["max_versions"] == 3
