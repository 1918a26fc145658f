"""Certificates, transit keys, dynamic credentials and leases."""

import base64
import subprocess
from pathlib import Path

import psycopg
import pytest
from cryptography import x509
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.servers.postgres import CREATION, postgres

from .questions import answer, discard_dialog, expect_guarded


def test_certificate_list_by_expiry_issue_and_revoke(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/ca", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
    page = ui.open("/certificates?mount=ca")
    ui.expect_text("No certificates are stored")
    api.write("ca/root/generate/internal", {"common_name": "Example Root", "key_type": "ec", "ttl": "87600h"})
    api.write("ca/roles/web", {"allowed_domains": "example.com", "allow_subdomains": True, "key_type": "ec"})
    for name, ttl in (("shop", "90d"), ("api", "20d")):
        api.write("ca/issue/web", {"common_name": f"{name}.example.com", "ttl": ttl})

    ui.click("Issue")
    ui.fill("Common name", "mail.example.com")
    ui.fill("TTL", "2d")
    ui.click("Issue")
    expect(page.get_by_role("button", name="Reveal Private key")).to_be_visible()
    assert "PRIVATE KEY" not in page.content()
    ui.check("certificate-issue")
    expect_guarded(ui, "Private key")
    discard_dialog(ui)
    names = page.get_by_role("table", name="Certificates").get_by_role("link")
    expect(names).to_have_text(["mail.example.com", "api.example.com", "shop.example.com", "Example Root"])
    ui.check("certificates", dark=True)

    ui.click("Expiring")
    expect(names).to_have_text(["mail.example.com", "api.example.com"])
    ui.click("api.example.com")
    page.reload()
    ui.expect_text("BEGIN CERTIFICATE")
    ui.check("certificate")
    ui.click("Revoke")
    ui.expect_text("Revoke api.example.com?")
    ui.click("Revoke")
    ui.expect_text("Revoked api.example.com")
    listed = api.read("ca/certs/detailed?list=true")["key_info"].values()
    assert [one["common_name"] for one in listed if one["revocation_time"]] == ["api.example.com"]


def create_ca(api: Api, mount: str) -> str:
    """Mount an engine with a root, an intermediate as its default, and the role web. Return the root's certificate."""
    api.write(f"sys/mounts/{mount}", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
    root = api.write(f"{mount}/root/generate/internal", {"common_name": "Acme Root", "key_type": "ec", "ttl": "3650d"})
    subject = {"common_name": "Acme Issuing", "organization": "Acme"}
    csr = api.write(f"{mount}/intermediate/generate/internal", subject | {"key_type": "ec"})["csr"]
    signed = api.write(f"{mount}/root/sign-intermediate", subject | {"csr": csr, "ttl": "400d"})
    imported = api.write(f"{mount}/intermediate/set-signed", {"certificate": signed["certificate"]})
    api.write(f"{mount}/config/issuers", {"default": imported["imported_issuers"][0]})
    api.write(f"{mount}/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "2d"})
    return root["certificate"]


def create_user(api: Api, name: str, *paths: str) -> str:
    return api.create_token(name, " ".join(f'path "{path}" {{ capabilities = ["update"] }}' for path in paths))


def save(ui: Ui, what: str, directory: Path) -> Path:
    with ui.page.expect_download() as download:
        ui.click(f"Download {what}")
    file = directory / download.value.suggested_filename
    download.value.save_as(file)
    file.chmod(0o600)
    return file


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def test_issuers_show_subject_expiry_default_and_chain(ui: Ui, api: Api, tmp_path: Path) -> None:
    create_ca(api, "issuer-list")
    page = ui.open("/certificates?mount=issuer-list")
    ui.click("Issuers")
    chain = x509.load_pem_x509_certificates(save(ui, "the chain of Acme Issuing", tmp_path).read_bytes())
    assert len(chain) == 2
    table = page.get_by_role("table", name="Chain of Acme Issuing")
    expect(table.locator("td:first-child")).to_have_text([one.subject.rfc4514_string() for one in chain])
    default = page.locator(".card", has=page.get_by_text("Default", exact=True))
    expect(default.get_by_role("heading")).to_have_text("Acme Issuing")
    expiry = f"{chain[0].not_valid_after_utc:%Y-%m-%dT%H:%M:%S}.000Z"
    expect(default.locator("dd time")).to_have_attribute("datetime", expiry)
    ui.check("issuers")

    api.write("issuer-list/issuer/default/revoke")
    ui.open("/engines/issuer-list?view=issuers")
    expect(default.get_by_text("Revoked")).to_be_visible()
    default.get_by_role("link", name="Settings").click()
    expect(page.get_by_role("link", name="Edit", exact=True)).to_be_visible()


def test_only_a_usable_successor_with_the_same_names_replaces_a_certificate(ui: Ui, api: Api) -> None:
    create_ca(api, "renewals")
    for name, alternatives in (("renewed", ""), ("narrowed", "other.test"), ("withdrawn", "")):
        api.write("renewals/issue/web", {"common_name": f"{name}.test", "alt_names": alternatives})
        successor = api.write("renewals/issue/web", {"common_name": f"{name}.test", "ttl": "90d"})
    api.write("renewals/revoke", {"serial_number": successor["serial_number"]})
    rows = ui.open("/certificates?mount=renewals").get_by_role("row")
    expect(rows.filter(has_text="Replaced").get_by_role("link")).to_have_text(["renewed.test"])
    expect(ui.page.locator(".stat.danger .stat-value")).to_have_text("2")


@pytest.mark.requires("openssl")
def test_user_who_may_only_issue_gets_the_role_and_usable_files(ui: Ui, api: Api, tmp_path: Path) -> None:
    root = tmp_path / "root.pem"
    root.write_text(create_ca(api, "issue-only"))
    page = ui.open("/certificates?mount=issue-only", token=create_user(api, "issue-only", "issue-only/issue/web"))
    ui.fill("Common name", "shop.test")
    ui.click("Issue")
    certificate, key, chain = (save(ui, what, tmp_path) for what in ("certificate", "private key", "CA chain"))
    assert certificate.name == "shop.test.crt"
    run("openssl", "verify", "-CAfile", root, "-untrusted", chain, certificate)
    public_key = run("openssl", "x509", "-in", certificate, "-noout", "-pubkey")
    assert run("openssl", "pkey", "-in", key, "-pubout") == public_key
    assert "PRIVATE KEY" not in page.content()
    ui.check("certificate-issue-only")

    page.get_by_text("More options").click()
    page.get_by_label("Format", exact=True).select_option("der")
    with page.expect_response("**/issue/web"):
        answer(ui, lambda: ui.click("Issue"), accept=True)
    x509.load_der_x509_certificate(save(ui, "certificate", tmp_path).read_bytes())


@pytest.mark.requires("ssh-keygen")
def test_openssh_reads_a_downloaded_key_pair(ui: Ui, api: Api, tmp_path: Path) -> None:
    api.write("sys/mounts/ssh-files", {"type": "ssh"})
    api.write("ssh-files/config/ca", {"key_type": "ed25519"})
    role = {"key_type": "ca", "allow_user_certificates": True, "default_user": "ops", "allowed_users": "ops"}
    api.write("ssh-files/roles/ops", role)
    ui.open("/credentials?mount=ssh-files", token=create_user(api, "ssh-files", "ssh-files/+/ops"))
    ui.click("New key pair")
    ui.expect_text("ssh-files/issue/ops")
    ui.click("Get credentials")
    key = save(ui, "private key", tmp_path)
    certificate = save(ui, "certificate", tmp_path)
    assert certificate.name == f"{key.name}-cert.pub"
    public_key = tmp_path / "public"
    public_key.write_text(run("ssh-keygen", "-y", "-f", key))
    assert run("ssh-keygen", "-l", "-f", public_key).split()[1] in run("ssh-keygen", "-L", "-f", certificate)


def test_user_who_may_only_encrypt_gets_the_key_and_no_denial(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/encrypt-only", {"type": "transit"})
    api.write("encrypt-only/keys/orders")
    token = create_user(api, "encrypt-only", "encrypt-only/encrypt/orders", "encrypt-only/encrypt/team-*")
    page = ui.open("/transit?mount=encrypt-only", token=token)
    expect(page.get_by_role("table", name="Keys").get_by_role("link")).to_have_text(["orders"])
    ui.check("transit-granted")
    ui.click("orders")
    ui.fill("Plaintext", "order")
    ui.click("Encrypt the plaintext")
    ui.expect_text("vault:v1:")
    expect(page.get_by_role("button", name="Decrypt")).to_be_hidden()
    expect(page.get_by_text("was denied")).to_be_hidden()


@pytest.mark.exhaustive
def test_transit_key_create_rotate_configure_and_encrypt(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/crypto", {"type": "transit"})
    page = ui.open("/transit?mount=crypto")
    ui.click("Create key")
    ui.fill("Name", "orders")
    ui.check("transit-create")
    ui.click("Create")
    ui.click("Rotate")
    ui.click("Rotate")
    ui.expect_text("Rotated orders")
    ui.click("Settings")
    page.get_by_label("Deletion allowed").check()
    ui.click("Save")
    expect(page.get_by_role("button", name="Delete")).to_be_visible()

    ui.fill("Plaintext", "héllo ✓")
    ui.click("Encrypt the plaintext")
    ciphertext = page.get_by_text("vault:v2:").inner_text()
    assert (
        base64.b64decode(api.write("crypto/decrypt/orders", {"ciphertext": ciphertext})["plaintext"]).decode()
        == "héllo ✓"
    )
    ui.check("transit-key")

    token = api.create_token("decrypter", 'path "crypto/decrypt/orders" { capabilities = ["update"] }')
    ui.open("/transit?key=orders", token=token)
    ui.click("Decrypt")
    ui.fill("Ciphertext", ciphertext)
    ui.click("Decrypt the ciphertext")
    ui.click("Reveal plaintext")
    ui.expect_text("héllo ✓")


@pytest.mark.exhaustive
@pytest.mark.requires("initdb")
def test_database_credentials_are_generated_on_request_and_revoked_with_lease(ui: Ui, api: Api) -> None:
    with postgres() as database:
        api.write("sys/mounts/orders-db", {"type": "database"})
        api.write("orders-db/config/main", database.config)
        api.write("orders-db/roles/reader", {"db_name": "main", "creation_statements": CREATION, "default_ttl": "1h"})
        page = ui.open("/credentials?mount=orders-db")
        ui.expect_text("orders-db/creds/reader")
        assert "GET orders-db/creds/reader" not in ui.requests
        with page.expect_response("**/creds/reader") as response:
            ui.click("Get credentials")
        issued = response.value.json()
        login = {"user": issued["data"]["username"], "password": issued["data"]["password"], "dbname": "postgres"}
        ui.expect_text(login["user"])
        assert login["password"] not in page.content()
        ui.check("credentials")
        psycopg.connect(host="127.0.0.1", port=database.port, **login).close()

        ui.click("Active leases")
        ui.click("creds/")
        ui.click("reader/")
        ui.check("leases")
        ui.click(issued["lease_id"].rpartition("/")[2])
        ui.click("Renew")
        ui.expect_text("Renewed the lease")
        ui.check("lease")
        ui.click("Revoke")
        ui.expect_text("Revoke this lease?")
        ui.click("Revoke")
        ui.expect_text("No active leases")
        with pytest.raises(psycopg.OperationalError, match="authentication failed"):
            psycopg.connect(host="127.0.0.1", port=database.port, **login)


def test_certificates_open_on_the_issuing_ca_and_link_its_crl(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/two-tiers")
    for mount in ("anchor", "empty", "pki"):
        api.write(f"two-tiers/sys/mounts/{mount}", {"type": "pki"})
    api.write("two-tiers/anchor/root/generate/internal", {"common_name": "Anchor", "key_type": "ec"})
    subject = {"common_name": "Issuing"}
    csr = api.write("two-tiers/pki/intermediate/generate/internal", {**subject, "key_type": "ec"})["csr"]
    issued = api.write("two-tiers/anchor/root/sign-intermediate", {**subject, "csr": csr, "ttl": "1h"})
    api.write("two-tiers/pki/intermediate/set-signed", {"certificate": issued["certificate"]})
    page = ui.open("/certificates?namespace=two-tiers")
    expect(page.get_by_label("Secrets engine")).to_have_value("pki")
    ui.click("Issuers")
    with page.expect_download() as download:
        page.get_by_role("link", name="/crl/der").click()
    crl = x509.load_der_x509_crl(download.value.path().read_bytes())
    assert crl.is_signature_valid(x509.load_pem_x509_certificate(issued["certificate"].encode()).public_key())
