"""Policies, approvals, tokens and identity."""

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui

from .questions import discard_dialog

RULES = """# The billing service.
path "secret/data/billing/*" {
  capabilities = ["read"]
}

path "secret/data/billing/root" {
  capabilities = ["deny"]
}
"""


def test_policy_editor_marks_syntax_error_and_detects_concurrent_change(ui: Ui, api: Api) -> None:
    page = ui.open("/policies")
    ui.check("policies")
    ui.click("Create policy")
    ui.fill("Name", "Billing")
    ui.fill("Policy", RULES.replace('"deny"', '"denied"'))
    expect(page.locator(".policy-lines .error")).to_contain_text('"denied"')
    ui.check("policy-error", dark=True)
    page.get_by_role("button", name="Error on line 7").click()
    for _ in '"denied"':
        page.keyboard.press("Delete")
    page.keyboard.type('"deny"')
    ui.click("Create")
    ui.expect_text("Saved the policy billing")
    assert api.read("sys/policies/acl/billing")["policy"] == RULES

    expect(page.get_by_role("heading", name="billing")).to_be_visible()
    ui.fill("Policy", RULES + "# mine\n")
    api.write("sys/policies/acl/billing", {"policy": RULES + "# theirs\n"})
    ui.click("Save")
    ui.expect_text("Somebody changed this policy")
    ui.click("Discard changes")
    expect(page.get_by_label("Policy", exact=True)).to_have_value(RULES + "# theirs\n")


@pytest.mark.exhaustive
def test_policy_editor_marks_error_on_save_without_validate_capability(ui: Ui, api: Api) -> None:
    api.write("sys/policies/acl/owned", {"policy": RULES})
    token = api.create_token("owner", 'path "sys/policies/acl/owned" { capabilities = ["read", "update"] }')
    page = ui.open("/policies", token=token)
    ui.fill("Open by name", "owned")
    ui.click("Open")
    ui.fill("Policy", RULES.replace("capabilities", "capability", 1))
    ui.click("Save")
    expect(page.locator(".policy-lines .error")).to_contain_text("capability =")
    expect(page.get_by_role("button", name="Delete")).to_have_count(0)
    assert api.read("sys/policies/acl/owned")["policy"] == RULES


@pytest.mark.exhaustive
def test_why_denied_links_to_the_deciding_line(ui: Ui, api: Api) -> None:
    api.write("sys/policies/acl/explained", {"policy": RULES})
    page = ui.open("/policies/why-denied?policies=explained&path=secret/data/billing/db")
    ui.expect_text("Allowed")
    ui.fill("API path", "secret/data/billing/root")
    ui.click("Explain")
    expect(page.get_by_role("alert")).to_contain_text("Denied")
    ui.check("why-denied")
    ui.click("explained, line 6")
    expect(page.locator(".policy-lines .marked")).to_contain_text("billing/root")


def test_control_group_request_is_listed_and_approved(ui: Ui, api: Api) -> None:
    api.write("sys/auth/oncall", {"type": "userpass"})
    group = 'control_group = { factor "ops" { identity { group_names = ["approvers"] approvals = 1 } } }'
    rules = {
        "ada": f'path "sys/mounts" {{ capabilities = ["read"] {group} }}',
        "bob": 'path "sys/control-group/*" { capabilities = ["update", "list"] }',
    }
    logins = {}
    for name, policy in rules.items():
        api.write(f"sys/policies/acl/oncall-{name}", {"policy": policy})
        api.write(f"auth/oncall/users/{name}", {"password": name, "token_policies": f"oncall-{name}"})
        logins[name] = api.request("POST", f"auth/oncall/login/{name}", {"password": name})["auth"]
    api.write(f"identity/entity/id/{logins['ada']['entity_id']}", {"name": "Ada"})
    api.write("identity/group/name/approvers", {"member_entity_ids": [logins["bob"]["entity_id"]]})
    ui.open("/approvals", token=logins["bob"]["client_token"])
    ui.expect_text("No request waits for approval")

    requester = {"token": logins["ada"]["client_token"]}
    held = api.request("GET", "sys/mounts", **requester)["wrap_info"]
    ui.click("Refresh")
    ui.expect_text("Ada wants to read sys/mounts")
    ui.check("approvals")
    ui.click("Approve")
    assert api.send("POST", "sys/wrapping/unwrap", {"token": held["token"]}, **requester).status == 400
    ui.click("Approve")
    ui.expect_text("1 of 1")
    assert "sys/" in api.write("sys/wrapping/unwrap", {"token": held["token"]}, **requester)


def test_token_create_search_and_revoke(ui: Ui, api: Api) -> None:
    page = ui.open("/tokens")
    ui.click("Create token")
    ui.fill("Display name", "deploy")
    ui.fill("Policies", "default")
    ui.fill("TTL", "1h")
    with page.expect_response("**/auth/token/create") as response:
        ui.click("Create")
    auth = response.value.json()["auth"]
    ui.expect_text(auth["accessor"])
    assert auth["client_token"] not in page.content()
    ui.check("token-create")
    discard_dialog(ui)
    ui.check("tokens")

    ui.fill("Find a token by its accessor", auth["accessor"])
    ui.click("Open")
    expect(page.get_by_role("dialog")).to_contain_text("token-deploy")
    ui.check("token")
    ui.click("Revoke")
    ui.expect_text("Revoke this token?")
    ui.click("Revoke")
    ui.expect_text("Revoked the token")
    assert api.send("GET", "auth/token/lookup-self", token=auth["client_token"]).status == 403
    assert auth["accessor"] not in page.url


@pytest.mark.exhaustive
def test_entity_alias_and_group_membership_keep_existing_members(ui: Ui, api: Api) -> None:
    api.write("sys/auth/accounts", {"type": "userpass"})
    page = ui.open("/identity")
    ui.click("Create entity")
    ui.fill("Name", "Grace")
    ui.fill("Policies", "billing")
    ui.click("Create")
    ui.click("Add alias")
    ui.fill("Name", "grace")
    page.get_by_label("Auth method").select_option(label="accounts/")
    ui.click("Add")
    ui.expect_text("auth/accounts/")
    ui.check("entity")
    ui.click("Entities")
    ui.expect_text("userpass: grace")
    ui.check("entities")

    group = api.write("identity/group", {"name": "finance", "metadata": {"team": "a"}})["id"]
    ui.open(f"/identity/groups/{group}")
    ui.click("Add entity")
    other = api.write("identity/entity", {"name": "Heidi"})["id"]
    api.write(f"identity/group/id/{group}", {"member_entity_ids": [other]})
    ui.fill("Name of the entity", "Grace")
    ui.click("Add")
    expect(page.get_by_role("table", name="Member entities").get_by_role("link")).to_have_count(2)
    ui.click("Edit")
    ui.fill("Policies", "reports")
    ui.click("Save")
    expect(page.get_by_role("link", name="reports")).to_be_visible()
    ui.check("group")
    stored = api.read(f"identity/group/id/{group}")
    assert (stored["metadata"], len(stored["member_entity_ids"])) == ({"team": "a"}, 2)
