"""Initializing, unsealing, logging in and the life of a session."""

import base64
import re
import time
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

import pytest
from playwright.sync_api import Page, Route, expect
from support.clients.browser import Api, Ui
from support.fakes.issuer import issuer
from support.processes.running import eventually, started_cluster
from support.servers import slapd

from holdfast.core.plugin.helpers.crypto.totp import Key

PASSWORD = "correct horse"


@pytest.fixture(scope="module", autouse=True)
def _people(api: Api) -> None:
    api.write("sys/auth/people", {"type": "userpass"})


def log_in(ui: Ui, name: str, password: str = PASSWORD, *, method: str = "Password", mount: str = "people") -> None:
    ui.select_login_method(method)
    if not ui.page.get_by_label("Mount path").is_visible():
        ui.page.get_by_text("Namespace and mount").click()
    ui.fill("Mount path", mount)
    ui.fill("Username", name)
    ui.fill("Password", password)
    ui.click("Log in")


def expect_heading(ui: Ui, title: str) -> None:
    expect(ui.page.get_by_role("heading", name=title, level=1, exact=True)).to_be_visible()


def session_token(ui: Ui) -> str:
    return ui.page.evaluate("JSON.parse(sessionStorage['holdfast.session']).token")


def is_valid(api: Api, token: str) -> bool:
    return api.send("GET", "auth/token/lookup-self", token=token).status == 200


def reveal(ui: Ui, label: str) -> str:
    ui.click(f"Reveal {label}")
    return ui.page.locator(f".masked:has([aria-label='Hide {label}']) code").inner_text()


def totp_code(secret: str, periods_ahead: int = 0) -> str:
    decoded = base64.b32decode(secret + "=" * (-len(secret) % 8))
    key = Key(secret=decoded, issuer="", account_name="", algorithm="SHA1", digits=6, period_s=30, skew=1)
    return key.code(int(time.time()) // 30 + periods_ahead)


def test_initialize_and_unseal_new_cluster(ui: Ui) -> None:
    with started_cluster(1) as cluster:
        eventually(cluster.leader, "the node leads")
        ui.open("/secrets/secret/", token="", node=cluster.nodes[0])
        ui.fill("Key shares", "0")
        ui.click("Initialize")
        ui.expect_text("must be at least 1")
        ui.fill("Key shares", "3")
        ui.fill("Threshold", "2")
        ui.check("initialize")
        ui.click("Initialize")
        shares, token = [reveal(ui, f"share {number}") for number in (1, 3)], reveal(ui, "root token")
        ui.expect_text("Unsealing needs 2 of 3 shares")
        ui.check("save-keys")
        expect(ui.page.get_by_role("button", name="Continue")).to_be_disabled()
        ui.page.get_by_label("I have saved").check()
        ui.click("Continue")

        ui.fill("Key share", "not a share")
        ui.click("Submit share")
        expect(ui.page.get_by_role("alert")).to_be_visible()
        ui.fill("Key share", shares[0])
        ui.click("Submit share")
        ui.expect_text("1 of 2 shares entered")
        ui.check("unseal")
        ui.fill("Key share", shares[0])
        ui.click("Submit share")
        ui.expect_text("This share was entered already")
        ui.fill("Key share", shares[1])
        ui.click("Submit share")

        ui.fill("Token", "hfs.wrong")
        ui.click("Log in")
        ui.expect_text("This token is not valid")
        ui.fill("Token", token)
        ui.click("Log in")
        ui.expect_text("No secrets here yet")
        ui.check("folder-empty")

        ui.click("Account: root")
        ui.check("account")
        ui.click("Log out")
        expect_heading(ui, "Log in")
        with cluster.client(token=token) as client:
            client.kv.put("secret/still-valid", {"a": "b"})  # the UI does not revoke a token that it was given
        cluster.nodes[0].kill()


def test_session_tab_sharing_renewal_and_idle_logout(ui: Ui, api: Api) -> None:
    api.write("auth/people/users/idle", {"password": PASSWORD, "token_ttl": "20m"})
    page = ui.open("/share", token="")
    log_in(ui, "idle", "wrong")
    ui.expect_text("invalid username or password")
    ui.check("login", dark=True)
    log_in(ui, "idle")
    expect_heading(ui, "Share")
    token = session_token(ui)
    assert token not in page.evaluate("JSON.stringify([localStorage, document.cookie, location.href])")

    def advance_clock(minutes: float, tab: Page = page) -> None:
        tab.evaluate("(ms) => { const now = Date.now; Date.now = () => now() + ms }", minutes * 60_000)

    with page.context.new_page() as other_page:
        other = Ui(other_page, ui.running)
        other.open("/secrets", token="")
        expect_heading(other, "Secrets")

        with page.expect_response("**/auth/token/renew-self") as renewal:
            advance_clock(14.1)
        assert renewal.value.ok
        ui.expect_text("You will be logged out in a minute")
        page.keyboard.press("Shift")
        expect(page.get_by_text("You will be logged out in a minute")).to_be_hidden()
        assert is_valid(api, token)

        advance_clock(15)
        advance_clock(30, other_page)
        ui.expect_text("after 15 minutes without activity")
        expect_heading(other, "Log in")
    assert page.evaluate("sessionStorage['holdfast.session']") is None
    assert is_valid(api, token), "revoking the token would also revoke the tokens and leases that it created"


def leave_ui(ui: Ui) -> None:
    """Stop the application and keep its storage, as a browser does for a discarded or closed tab."""
    ui.page.goto(urljoin(ui.page.url, "/ui/assets/icon.svg"))


def test_logout_reaches_a_tab_that_was_not_running(ui: Ui) -> None:
    page = ui.open("/share")
    with page.context.new_page() as other_page:
        other = Ui(other_page, ui.running)
        other.open("/share", token="")
        expect_heading(other, "Share")
        leave_ui(ui)
        other.click("Account: tester")
        other.click("Log out")
        expect_heading(other, "Log in")
        page.go_back()
        expect_heading(ui, "Log in")
        assert page.evaluate("sessionStorage['holdfast.session']") is None


def test_logout_ends_a_separate_login_in_another_tab(ui: Ui, api: Api) -> None:
    page = ui.open("/share")
    expect_heading(ui, "Share")
    with page.context.new_page() as other_page:
        other = Ui(other_page, ui.running)
        other.open("/share", token=api.create_token("second-tab", 'path "secret/*" { capabilities = ["list"] }'))
        other.click("Account: tester")
        other.click("Log out")
        expect_heading(ui, "Log in")

        ui.fill("Token", ui.running.token)
        ui.click("Log in")
        expect_heading(other, "Share")


def test_tab_with_outdated_deadlines_rejoins_the_session(ui: Ui) -> None:
    missed_activity = "sessionStorage['holdfast.activity'] = 1"
    missed_renewal = """sessionStorage['holdfast.session'] =
        JSON.stringify({...JSON.parse(sessionStorage['holdfast.session']), expiresAt: 1})"""
    page = ui.open("/share")
    with page.context.new_page() as other_page:
        other = Ui(other_page, ui.running)
        other.open("/share", token="")
        expect_heading(other, "Share")
        for outdate in (missed_activity, missed_renewal):
            leave_ui(ui)
            page.evaluate(outdate)
            page.go_back()
            expect_heading(ui, "Share")
            expect_heading(other, "Share")


def test_unwrapped_secret_survives_a_login_in_another_tab(ui: Ui, api: Api) -> None:
    wrapped = api.request("POST", "sys/wrapping/wrap", {"pin": "1357"}, wrap_ttl="1h")["wrap_info"]
    page = ui.open("/share/unwrap", token="")
    ui.fill("Wrapping token", wrapped["token"])
    ui.click("Check token")
    ui.click("Unwrap")
    ui.expect_text("The token is now used up")
    # A page's channels receive a message in the order of their creation, so the application's is first.
    observer = page.evaluate_handle("""() => {
        const channel = new BroadcastChannel("holdfast.session");
        channel.onmessage = ({data}) => { if (data.kind === "offer") document.body.dataset.offered = "true" };
        return channel;
    }""")
    with page.context.new_page() as other_page:
        other = Ui(other_page, ui.running)
        other.open("/share?with=token", token="")
        other.fill("Token", ui.running.token)
        other.click("Log in")
        expect(page.locator("body")).to_have_attribute("data-offered", "true")
    observer.dispose()
    assert page.get_by_text("The token is now used up").is_visible()
    ui.click("Reveal pin")
    ui.expect_text("1357")


def test_idle_tab_does_not_take_another_identity(ui: Ui, api: Api) -> None:
    page = ui.open("/share", token="")
    ui.enter_token(api.create_token("idle-tab", 'path "secret/*" { capabilities = ["list"] }'))
    expect_heading(ui, "Share")
    with page.context.new_page() as other_page:
        other = Ui(other_page, ui.running)
        other.open("/share")
        expect_heading(other, "Share")
        for interrupt in (ui.go_idle, page.reload):
            interrupt()
            page.evaluate("""() => new Promise((resolve) => {
                window.observer = new BroadcastChannel("holdfast.session");
                observer.onmessage = ({data}) => data.kind === "offer" && resolve();
                observer.postMessage({kind: "ask"});
            })""")
            assert page.evaluate("sessionStorage['holdfast.session']") is None


def test_generated_key_is_kept_only_for_its_user(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/kept-key", {"type": "pki"})
    api.write("kept-key/root/generate/internal", {"common_name": "CA", "key_type": "ec", "ttl": "48h"})
    api.write("kept-key/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
    page = ui.open("/engines/kept-key?view=operations&endpoint=issue/{role}&verb=write", token="")
    ui.enter_token(ui.running.token)
    page.locator("main form input").first.fill("web")
    ui.fill("Common name", "web.example.com")
    ui.click("Send request")
    key = reveal(ui, "Private key")
    ui.click("Secrets")  # the browser's confirmation is dismissed
    assert "kept-key" in page.url

    for _ in range(2):
        ui.go_idle()
        expect_heading(ui, "Log in")
        assert "PRIVATE KEY" not in page.content()
        ui.enter_token(ui.running.token)
        assert reveal(ui, "Private key") == key

    ui.go_idle()
    ui.enter_token(api.create_token("next-user", 'path "secret/*" { capabilities = ["list"] }'))
    ui.expect_text("this login has another identity")
    expect(page.get_by_role("region", name="Result")).to_have_count(0)


def test_unwrapped_secret_returns_after_an_idle_logout(ui: Ui, api: Api) -> None:
    wrapped = api.request("POST", "sys/wrapping/wrap", {"pin": "9753"}, wrap_ttl="1h")["wrap_info"]
    ui.open("/share", token="")
    ui.enter_token(ui.running.token)
    ui.click("Open a shared secret")
    ui.fill("Wrapping token", wrapped["token"])
    ui.click("Check token")
    ui.click("Unwrap")
    ui.expect_text("The token is now used up")
    ui.go_idle()
    ui.expect_text("This tab holds an unsaved result")
    ui.enter_token(ui.running.token)
    assert reveal(ui, "pin") == "9753"


def test_token_revocation_ends_session(ui: Ui, api: Api) -> None:
    token = api.create_token("revoked", 'path "secret/*" { capabilities = ["list"] }')
    ui.open("/secrets", token=token)
    expect(ui.page.get_by_role("link", name="secret/")).to_be_visible()
    ui.page.wait_for_load_state("networkidle")  # otherwise a late request of this page ends the session
    api.write("auth/token/revoke", {"token": token})
    ui.click("secret/")
    ui.expect_text("Your token has expired or was revoked")


def test_namespace_login_with_mfa_enrollment_and_step_up_code(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/mfa-team")
    team = {"namespace": "mfa-team"}
    api.write("sys/namespaces/web", **team)
    api.write("sys/auth/people", {"type": "userpass"}, **team)
    api.write("sys/mounts/guarded", {"type": "kv", "options": {"version": "2"}}, **team)
    api.write("guarded/data/vault-door", {"data": {"pin": "8642"}}, **team)
    method = {"issuer": "Acme", "method_name": "phone", "enable_self_enrollment": True}
    method_id = api.write("identity/mfa/method/totp", method, **team)["method_id"]
    enforcement = {"mfa_method_ids": [method_id], "auth_method_types": ["userpass"]}
    api.write("identity/mfa/login-enforcement/people", enforcement, **team)
    policy = """path "guarded/data/*" { capabilities = ["read"]  mfa_methods = ["phone"] }
                path "web/*" { capabilities = ["read", "list"] }"""
    api.write("sys/policies/acl/guarded", {"policy": policy}, **team)
    api.write("auth/people/users/ada", {"password": PASSWORD, "token_policies": ["guarded"]}, **team)

    page = ui.open("/secrets/guarded/vault-door", token="")
    page.get_by_text("Namespace", exact=True).first.click()
    ui.fill("Namespace", "mfa-team")
    log_in(ui, "ada")
    secret = reveal(ui, "setup key")
    ui.check("mfa")
    ui.fill("Code", "12345")
    ui.click("Verify")
    expect(page.get_by_role("alert")).to_be_visible()
    ui.fill("Code", totp_code(secret))
    ui.click("Verify")

    ui.click("Reveal all")
    ui.fill("Code for phone", totp_code(secret, 1))
    ui.check("mfa-prompt")
    ui.click("Continue")
    ui.expect_text("8642")

    ui.click("Namespace: mfa-team")
    expect(page.get_by_role("option")).to_have_text([re.compile("^mfa-teamCurrent"), "mfa-team/web"])
    ui.check("namespaces")
    page.get_by_role("option", name="mfa-team/web").click()
    expect(page).to_have_url(re.compile(r"/ui/secrets\?namespace=mfa-team%2Fweb$"))
    expect(page.get_by_role("link", name="cubbyhole/")).to_be_visible()
    expect(page.get_by_role("link", name="guarded/")).to_be_hidden()

    page.go_back()
    ui.click("Reveal all")
    expect(page.get_by_label("Code for phone")).to_be_visible()
    page.go_forward()
    expect(page.get_by_label("Code for phone")).to_be_hidden()


def test_save_continues_after_a_wrong_mfa_code(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/mistyped")
    team = {"namespace": "mistyped"}
    api.write("sys/auth/people", {"type": "userpass"}, **team)
    api.write("sys/mounts/guarded", {"type": "kv", "options": {"version": "2"}}, **team)
    api.write("identity/mfa/method/totp", {"issuer": "Acme", "method_name": "phone"}, **team)
    policy = 'path "guarded/data/*" { capabilities = ["create"]  mfa_methods = ["phone"] }'
    api.write("sys/policies/acl/guarded", {"policy": policy}, **team)
    api.write("auth/people/users/ada", {"password": PASSWORD, "token_policies": ["guarded"]}, **team)
    auth = api.request("POST", "auth/people/login/ada", {"password": PASSWORD}, **team)["auth"]
    enrollment = {"method_id": "phone", "entity_id": auth["entity_id"]}
    url = api.write("identity/mfa/method/totp/admin-generate", enrollment, **team)["url"]

    ui.open("/secrets/guarded/?view=create&namespace=mistyped", token=auth["client_token"])
    ui.fill("Name", "door")
    ui.fill("Key 1", "pin")
    ui.fill("Value of pin", "8642")
    ui.click("Save")
    ui.fill("Code for phone", "12345")
    ui.click("Continue")
    ui.expect_text("the MFA code is wrong")
    ui.fill("Code for phone", totp_code(dict(parse_qsl(urlsplit(url).query))["secret"]))
    with ui.page.expect_response("**/v1/guarded/data/door") as saved:
        ui.click("Continue")
    assert saved.value.ok
    assert api.read("guarded/data/door", **team)["data"] == {"pin": "8642"}


def test_control_group_read_continues_after_approval(ui: Ui, api: Api) -> None:
    api.write("secret/data/approved/db", {"data": {"pin": "9753"}})
    policy = """path "secret/data/approved/*" {
        capabilities = ["read"]
        control_group = { factor "leads" { identity { group_names = ["leads"]  approvals = 1 } } }
    }
    path "sys/control-group/authorize" { capabilities = ["update"] }"""
    api.write("sys/policies/acl/approved", {"policy": policy})
    logins = {}
    for name in ("requester", "lead"):
        api.write(f"auth/people/users/{name}", {"password": PASSWORD, "token_policies": ["approved"]})
        logins[name] = api.request("POST", f"auth/people/login/{name}", {"password": PASSWORD})["auth"]
    api.write("identity/group", {"name": "leads", "member_entity_ids": [logins["lead"]["entity_id"]]})

    page = ui.open("/secrets/secret/approved/db", token=logins["requester"]["client_token"])
    ui.click("Reveal all")
    ui.click("Request approval")
    ui.click("Continue")
    ui.expect_text("request needs further approval")
    ui.check("approval-prompt")
    accessor = page.locator("dialog pre").inner_text()
    api.write("sys/control-group/authorize", {"accessor": accessor}, token=logins["lead"]["client_token"])
    ui.click("Continue")
    ui.expect_text("9753")


@pytest.mark.exhaustive
def test_ldap_login(ui: Ui, api: Api, tmp_path: Path) -> None:
    with slapd.slapd(tmp_path) as directory:
        api.write("sys/auth/directory", {"type": "ldap"})
        config = {"url": directory.secure, "certificate": directory.certificate, "userattr": "uid"}
        api.write("auth/directory/config", config | {"userdn": f"ou=people,{slapd.BASE}"})
        ui.open("/", token="")
        log_in(ui, "bob", slapd.PASSWORDS["bob"], method="LDAP", mount="directory")
        ui.click("Account: bob")
        token = session_token(ui)
        ui.click("Revoke and log out")
        eventually(lambda: not is_valid(api, token), "the token is revoked")
        expect(ui.page.get_by_label("Mount path")).to_have_value("directory")


def test_oidc_login_uses_vault_callback_url_and_returns_to_deep_link(ui: Ui, api: Api) -> None:
    callback = f"https://{ui.running.cluster.nodes[0].api_address}/ui/vault/auth/sso/oidc/callback"
    with issuer() as provider:
        api.write("sys/auth/sso", {"type": "oidc"})
        config = {"oidc_client_id": "holdfast", "oidc_client_secret": "secret", "default_role": "staff"}
        api.write("auth/sso/config", config | {"oidc_discovery_url": provider.url})
        role = {"role_type": "oidc", "user_claim": "sub", "allowed_redirect_uris": [callback]}
        api.write("auth/sso/role/staff", role)

        def authorize(route: Route) -> None:
            asked = dict(parse_qsl(urlsplit(route.request.url).query))
            now = int(time.time())
            claims = {"iss": provider.url, "aud": "holdfast", "sub": "ada", "iat": now, "exp": now + 300}
            provider.id_token = provider.token(**claims, nonce=asked["nonce"], email="<b>ada</b>@example.com")
            location = f"{asked['redirect_uri']}?{urlencode({'state': asked['state'], 'code': 'granted'})}"
            route.fulfill(status=302, headers={"location": location})

        ui.origins.add(provider.url)
        ui.page.route(f"{provider.url}/login?*", authorize)
        page = ui.open("/vault/auth/sso/oidc/callback?state=forged&code=forged", token="")
        ui.expect_text("This login was not started in this tab")
        ui.open("/share?with=oidc:sso", token="")
        ui.click("Continue to your provider")
        expect_heading(ui, "Share")
        expect(page).to_have_url(re.compile("/ui/share$"))
        assert api.read("auth/token/lookup-self", token=session_token(ui))["meta"]["role"] == "staff"
        expect(page.get_by_role("button", name="Account: <b>ada</b>@example.com")).to_be_visible()


def test_login_page_offers_the_visible_method_first(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/visible", {})
    for path, kind in (("company", "oidc"), ("accounts", "userpass")):
        api.write(f"visible/sys/auth/{path}", {"type": kind, "config": {"listing_visibility": "unauth"}})
    page = ui.open("/?namespace=visible", token="")
    page.evaluate("localStorage.removeItem('holdfast.login')")
    page.reload()
    methods = page.get_by_label("Login method")
    expect(methods).to_have_value("oidc")
    assert methods.locator("option").all_inner_texts()[:3] == ["OIDC", "Password", "Token"]
    expect(page.get_by_label("Mount path")).to_have_value("company")
    methods.select_option("userpass")
    expect(page.get_by_label("Mount path")).to_have_value("accounts")
