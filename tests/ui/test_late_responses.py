"""A response that arrives after its session has ended does nothing for the tab's next login."""

from collections.abc import Iterator

import pytest
from support.clients.browser import Api, Ui

from .guided import CA_INPUTS, Guided

CONDITIONS = {
    "approval": 'control_group = { factor "leads" { identity { group_names = ["late"] approvals = 1 } } }',
    "mfa": 'mfa_methods = ["late"]',
}
ALLOW_ALL = 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }\n'
SIGN_WITH_ZEROS = """() => {
    crypto.subtle.importKey = async () => null;
    crypto.subtle.sign = async () => new ArrayBuffer(20);
}"""
"""The page then accepts the code 000000 at any time, and verifies it within one task."""


@pytest.fixture(scope="module", autouse=True)
def _secret(api: Api) -> Iterator[None]:
    api.write("sys/mounts/late", {"type": "kv", "options": {"version": "1"}})
    api.write("late/db", {"pin": "2468"})
    api.write("sys/auth/late", {"type": "userpass"})
    api.write("auth/late/users/ada", {"password": "correct horse", "token_policies": "late"})
    method = api.write("identity/mfa/method/totp", {"issuer": "Acme", "method_name": "late"})
    yield
    api.delete(f"identity/mfa/method/totp/{method['method_id']}")
    api.delete("sys/auth/late")
    api.delete("sys/mounts/late")


def create_login(api: Api, condition: str = "") -> str:
    api.write("sys/policies/acl/late", {"policy": f'path "late/*" {{ capabilities = ["read", "update"] {condition} }}'})
    return api.request("POST", "auth/late/login/ada", {"password": "correct horse"})["auth"]["client_token"]


def change_user(ui: Ui) -> None:
    ui.go_idle()
    ui.enter_token(ui.running.token)


@pytest.mark.parametrize("condition", CONDITIONS)
def test_challenge_does_not_open(ui: Ui, api: Api, condition: str) -> None:
    page = ui.open("/secrets/late/db", token=create_login(api, CONDITIONS[condition]))
    ui.click_and_hold_response("Reveal all", "late/db")
    change_user(ui)
    ui.deliver_response()
    assert page.get_by_role("dialog").all_inner_texts() == []


def test_open_challenge_leaves_no_accessor(ui: Ui, api: Api) -> None:
    page = ui.open("/secrets/late/db", token=create_login(api, CONDITIONS["approval"]))
    ui.click("Reveal all")
    ui.click("Request approval")
    accessor = page.locator("dialog pre").inner_text()
    ui.go_idle()
    ui.expect_text("without activity")
    assert accessor not in page.content()


def test_export_is_not_downloaded(ui: Ui, api: Api) -> None:
    page = ui.open("/secrets/late/db", token=create_login(api))
    page.evaluate("() => { window.files = 0; URL.createObjectURL = () => `blob:${++files}` }")
    ui.click("Export")
    ui.click_and_hold_response("Download", "late/db")
    change_user(ui)
    ui.deliver_response()
    assert page.evaluate("files") == 0


def test_save_does_not_continue_with_the_next_token(ui: Ui, api: Api) -> None:
    ui.withhold_precondition("late/db")
    page = ui.open("/secrets/late/db?view=edit", token=create_login(api))
    ui.fill("Value of pin", "1357")
    ui.click_and_hold_response("Save", "late/db")
    change_user(ui)
    ui.deliver_response()
    assert "POST" not in page.evaluate("sentMethods")


def preview_as_operator(ui: Ui, api: Api, task: str, inputs: dict[str, str], rules: str = "") -> Guided:
    guided = Guided(ui, api)
    guided.write("sys/policies/acl/operator", {"policy": ALLOW_ALL + rules})
    guided.add_users("ann", "bob", token_policies="operator")
    guided.preview(task, inputs, guided.log_in("ann")["client_token"])
    return guided


def change_user_during_ca_check(ui: Ui, next_token: str) -> None:
    """Return once the check has sent its last request."""
    ui.click_and_hold_response("Run the check", "pki/issue/server")
    ui.go_idle()
    ui.enter_token(next_token)
    with ui.page.expect_response("**/auth/token/revoke-self"):
        ui.deliver_response()


def test_guided_check_cleans_up_with_its_operators_token(ui: Ui, api: Api) -> None:
    guided = preview_as_operator(ui, api, "ca", CA_INPUTS)
    guided.apply()
    change_user_during_ca_check(ui, guided.create_token("default"))
    assert len(guided.read("pki/certs/revoked?list=true")["keys"]) == 1


@pytest.mark.exhaustive
def test_guided_cleanup_prompts_only_its_operator(ui: Ui, api: Api) -> None:
    rule = f'path "pki/revoke" {{ capabilities = ["update"] {CONDITIONS["approval"]} }}'
    guided = preview_as_operator(ui, api, "ca", CA_INPUTS, rule)
    guided.apply()
    guided.submit("Run the check", "Approval required")
    guided.submit("Cancel", "This request needs approval")
    change_user_during_ca_check(ui, guided.log_in("bob")["client_token"])
    assert ui.page.get_by_role("dialog").all_inner_texts() == []


def test_guided_task_does_not_require_mfa_with_the_next_token(ui: Ui, api: Api) -> None:
    guided = preview_as_operator(ui, api, "mfa", {})
    guided.submit("Apply", "Enroll yourself first")
    guided.submit("Show my QR code", "Setup key")
    ui.page.evaluate(SIGN_WITH_ZEROS)
    ui.fill("Code from your app", "000000")
    ui.click_and_hold_response("Verify and require MFA", "sys/health")
    change_user(ui)
    ui.deliver_response()
    assert [url for url in ui.page.evaluate("sentUrls") if "/identity/mfa/" in url] == []
