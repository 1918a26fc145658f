"""Applications log users in through the OIDC provider, behind a load balancer."""

import json
import os
import secrets
import subprocess
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
import yaml
from playwright.sync_api import Route, expect
from support.clients.browser import CHROMIUM_FLAGS, Api, Ui
from support.fakes.issuer import issuer
from support.fakes.relying_party import RelyingParty, load_balancer
from support.fakes.stub_http_server import stub_http_server
from support.processes.running import DEADLINE_S, Running, eventually, running_cluster
from support.pytest_plugins.prerequisites import require
from support.servers import freeradius, kdc, slapd

from holdfast.client.local import LocalCluster

PASSWORD = "correct horse"
PROVIDER = "identity/oidc/provider/default"


class Tenant:
    """A new namespace with a provider, and the user ada at auth/staff."""

    def __init__(self, ui: Ui, api: Api, url: str, website: str, ca_file: Path) -> None:
        self.api = api
        self.url = url
        self.website = website
        self.name = f"sso-{secrets.token_hex(4)}"
        self._ca_file = ca_file
        ui.origins |= {url, website}
        api.write(f"sys/namespaces/{self.name}")
        self.write("sys/auth/staff", type="userpass")
        self.write("auth/staff/users/ada", password=PASSWORD)
        self.write("identity/oidc/key/fast", algorithm="ES256", allowed_client_ids="*")
        self.write(PROVIDER, issuer=url)

    def write(self, path: str, **data: Any) -> Any:
        return self.api.write(path, data, namespace=self.name)

    def register(self, name: str) -> RelyingParty:
        path = f"identity/oidc/client/{name}"
        self.write(path, key="fast", redirect_uris=f"{self.website}/{name}", assignments="allow_all")
        client = self.api.read(path, namespace=self.name)
        return RelyingParty(f"{self.url}/v1/{self.name}/{PROVIDER}", client, self._ca_file)

    def is_valid(self, token: str) -> bool:
        return self.api.send("GET", "auth/token/lookup-self", token=token, namespace=self.name).status == 200


@pytest.fixture(scope="module")
def balancer(running: Running, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with load_balancer(running, tmp_path_factory.mktemp("balancer")) as url:
        yield url


@pytest.fixture(scope="module")
def website() -> Iterator[str]:
    with stub_http_server(lambda _request: (200, b"{}")) as url:
        yield url


@pytest.fixture
def tenant(ui: Ui, api: Api, balancer: str, website: str) -> Iterator[Tenant]:
    tenant = Tenant(ui, api, balancer, website, ui.running.cluster.ca_file)
    yield tenant
    evaluate_at(ui, balancer, "localStorage.clear()")
    ui.page.context.clear_cookies()
    api.delete(f"sys/namespaces/{tenant.name}")


def evaluate_at(ui: Ui, origin: str, script: str) -> Any:
    ui.page.goto(f"{origin}/ui/assets/icon.svg")
    return ui.page.evaluate(script)


def log_in(ui: Ui, name: str = "ada", password: str = PASSWORD, mount: str = "staff") -> None:
    ui.fill("Mount path", mount)
    ui.fill("Username", name)
    ui.fill("Password", password)
    ui.click("Log in")


def start_session(ui: Ui, application: RelyingParty, **parameters: str) -> str:
    """Log in to an application, and return the token that the page used."""
    application.begin(ui, **parameters)
    with ui.page.expect_request("**/v1/**/authorize") as request:
        log_in(ui)
    application.finish(ui)
    return request.value.headers["x-vault-token"]


def silent_error(ui: Ui, application: RelyingParty, **parameters: str) -> str | None:
    application.begin(ui, prompt="none", **parameters)
    return application.response(ui).get("error")


def test_login_leaves_no_session_by_default(ui: Ui, tenant: Tenant) -> None:
    wiki = tenant.register("wiki")
    assert not tenant.is_valid(start_session(ui, wiki))
    assert silent_error(ui, wiki) == "login_required"


def test_responses_go_only_to_a_registered_uri(ui: Ui, tenant: Tenant) -> None:
    wiki = tenant.register("wiki")
    other = urlencode({"redirect_uri": f"{tenant.website}/other"})
    url = wiki.login_url(prompt="none")
    ui.page.goto(f"{url}&{other}")
    ui.expect_text("redirect_uri is not one of the client's")
    ui.page.goto(wiki.login_url().replace("?", f"?{other}&"))
    expect(ui.page.get_by_label("Username")).to_be_visible()
    ui.check("provider-login")
    log_in(ui)
    wiki.finish(ui)


def test_kept_session_spans_tabs_and_a_key_rotation_until_logout(ui: Ui, tenant: Tenant) -> None:
    tenant.write(PROVIDER, keep_session=True)
    wiki = tenant.register("wiki")
    tracker = tenant.register("tracker")
    token = start_session(ui, wiki)
    assert token not in evaluate_at(ui, tenant.url, "JSON.stringify([localStorage, sessionStorage, document.cookie])")
    tenant.write("identity/oidc/key/fast/rotate")
    with ui.page.context.new_page() as page:
        tab = Ui(page, ui.running)
        tracker.begin(tab)
        tracker.finish(tab)
        logout = urlencode({"id_token_hint": tracker.id_token, "post_logout_redirect_uri": tracker.redirect_uri})
        page.goto(f"{tracker.metadata['end_session_endpoint']}?{logout}")
        tab.click("Log out")
        page.wait_for_url(tracker.redirect_uri)
    assert not tenant.is_valid(token)
    assert silent_error(ui, wiki) == "login_required"


@pytest.mark.exhaustive
def test_prompt_and_max_age_limit_the_use_of_a_session(ui: Ui, tenant: Tenant) -> None:
    tenant.write(PROVIDER, keep_session=True)
    wiki = tenant.register("wiki")
    first = start_session(ui, wiki, max_age="0")
    start_session(ui, wiki, prompt="login")
    assert not tenant.is_valid(first)
    assert silent_error(ui, wiki, max_age="3600") is None
    wiki.begin(ui, prompt="consent")
    ui.click("Cancel")
    assert wiki.response(ui)["error"] == "access_denied"
    wiki.begin(ui, prompt="select_account")
    ui.click("Continue")
    wiki.finish(ui)
    eventually(lambda: silent_error(ui, wiki, max_age="1") == "login_required", "the login is too old")


_IDLE = """() => {
    const session = JSON.parse(localStorage["holdfast.provider"]);
    localStorage["holdfast.provider"] = JSON.stringify({...session, activeAt: session.activeAt - 15 * 60000});
}"""


@pytest.mark.parametrize(
    "cause",
    ["idle", *(pytest.param(cause, marks=pytest.mark.exhaustive) for cause in ("revoked", "closed", "disabled"))],
)
def test_kept_session_ends(ui: Ui, tenant: Tenant, cause: str) -> None:
    tenant.write(PROVIDER, keep_session=True)
    wiki = tenant.register("wiki")
    token = start_session(ui, wiki)
    {
        "idle": lambda: evaluate_at(ui, tenant.url, _IDLE),
        "revoked": lambda: tenant.write("auth/token/revoke", token=token),
        "closed": ui.page.context.clear_cookies,
        "disabled": lambda: tenant.write(PROVIDER, keep_session=False),
    }[cause]()
    assert silent_error(ui, wiki) == "login_required"


def test_session_is_not_used_for_the_hint_of_another_user(ui: Ui, tenant: Tenant) -> None:
    tenant.write(PROVIDER, keep_session=True)
    tenant.write("auth/staff/users/bob", password=PASSWORD)
    wiki = tenant.register("wiki")
    wiki.begin(ui)
    log_in(ui, "bob")
    wiki.finish(ui)
    bob = wiki.id_token
    start_session(ui, wiki, prompt="login")
    assert silent_error(ui, wiki, id_token_hint=wiki.id_token) is None
    assert silent_error(ui, wiki, id_token_hint=bob) == "login_required"


@pytest.mark.exhaustive
def test_logout_from_the_ui_ends_the_kept_session(ui: Ui, tenant: Tenant) -> None:
    tenant.write(PROVIDER, keep_session=True)
    token = start_session(ui, tenant.register("wiki"))
    ui.page.goto(f"{tenant.url}/ui/?with=token")
    ui.fill("Token", ui.running.token)
    ui.click("Log in")
    ui.click("Account: root")
    ui.click("Log out")
    eventually(lambda: not tenant.is_valid(token), "the provider's token is revoked")


def test_logout_reports_a_failed_revocation(ui: Ui, tenant: Tenant) -> None:
    tenant.write(PROVIDER, keep_session=True)
    wiki = tenant.register("wiki")
    start_session(ui, wiki)
    ui.page.route("**/revoke-self", lambda route: route.abort())
    ui.page.goto(wiki.metadata["end_session_endpoint"])
    ui.click("Log out")
    ui.expect_text("could not be revoked")
    assert silent_error(ui, wiki) == "login_required"


@pytest.mark.exhaustive
def test_login_that_awaits_consent_ends_when_idle(ui: Ui, tenant: Tenant) -> None:
    tenant.register("wiki").begin(ui, prompt="consent")
    log_in(ui)
    ui.expect_text("Continue as ada?")
    ui.page.evaluate("() => { const now = Date.now; Date.now = () => now() + 15 * 60000 }")
    ui.click("Continue")
    ui.expect_text("unused for too long")


def test_login_that_awaits_consent_ends_at_logout(ui: Ui, tenant: Tenant) -> None:
    tenant.write(PROVIDER, keep_session=True)
    wiki = tenant.register("wiki")
    wiki.begin(ui, prompt="consent")
    log_in(ui)
    ui.expect_text("Continue as ada?")
    with ui.page.context.new_page() as page:
        page.goto(wiki.metadata["end_session_endpoint"])
        Ui(page, ui.running).click("Log out")
        eventually(lambda: ui.page.evaluate("'holdfast.provider.logout' in localStorage"), "the storage is shared")
    ui.click("Continue")
    ui.expect_text("You logged out in another tab")


def test_response_of_another_route_allows_no_redirect(ui: Ui, tenant: Tenant) -> None:
    ui.page.route("**/login-options?*", lambda route: route.fulfill(json={"data": {}}))
    tenant.register("wiki").begin(ui, prompt="none")
    ui.expect_text("Cannot log in")


def test_custom_security_policy_of_the_ui_does_not_block_the_login(ui: Ui, api: Api, tenant: Tenant) -> None:
    header = "sys/config/ui/headers/Content-Security-Policy"
    api.write(header, {"values": ["script-src 'self'"]})
    try:
        start_session(ui, tenant.register("wiki"))
    finally:
        api.delete(header)


def test_login_with_mfa(ui: Ui, tenant: Tenant) -> None:
    method = tenant.write("identity/mfa/method/totp", issuer="Acme", enable_self_enrollment=True)["method_id"]
    tenant.write("identity/mfa/login-enforcement/all", mfa_method_ids=[method], auth_method_types=["userpass"])
    tenant.write("sys/mounts/phone", type="totp")
    wiki = tenant.register("wiki")
    wiki.begin(ui)
    log_in(ui)
    ui.click("Reveal setup key")
    tenant.write("phone/keys/ada", key=ui.page.locator(".masked code").inner_text())
    ui.fill("Code", tenant.api.read("phone/code/ada", namespace=tenant.name)["code"])
    ui.click("Verify")
    wiki.finish(ui)


def log_in_upstream(ui: Ui, tenant: Tenant) -> None:
    """Log in through another OIDC provider, which must be asked for a new login too."""
    wiki = tenant.register("wiki")
    received: dict[str, str] = {}
    with issuer() as upstream:
        callback = f"{tenant.url}/ui/vault/auth/oidc/oidc/callback"
        tenant.write("sys/auth/oidc", type="oidc")
        tenant.write("auth/oidc/config", oidc_discovery_url=upstream.url, oidc_client_id="a", oidc_client_secret="b")
        tenant.write("auth/oidc/role/staff", role_type="oidc", user_claim="sub", allowed_redirect_uris=callback)

        def authorize(route: Route) -> None:
            received.update(parse_qsl(urlsplit(route.request.url).query))
            now = int(time.time())
            claims = {"iss": upstream.url, "aud": "a", "sub": "ada", "iat": now, "exp": now + 300}
            upstream.id_token = upstream.token(**claims, nonce=received["nonce"])
            query = urlencode({"state": received["state"], "code": "granted"})
            route.fulfill(status=302, headers={"location": f"{callback}?{query}"})

        ui.origins.add(upstream.url)
        ui.page.route(f"{upstream.url}/login?*", authorize)
        wiki.begin(ui, prompt="login")
        ui.select_login_method("OIDC")
        expect(ui.page.get_by_role("option", name="Token")).to_have_count(0)
        ui.fill("Role", "staff")
        ui.click("Continue to your provider")
        wiki.finish(ui)
    assert (received["prompt"], received["max_age"]) == ("login", "0")


@pytest.mark.exhaustive
def test_login_through_an_upstream_provider(ui: Ui, tenant: Tenant) -> None:
    log_in_upstream(ui, tenant)


def test_login_where_the_ui_is_disabled(ui: Ui, website: str) -> None:
    def disable_ui(cluster: LocalCluster) -> None:
        file = cluster.nodes[0].config_file
        file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"ui": False}))

    with running_cluster(1, disable_ui) as running, closing(Api(running)) as api:
        url = f"https://{running.cluster.nodes[0].api_address}"
        log_in_upstream(ui, Tenant(ui, api, url, website, running.cluster.ca_file))
        assert ui.page.request.get(f"{url}/ui/").status == 404


@pytest.mark.exhaustive
def test_login_with_ldap_and_radius(ui: Ui, tenant: Tenant, tmp_path_factory: pytest.TempPathFactory) -> None:
    wiki = tenant.register("wiki")
    with (
        slapd.slapd(tmp_path_factory.mktemp("ldap")) as ldap,
        freeradius.freeradius(tmp_path_factory.mktemp("radius")) as port,
    ):
        tenant.write("sys/auth/ldap", type="ldap")
        tenant.write(
            "auth/ldap/config",
            url=ldap.secure,
            certificate=ldap.certificate,
            userattr="uid",
            userdn=f"ou=people,{slapd.BASE}",
        )
        tenant.write("sys/auth/radius", type="radius")
        tenant.write("auth/radius/config", host="127.0.0.1", port=port, secret=freeradius.SECRET)
        tenant.write("auth/radius/users/ada", policies="default")
        for method, name, password in (("LDAP", "bob", slapd.PASSWORDS["bob"]), ("RADIUS", "ada", freeradius.PASSWORD)):
            wiki.begin(ui)
            ui.select_login_method(method)
            log_in(ui, name, password, mount="")
            wiki.finish(ui)


@pytest.mark.exhaustive
def test_login_with_each_kind_of_token(ui: Ui, tenant: Tenant) -> None:
    wiki = tenant.register("wiki")
    acme = {"login": "acme", "id": 7}
    pages = {"/orgs/acme": acme, "/user": {"login": "ada", "id": 1}, "/user/orgs": [acme], "/user/teams": []}
    own = tenant.api.request("POST", f"{tenant.name}/auth/staff/login/ada", {"password": PASSWORD})["auth"]
    with (
        stub_http_server(lambda request: (200, json.dumps(pages[urlsplit(request.path).path]).encode())) as github,
        issuer() as signer,
    ):
        tenant.write("sys/auth/github", type="github")
        tenant.write("auth/github/config", organization="acme", base_url=f"{github}/")
        tenant.write("sys/auth/jwt", type="jwt")
        tenant.write("auth/jwt/config", oidc_discovery_url=signer.url, default_role="staff")
        tenant.write("auth/jwt/role/staff", role_type="jwt", user_claim="sub", bound_audiences="a")
        jwt = signer.token(iss=signer.url, aud="a", sub="ada", iat=int(time.time()), exp=int(time.time()) + 600)
        for method, token in {"Token": own["client_token"], "GitHub": "personal", "JWT": jwt}.items():
            wiki.begin(ui)
            ui.select_login_method(method)
            ui.fill("Token", token)
            ui.click("Log in")
            wiki.finish(ui)
    assert tenant.is_valid(own["client_token"]), "the page revokes only the tokens of its own logins"


@pytest.mark.exhaustive
def test_form_has_the_field_names_of_earlier_releases(ui: Ui, tenant: Tenant) -> None:
    wiki = tenant.register("wiki")
    wiki.begin(ui)
    ui.page.select_option("select[name=method]", "userpass")
    for name, value in {"mount": "staff", "name": "ada", "password": PASSWORD}.items():
        ui.page.fill(f"input[name={name}]", value)
    ui.click("Log in")
    wiki.finish(ui)


@pytest.mark.exhaustive
def test_login_with_kerberos(ui: Ui, tenant: Tenant, tmp_path: Path) -> None:
    service = "HTTP/127.0.0.1"
    keytab = tmp_path / "browser.keytab"
    with (
        kdc.kerberos(tmp_path) as realm,
        ui.page.context.browser.browser_type.launch_persistent_context(  # a private window sends no ticket
            tmp_path / "profile",
            executable_path=require("chromium-headless-shell"),
            args=[*CHROMIUM_FLAGS, "--auth-server-allowlist=127.0.0.1"],
            env={**os.environ, **realm.environment},
            ignore_https_errors=True,
        ) as context,
    ):
        realm.run("kadmin.local", stdin=f"addprinc -randkey {service}\nktadd -k {keytab} {service}\n")
        tenant.write("sys/auth/kerberos", type="kerberos")
        tenant.write("auth/kerberos/config", keytab=b64encode(keytab.read_bytes()).decode(), service_account=service)
        context.set_default_timeout(DEADLINE_S * 1000)
        tab = Ui(context.pages[0], ui.running)
        wiki = tenant.register("wiki")
        wiki.begin(tab)
        tab.select_login_method("Kerberos")
        tab.click("Log in")
        tab.expect_text("sent no Kerberos ticket")
        realm.kinit()
        tab.click("Log in")
        wiki.finish(tab)


@pytest.mark.exhaustive
def test_login_with_a_client_certificate(ui: Ui, tenant: Tenant, tmp_path: Path) -> None:
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ada -keyout key -out crt"
    leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=clientAuth"]
    subprocess.run([require("openssl"), *request.split(), *leaf], cwd=tmp_path, check=True, capture_output=True)
    origin = f"https://{ui.running.cluster.nodes[0].api_address}"  # the load balancer would terminate TLS
    tenant.url = origin
    tenant.write(PROVIDER, issuer=origin)
    tenant.write("sys/auth/cert", type="cert")
    tenant.write("auth/cert/certs/staff", certificate=(tmp_path / "crt").read_text())
    certificate = {"origin": origin, "certPath": tmp_path / "crt", "keyPath": tmp_path / "key"}
    with ui.page.context.browser.new_context(ignore_https_errors=True, client_certificates=[certificate]) as context:
        context.set_default_timeout(DEADLINE_S * 1000)
        tab = Ui(context.new_page(), ui.running)
        wiki = tenant.register("wiki")
        wiki.begin(tab)
        tab.select_login_method("Certificate")
        tab.click("Log in")
        wiki.finish(tab)
