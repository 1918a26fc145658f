"""Completes each guided task with only the capabilities that it asks for, and then uses what it created."""

import base64
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from cryptography.x509.verification import PolicyBuilder, Store
from playwright.sync_api import Route, expect
from support.clients.browser import Api, Ui
from support.fakes.issuer import issuer
from support.servers.postgres import postgres

from .guided import CA_INPUTS, DATABASE_PASSWORD, SPECIAL_NAME, Guided, prepare_postgres, quote_identifier


@pytest.fixture(params=["default", pytest.param("vault_mode", marks=[pytest.mark.slow, pytest.mark.exhaustive])])
def guided(ui: Ui, api: Api, request: pytest.FixtureRequest) -> Iterator[Guided]:
    """Vault mode changes which capabilities the steps need, and some responses."""
    api.write("sys/config/vault-mode", {"enabled": request.param == "vault_mode"})
    yield Guided(ui, api)
    api.write("sys/config/vault-mode", {"enabled": False})


def test_team_task_grants_access_to_members_only(ui: Ui, guided: Guided) -> None:
    guided.add_users("ann", "bob", "eve")
    guided.log_in("ann")
    inputs = {"Team name": "payments", "Members log in with": "userpass", "Usernames": "ann, Bob"}
    guided.preview_with_least_privilege("team", inputs)
    expect(guided.statuses).to_have_text(["To do"] * 2 + ["Exists"] * 2 + ["To do"] * 3)
    ui.check("guided-plan")
    guided.apply()
    guided.run_check()
    assert guided.status("payments/metadata?list=true") == 404

    ann, bob, eve = (guided.log_in(name)["client_token"] for name in ("ann", "bob", "eve"))
    guided.write("payments/data/stripe", {"data": {"key": "1"}}, token=ann)
    assert guided.read("payments/data/stripe", token=bob)["data"] == {"key": "1"}
    assert guided.status("payments/data/stripe", token=eve) == 403

    # A second run adds a member, and keeps the others.
    guided.preview("team", inputs | {"Usernames": "bob eve"})
    ui.expect_text("keeps these members: ann")
    guided.apply()
    for token in (ann, bob, eve):
        assert guided.status("payments/data/stripe", token=token) == 200

    guided.write("identity/group/name/payments", {"policies": ["other"]})
    guided.run_check(result="Existing policies: other")
    guided.preview("team", inputs | {"Team name": "web", "Usernames": "bbo"})
    ui.expect_text("userpass/ has no user bbo")
    guided.expect_blocked()

    guided.write("sys/person-removal/start", {"person": "eve"})
    ui.click("Change the inputs")
    ui.fill("Usernames", "eve")
    guided.submit("Preview", "eve has been removed")


def test_task_keeps_object_created_just_before_its_write(ui: Ui, guided: Guided) -> None:
    path, policy = "sys/policies/acl/team-web", 'path "other/*" { capabilities = ["read"] }'

    def write_first(route: Route) -> None:
        if route.request.method == "POST":
            guided.write(path, {"policy": policy})
        route.continue_()

    guided.preview("team", {"Team name": "web"})
    ui.page.route(f"**/v1/{path}", write_first)
    guided.submit("Apply", "already exists")
    assert guided.read(path)["policy"] == policy


def test_task_keeps_object_created_after_preview(ui: Ui, guided: Guided) -> None:
    guided.open("/guided")
    expect(ui.page.get_by_role("navigation", name="Main").get_by_role("link", name="Guided tasks")).to_be_visible()
    ui.check("guided-tasks")
    ui.page.keyboard.press("Control+k")
    ui.page.get_by_role("option", name="Onboard a team").click()
    ui.fill("Team name", "web/*")
    guided.submit("Preview", "Correct these fields: Team name.")
    ui.check("guided-team-inputs")
    ui.fill("Team name", "web")
    guided.submit("Preview", "Select a step")

    policy = 'path "other/*" { capabilities = ["read"] }'
    guided.write("sys/policies/acl/team-web", {"policy": policy})
    guided.submit("Apply", "never overwritten")
    expect(guided.statuses).to_have_text(["Done", "Conflict", "To do"])
    assert guided.read("sys/policies/acl/team-web")["policy"] == policy

    guided.preview("team", {"Team name": "web"})
    guided.expect_blocked()
    ui.check("guided-conflict")

    guided.preview("team", {"Team name": "web"}, guided.create_token("default"))
    expect(guided.statuses).to_have_text(["Not checked"] * 3)
    guided.expect_blocked()
    ui.check("guided-capabilities")
    ui.click("CLI")
    ui.expect_text("may overwrite existing objects")


@pytest.mark.exhaustive
def test_preview_rejects_unavailable_mount_path(guided: Guided) -> None:
    guided.write("sys/mounts/apps/web", {"type": "kv"})
    guided.write("sys/namespaces/eu")
    guided.open("/guided/ca")
    guided.enter(CA_INPUTS | {"Root engine path": "root"})
    for path in ("apps", "apps/web/tls", "eu/tls", "audit", "sys/tls"):
        guided.enter({"Issuing engine path": path})
        guided.ui.click("Preview")
        guided.ui.expect_text(f"The path {path}/ overlaps")


@pytest.mark.exhaustive
def test_workload_task_admits_one_branch_to_one_folder(ui: Ui, guided: Guided) -> None:
    guided.write("sys/mounts/apps", {"type": "kv-v2"})
    for folder in ("web", "webshop"):
        guided.write(f"apps/data/{folder}/db", {"data": {"owner": folder}})
    with issuer() as ci:
        claims = {"iss": ci.url, "aud": "holdfast", "iat": int(time.time()), "exp": int(time.time()) + 900}
        claims |= {"repository": "acme/web", "repository_id": "42", "ref": "refs/heads/main", "event_name": "push"}
        main = ci.token(**claims)
        inputs = {"Platform": "github", "Workload name": "web", "Repository ID": "42", "Issuer URL": ci.url}
        guided.preview_with_least_privilege("workload", inputs)
        guided.apply()
        wrong = {"repository_id": "7", "ref": "refs/heads/dev", "event_name": "pull_request_target"}
        for claim, value in wrong.items():
            login = {"role": "web", "jwt": ci.token(**claims | {claim: value})}
            assert guided.status("auth/github/login", login) in (400, 403), claim
        guided.run_check({"Workload token": login["jwt"]}, "The login was rejected")
        guided.run_check({"Workload token": main})
        ui.check("guided-workload-done")
        token = guided.authenticate("github/login", role="web", jwt=main)["client_token"]
    assert guided.read("apps/data/web/db", token=token)["data"] == {"owner": "web"}
    assert guided.status("apps/data/webshop/db", token=token) == 403
    assert guided.status("apps/data/web/db", {"data": {}}, token=token) == 403

    ui.click("Change the inputs")
    ui.fill("Folder", "+/db")
    guided.submit("Preview", "as a pattern")
    ui.check("guided-workload-inputs")


@pytest.mark.exhaustive
@pytest.mark.requires("initdb")
def test_database_task_resumes_after_wrong_password_and_issues_users(ui: Ui, guided: Guided) -> None:
    with postgres(tls=True) as server:
        guided.preview_with_least_privilege("database", prepare_postgres(server) | {"Password": "wrong"})
        guided.submit("Apply", "The step “Connect to the database” failed")
        ui.click("Change the inputs")
        ui.fill("Port", "65536")
        guided.submit("Preview", "The port is too high")
        guided.enter({"Port": str(server.port), "Password": DATABASE_PASSWORD})
        ui.check("guided-database-inputs")
        ui.click("Preview")
        expect(guided.statuses).to_have_text(["Exists", "To do", "To do", "To do"])
        assert "$ecret" not in ui.page.content()
        for view in ("CLI", "Terraform"):
            assert "db_password_orders" in guided.code(view).lower()
            assert "$ecret" not in ui.page.content()
            ui.check(f"guided-{view.lower()}")
        guided.apply()
        expect(ui.page.get_by_text("Apply has run since this preview")).to_be_visible()
        guided.run_check()
        assert not server.sql("SELECT rolname FROM pg_roles WHERE rolname ~ '^v-'")
        assert guided.read("database/config?list=true")["keys"] == ["orders"]

        user = guided.read("database/creds/orders-readonly", token=guided.create_token("database-orders-readonly"))
        table = f"{quote_identifier(SPECIAL_NAME)}.orders"
        with server.connect(user["username"], user["password"], SPECIAL_NAME) as session:
            assert session.execute(f"TABLE {table}").fetchall() == [(7,)]
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                session.execute(f"INSERT INTO {table} VALUES (8)")
        guided.write("sys/leases/revoke-prefix/database", {"sync": True})


@pytest.mark.exhaustive
def test_ca_task_creates_ten_year_root_from_empty_engine(ui: Ui, guided: Guided) -> None:
    guided.write("sys/mounts/tls", {"type": "pki"})
    guided.open("/certificates")
    ui.click("Set up a CA")
    expect(ui.page.get_by_label("Issuing engine path")).to_have_value("tls")
    ui.check("guided-ca-inputs")
    inputs = CA_INPUTS | {"Issuing engine path": "tls", "Certificate lifetime in days": "90"}
    guided.preview_with_least_privilege("ca", inputs)
    guided.apply()
    guided.run_check()
    ui.check("guided-ca-done", dark=True)
    with ui.page.expect_download() as download:
        ui.click("Download the root certificate")
    root = x509.load_pem_x509_certificate(Path(download.value.path()).read_bytes())

    issued = guided.write("tls/issue/server", {"common_name": "www.acme.test"}, token=guided.create_token("tls-issue"))
    leaf, issuing = (x509.load_pem_x509_certificate(issued[name].encode()) for name in ("certificate", "issuing_ca"))
    verifier = PolicyBuilder().store(Store([root])).build_server_verifier(x509.DNSName("www.acme.test"))
    chain = verifier.verify(leaf, [issuing])
    assert [(one.not_valid_after_utc - one.not_valid_before_utc).days for one in chain] == [90, 1826, 3653]
    for certificate, signer in ((leaf, issuing), (issuing, root)):
        url = certificate.extensions.get_extension_for_class(x509.CRLDistributionPoints).value[0].full_name[0].value
        crl = x509.load_der_x509_crl(guided.api.send("GET", url.partition("/v1/")[2], token="").data)
        assert crl.is_signature_valid(signer.public_key())

    guided.preview("ca", inputs | {"CA name": "Other"})
    ui.expect_text("Existing common_name: Acme Root CA")
    guided.expect_blocked()


@pytest.mark.exhaustive
def test_mfa_task_enforces_only_after_operator_enters_valid_code(ui: Ui, guided: Guided) -> None:
    guided.add_users("ann", "bob", token_policies="operator")
    token = guided.log_in("ann")["client_token"]
    guided.open("/guided/mfa")
    ui.expect_text("Name in the authenticator app")
    ui.check("guided-mfa-inputs")
    guided.preview_with_least_privilege("mfa", {}, token)
    guided.submit("Apply", "Enroll yourself first")
    guided.submit("Show my QR code", "Setup key")

    guided.preview("mfa", {}, token)  # the operator left without scanning the code
    ui.click("Apply")
    ui.click("Show my QR code")
    ui.click("Replace my key")
    ui.fill("Code from your app", "12345")
    guided.submit("Verify and require MFA", "The code is wrong")
    ui.check("guided-mfa-enrollment")
    assert guided.log_in("ann")["client_token"]

    ui.click("Reveal setup key")
    app = TOTP(base64.b32decode(ui.page.locator(".masked-text").inner_text()), 6, SHA1(), 30)
    ui.fill("Code from your app", app.generate(time.time()).decode())
    guided.submit("Verify and require MFA", "Run the check")
    guided.run_check({"Username": "bob", "Password": "bob-password"})
    ui.expect_text("bob is asked to enroll")
    guided.run_check({"Username": "ann", "Password": "ann-password", "Code": app.generate(time.time()).decode()})
    ui.expect_text("The password and the code together logged in.")
    ui.check("guided-mfa-done")

    assert not guided.log_in("ann")["client_token"]
    headers = {"namespace": guided.namespace, "mfa": f"userpass-totp:{app.generate(time.time() + 30).decode()}"}
    login = guided.api.request("POST", "auth/userpass/login/ann", {"password": "ann-password"}, **headers)
    assert login["auth"]["client_token"]

    ui.click("Stop requiring MFA")
    ui.expect_text("Users stay enrolled")
    guided.submit("Stop requiring MFA", "Each task previews")
    assert guided.log_in("ann")["client_token"]


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("task", "inputs", "collections"),
    [
        ("ca", CA_INPUTS, ["pki/keys", "pki/issuers", "pki-root/keys", "pki-root/issuers"]),
        ("team", {"Team name": "web", "Members log in with": "userpass", "Usernames": "ann"}, ["identity/entity/id"]),
        ("mfa", {}, ["identity/mfa/method"]),
    ],
)
def test_task_resumes_after_each_lost_response(
    ui: Ui, guided: Guided, task: str, inputs: dict[str, str], collections: list[str]
) -> None:
    def lose_response(route: Route) -> None:
        if route.request.method != "POST":
            return route.continue_()
        guided.write(route.request.url.partition("/v1/")[2], route.request.post_data)
        return route.abort()

    def keys(path: str) -> set[str]:
        listing = f"{path}?list=true"
        return set(guided.read(listing)["keys"]) if guided.status(listing) == 200 else set()

    inherited = keys("identity/mfa/method")  # a namespace also lists the methods of its ancestors
    guided.add_users("ann")
    guided.preview(task, inputs)
    for path in ui.page.locator(".guided-steps summary code").all_inner_texts():
        ui.page.route(f"**/v1/{path}", lose_response)
        guided.submit("Apply", "The node did not respond")
        ui.page.unroute_all()
        guided.preview(task, inputs)
    assert set(guided.statuses.all_inner_texts()) == {"Exists"}
    for path in collections:
        assert len(keys(path) - inherited) == 1, path
