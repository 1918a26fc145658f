"""Nothing that is shown only once, and no typed change, is lost without a question."""

import base64
from functools import partial

from playwright.sync_api import expect
from support.clients.browser import Api, Ui

from .questions import answer, discard_dialog, expect_guarded
from .test_login import PASSWORD, log_in, reveal, totp_code


def test_a_new_token_and_a_secret_id_outlast_escape(ui: Ui, api: Api) -> None:
    ui.open("/tokens")
    ui.click("Create token")
    ui.page.get_by_role("dialog").locator("[type=submit]").click()
    expect_guarded(ui, "Client token")

    api.write("sys/auth/once", {"type": "approle"})
    api.write("auth/once/role/web")
    page = ui.open("/auth-methods/once?item=web")
    page.get_by_role("button", name="secret ID").first.click()
    ui.click("Send request")
    expect_guarded(ui, "Secret ID")
    answer(ui, lambda: ui.click("Send request"), accept=False)
    expect(page.get_by_role("button", name="Reveal Secret ID", exact=True)).to_be_visible()
    assert ui.requests.count("POST auth/once/role/web/secret-id") == 1


def test_a_new_private_key_outlasts_the_choice_of_another_role_or_engine(ui: Ui, api: Api) -> None:
    for mount in ("once-ssh", "once-ssh-other"):
        api.write(f"sys/mounts/{mount}", {"type": "ssh"})
    api.write("once-ssh/config/ca", {"key_type": "ed25519"})
    for name in ("first", "second"):
        role = {"key_type": "ca", "allow_user_certificates": True, "default_user": "ops", "allowed_users": "ops"}
        api.write(f"once-ssh/roles/{name}", role)
    page = ui.open("/credentials?mount=once-ssh&source=New+key+pair")
    ui.click("Get credentials")
    key = page.get_by_role("button", name="Reveal Private key", exact=True)
    expect(key).to_be_visible()
    for label, chosen, other in (("Role", "first", "second"), ("Secrets engine", "once-ssh", "once-ssh-other")):
        select = page.get_by_label(label, exact=True)
        answer(ui, partial(select.select_option, other), accept=False)
        expect(select).to_have_value(chosen)
        expect(key).to_be_visible()


def test_a_share_outlasts_escape_and_keeps_the_name_of_its_file(ui: Ui, api: Api) -> None:
    api.write("secret/data/once/k.p12", {"binary": base64.b64encode(b"\x00\xff").decode()})
    page = ui.open("/secrets/secret/once/k.p12")
    page.get_by_role("button", name="Share", exact=True).click()
    ui.click("Create token")
    token = reveal(ui, "wrapping token")
    ui.click("Hide wrapping token")
    expect_guarded(ui, "wrapping token")
    discard_dialog(ui)

    ui.click("Settings")
    ui.fill("Description", "typed")
    answer(ui, lambda: ui.click("History"), accept=False)
    expect(page.get_by_label("Description")).to_have_value("typed")
    ui.fill("Description", "")

    ui.open("/share/unwrap")
    ui.fill("Wrapping token", token)
    ui.click("Check token")
    ui.click("Unwrap")
    with page.expect_download() as download:
        ui.click("Download the file")
    assert download.value.suggested_filename == "k.p12"


def test_an_interrupted_enrollment_starts_again_and_an_operator_resets_it(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/enrolling")
    team = {"namespace": "enrolling"}
    api.write("sys/auth/people", {"type": "userpass"}, **team)
    api.write("auth/people/users/ada", {"password": PASSWORD}, **team)
    method = {"issuer": "Acme", "method_name": "phone", "enable_self_enrollment": True}
    method_id = api.write("identity/mfa/method/totp", method, **team)["method_id"]
    enforcement = {"mfa_method_ids": [method_id], "auth_method_types": ["userpass"]}
    api.write("identity/mfa/login-enforcement/people", enforcement, **team)

    def enroll() -> str:
        ui.open("/?namespace=enrolling", token="")
        log_in(ui, "ada")
        return reveal(ui, "setup key")

    lost, secret = enroll(), enroll()
    assert lost != secret
    ui.fill("Code", totp_code(secret))
    ui.click("Verify")
    expect(ui.page.get_by_label("Code", exact=True)).to_be_hidden()

    (entity_id,) = api.read("identity/entity/id?list=true", **team)["keys"]
    row = ui.open(f"/identity/entities/{entity_id}?namespace=enrolling").get_by_role("row", name="phone")
    expect(row.get_by_text("enrolled", exact=True)).to_be_visible()
    ui.check("mfa-enrollments")
    ui.click("Reset phone")
    ui.click("Reset")
    expect(row).to_contain_text("not enrolled")

    owner = {"method_id": method_id, "entity_id": entity_id}
    api.write("identity/mfa/method/totp/admin-generate", owner, **team)
    ui.page.reload()
    ui.click("Reset phone")
    api.write("identity/mfa/method/totp/admin-destroy", owner, **team)
    ui.click("Reset")
    ui.expect_text("was changed after this page showed it")
