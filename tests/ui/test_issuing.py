"""Certificates, transit keys, dynamic credentials and leases."""

import base64

import psycopg
import pytest
from playwright.sync_api import expect
from support.browser import Api, Ui
from support.servers.postgres import CREATION, postgres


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
    page.keyboard.press("Escape")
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
