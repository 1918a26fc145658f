"""What holds for every screen: size, addresses, themes and the keyboard."""

import re

import pytest
from playwright.sync_api import Response, expect
from support.clients.browser import PHONE, Api, Ui

FIRST_LOAD_BYTES_MAX = 300_000


def test_first_load_is_small_and_same_origin(ui: Ui) -> None:
    node = ui.running.cluster.nodes[1]
    ui.open("/assets/icon.svg", token="", node=node)
    responses = []

    def record(response: Response) -> None:
        responses.append(response)

    ui.page.on("response", record)
    ui.page.context.new_cdp_session(ui.page).send("Network.clearBrowserCache")
    origin = f"https://{node.api_address}"
    ui.page.goto(origin)
    expect(ui.page.get_by_role("heading", name="Log in")).to_be_visible()
    ui.page.remove_listener("response", record)
    sizes = {response.url: int(response.headers["content-length"]) for response in responses}
    assert {f"{origin}/ui/", f"{origin}/ui/assets/app.js", f"{origin}/ui/assets/app.css"} <= sizes.keys()
    assert sum(sizes.values()) < FIRST_LOAD_BYTES_MAX
    assert all(url.startswith(origin) for url in sizes)


@pytest.mark.exhaustive
def test_keyboard_navigation_opens_secret_with_narrow_list_policy(ui: Ui, api: Api) -> None:
    api.write("secret/data/keyboard/needle", {"data": {"pin": "4711"}})
    policy = 'path "secret/+/keyboard/*" { capabilities = ["read", "list"] }'
    policy = " ".join(policy.replace("+", operation) for operation in ("data", "metadata", "subkeys"))
    page = ui.open("/no/such/page", token=api.create_token("keyboard", policy))
    ui.expect_text("No page has this address")
    page.keyboard.press("Control+k")
    page.keyboard.type("needle")
    expect(page.get_by_role("option", name="secret/keyboard/needle")).to_be_visible()
    ui.check("palette")
    page.keyboard.press("Enter")
    reveal = page.get_by_role("button", name="Reveal pin")
    expect(reveal).to_be_visible()
    for _ in range(60):
        page.keyboard.press("Tab")
        if reveal.evaluate("(button) => button === document.activeElement"):
            break
    page.keyboard.press("Enter")
    ui.expect_text("4711")

    page.get_by_role("button", name="Share").press("Enter")
    expect(page.get_by_role("dialog")).to_be_visible()
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Share")).to_be_focused()


@pytest.mark.exhaustive
def test_vault_ui_bookmark_redirects_on_phone_and_keeps_theme(ui: Ui, api: Api) -> None:
    api.write("secret/data/bookmarks/a b", {"data": {"key": "value"}})
    ui.page.set_viewport_size(PHONE)
    page = ui.open("/vault/secrets/secret/kv/bookmarks%2Fa%20b/details")
    expect(page).to_have_url(re.compile("/ui/secrets/secret/bookmarks/a%20b$"))
    ui.click("Use the dark theme")
    page.reload()
    expect(page.locator("html")).to_have_attribute("data-theme", "dark")
    expect(page.get_by_role("button", name="Reveal key")).to_be_in_viewport()
    assert not page.evaluate("document.documentElement.scrollWidth > innerWidth")
    ui.click("Menu")
    page.get_by_role("navigation", name="Main").get_by_role("link", name="Restore").click()
    expect(page.get_by_role("navigation", name="Main")).to_be_hidden()
