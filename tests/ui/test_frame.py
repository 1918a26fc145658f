"""What holds for every screen: size, addresses, themes and the keyboard."""

import re

from playwright.sync_api import expect
from support.browser import PHONE, Api, Ui

FIRST_LOAD_BYTES_MAX = 300_000


def test_the_first_load_is_small_and_contacts_only_the_node(ui: Ui) -> None:
    responses = []
    ui.page.on("response", lambda response: responses.append(response))
    ui.page.context.new_cdp_session(ui.page).send("Network.clearBrowserCache")
    origin = f"https://{ui.running.cluster.nodes[1].api_address}"
    ui.origins.add(origin)
    ui.page.goto(origin)
    expect(ui.page.get_by_role("heading", name="Log in")).to_be_visible()
    sizes = {response.url: int(response.headers["content-length"]) for response in responses}
    assert {f"{origin}/ui/", f"{origin}/ui/assets/app.js", f"{origin}/ui/assets/app.css"} <= sizes.keys()
    assert sum(sizes.values()) < FIRST_LOAD_BYTES_MAX
    assert all(url.startswith(origin) for url in sizes)


def test_a_bookmark_of_vaults_ui_opens_on_a_phone_in_the_chosen_theme(ui: Ui, api: Api) -> None:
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
