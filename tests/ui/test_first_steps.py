"""What a newcomer does first: the first page, the search for a page, adding a user, and storing a file."""

import base64
from pathlib import Path
from random import Random

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.node.kv import rule


def upload(ui: Ui, content: bytes) -> None:
    ui.click("Upload a file")
    ui.page.get_by_label("File", exact=True).set_input_files({"name": "app.p12", "mimeType": "", "buffer": content})
    ui.click("Use this file")


def download(ui: Ui) -> tuple[str, bytes]:
    with ui.page.expect_download() as saved:
        ui.click("Download the file")
    return saved.value.suggested_filename, Path(saved.value.path()).read_bytes()


@pytest.mark.exhaustive
def test_first_page_imports_dotenv_without_an_engine_and_lists_the_secret(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/newcomer")
    page = ui.open("/?namespace=newcomer")
    ui.click("Import .env")
    ui.check("first-engine")
    ui.click("Enable and continue")
    ui.fill("Text to import", "PORT=007")
    ui.click("Add to the draft")
    ui.fill("Name", "shop")
    ui.click("Save")
    expect(page.get_by_role("button", name="Reveal PORT")).to_be_visible()
    assert api.read("secret/data/shop", namespace="newcomer")["data"] == {"PORT": "007"}

    ui.click("Holdfast")
    recent = page.get_by_role("navigation", name="Recent secrets")
    expect(recent).to_have_text("secret/shop")
    ui.check("first-page")
    ui.click("New secret")
    ui.expect_text("Stored in secret/.")
    ui.go_idle()
    expect(page.get_by_role("heading", name="Log in", exact=True)).to_be_visible()
    assert "shop" not in page.evaluate("JSON.stringify(sessionStorage)")


@pytest.mark.exhaustive
def test_first_page_offers_only_writable_folders(ui: Ui, api: Api) -> None:
    policy = rule("secret/data/red/*") + rule("secret/data/blue/*") + rule("secret/data/other/*", '"read"')
    page = ui.open("/", token=api.create_token("two-folders", policy))
    ui.click("New secret")
    expect(page.get_by_role("option")).to_have_text(["secret/blue/", "secret/red/"])
    page.get_by_label("Store it in").select_option("secret/red/")
    ui.click("Continue")
    ui.expect_text("Stored in secret/red/.")


def test_search_finds_tabs_by_everyday_words_and_adds_a_user(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/searched")
    api.write("sys/auth/crew", {"type": "userpass"}, namespace="searched")
    page = ui.open("/?namespace=searched")
    page.get_by_role("button", name="Search secrets and pages").click()
    for word, title in (("snapshot", "Snapshots"), ("backup", "Snapshots"), ("user", "Users")):
        ui.fill("Secret, mount or page", word)
        expect(page.get_by_role("option").first).to_contain_text(title)
    ui.check("palette-pages")
    page.keyboard.press("Enter")
    ui.click("Add a user")
    expect(page.get_by_role("heading", name="Add a user")).to_be_visible()
    expect(page.locator("form label").filter(visible=True)).to_have_text(["Name", "Password", "Token policies"])
    ui.check("add-user")


@pytest.mark.parametrize("size", [256, pytest.param(767 * 1024, marks=pytest.mark.exhaustive)])
def test_binary_file_is_stored_as_bytes_and_downloaded_unchanged(ui: Ui, api: Api, size: int) -> None:
    content = b"\xef\xbb\xbf\r\n\x00" + Random(0).randbytes(size - 6)
    ui.open(f"/secrets/secret/files-{size}/?view=create")
    upload(ui, content)
    ui.check("upload")
    ui.click("Save")
    assert download(ui) == ("app.p12", content)
    ui.check("binary-secret")
    assert base64.b64decode(api.read(f"secret/data/files-{size}/app.p12?details=true")["binary"]) == content

    ui.click("Edit")
    upload(ui, bytes(767 * 1024 + 1))
    ui.expect_text("The file is larger than 767 KiB")
    ui.click("Cancel")
    upload(ui, b"second")
    ui.click("Save")
    ui.expect_text("Version 2")
    assert download(ui)[1] == b"second"


@pytest.mark.exhaustive
def test_binary_file_on_version_1(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/files-v1", {"type": "kv", "options": {"version": "1"}})
    ui.open("/secrets/files-v1/?view=create")
    upload(ui, bytes(range(256)))
    ui.click("Save")
    ui.click("Show keys")
    assert download(ui)[1] == bytes(range(256))
