"""A response that arrives after its session has ended does nothing for the tab's next login."""

from collections.abc import Iterator

import pytest
from support.browser import Api, Ui

CONDITIONS = {
    "approval": 'control_group = { factor "leads" { identity { group_names = ["late"] approvals = 1 } } }',
    "mfa": 'mfa_methods = ["late"]',
}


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
    page = ui.open("/secrets/late/db?view=edit", token=create_login(api))
    ui.fill("Value of pin", "1357")
    ui.click_and_hold_response("Save", "late/db")  # in KV version 1, it reads before it writes
    change_user(ui)
    ui.deliver_response()
    assert "POST" not in page.evaluate("sentMethods")
