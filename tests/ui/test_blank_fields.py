"""A field with only spaces or commas is never sent as an empty or omitted one, which may allow everything."""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from playwright.sync_api import Locator, Page, expect
from support.clients.browser import Api, Ui

from holdfast.common.blank_lists import is_blank_list
from holdfast.server.plugins import ENGINES

from .guided import Guided

SAMPLED = "auth/cert"
BUILT_IN = ("auth/token", "identity")
MOUNTED = [("auth/" if plugin.__module__.startswith("holdfast.auth.") else "") + plugin().type for plugin in ENGINES]

_SKIP_BROWSER_VALIDATION = "form => { form.noValidate = true }"
_SHOW_ALL_FIELDS = "form => form.querySelectorAll('details').forEach((details) => { details.open = true })"


class ListForm(NamedTuple):
    """The form of a write that has list parameters."""

    endpoint: str
    captures: list[str]
    """The label of each path segment."""
    lists: dict[str, str]
    """The label of each list, by parameter name."""
    asks_first: bool


def find_forms(api: Api, mount: str) -> Iterator[ListForm]:
    for path, item in api.read(f"sys/internal/specs/openapi?mount={mount}")["paths"].items():
        write = item.get("post", {})
        body = write.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
        lists = {name: schema["title"] for name, schema in body.get("properties", {}).items() if is_text_list(schema)}
        if lists and not write.get("x-holdfast-no-form"):
            yield ListForm(
                endpoint=path.removeprefix(f"/{mount}/"),
                captures=[capture["schema"]["title"] for capture in item.get("parameters", ())],
                lists=lists,
                asks_first=write.get("x-holdfast-writes", True) and not write.get("x-holdfast-unconfirmed"),
            )


def is_text_list(schema: dict[str, Any]) -> bool:
    """Other lists are entered as JSON."""
    types = schema.get("type", ())
    has_objects = "object" in types or schema.get("items", {}).get("type") == "object"
    return "array" in types and not has_objects and not schema.get("deprecated")


def open_form(page: Page) -> Locator:
    form = page.get_by_role("main").locator("form")
    form.evaluate(_SKIP_BROWSER_VALIDATION)
    form.evaluate(_SHOW_ALL_FIELDS)
    return form


def intercept_write(ui: Ui, mount: str, *buttons: str) -> dict[str, Any]:
    """Click the buttons, and return the body of the write. The server does not get it."""
    pattern = f"**/v1/{mount}/**"
    ui.page.route(pattern, lambda route: route.fulfill(status=204) if route.request.post_data else route.fallback())
    try:
        with ui.page.expect_response(
            lambda response: f"/v1/{mount}/" in response.url and response.status == 204
        ) as sent:
            for button in buttons:
                ui.click(button)
    finally:
        ui.page.unroute(pattern)
    return sent.value.request.post_data_json


@pytest.mark.parametrize(
    "plugin",
    [pytest.param(name, marks=() if name == SAMPLED else pytest.mark.exhaustive) for name in (*BUILT_IN, *MOUNTED)],
)
def test_every_list_field_sends_a_blank_list(ui: Ui, api: Api, plugin: str) -> None:
    is_method = plugin.startswith("auth/")
    mount = plugin if plugin in BUILT_IN else f"{plugin}-blank"
    if plugin not in BUILT_IN:
        settings = {"type": plugin.removeprefix("auth/"), "options": {"version": "2"} if plugin == "kv" else {}}
        api.write(f"sys/{mount}" if is_method else f"sys/mounts/{mount}", settings)
    screen = f"/auth-methods/{mount.removeprefix('auth/')}" if is_method else f"/engines/{mount}"
    forms = list(find_forms(api, mount))
    assert forms or plugin != SAMPLED
    for declared in forms:
        form = open_form(ui.open(f"{screen}?view=operations&endpoint={declared.endpoint}&verb=write"))
        for label in declared.captures:
            control = form.get_by_label(label, exact=True).first
            if control.evaluate("control => control.tagName") == "SELECT":
                control.select_option(index=1)
            else:
                control.fill("name")
        for label in declared.lists.values():
            form.get_by_label(label, exact=True).last.fill(" \n ")
        body = intercept_write(ui, mount, "Send request", *(["Send"] if declared.asks_first else []))
        assert not [name for name in declared.lists if not is_blank_list(body.get(name))], declared.endpoint


def test_only_an_empty_field_removes_a_roles_networks(ui: Ui, api: Api) -> None:
    api.write("sys/auth/networks", {"type": "approle"})
    api.write("auth/networks/role/web", {"secret_id_bound_cidrs": ["192.0.2.0/24"]})
    login = api.read("auth/networks/role/web/role-id") | {
        "secret_id": api.write("auth/networks/role/web/secret-id")["secret_id"]
    }
    page = ui.open("/auth-methods/networks?item=web&action=edit")
    for blank, expected_status in ((" ", 400), (", ,", 400), ("", 200)):
        ui.fill("Secret ID bound CIDRs", blank)
        with page.expect_response(lambda response: response.request.post_data and "role/web" in response.url):
            ui.click("Save")
        assert api.send("POST", "auth/networks/login", login).status == expected_status


@pytest.mark.exhaustive
def test_blank_policies_do_not_inherit_root(ui: Ui) -> None:
    page = ui.open("/tokens")
    ui.click("Create token")
    ui.fill("Policies", " , ")
    with page.expect_response("**/auth/token/create") as created:
        ui.click("Create")
    assert "root" not in created.value.json().get("auth", {}).get("policies", ())


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["token_max_ttl", "token_num_uses"])
def test_spaces_do_not_remove_a_limit(ui: Ui, api: Api, name: str) -> None:
    mount = f"limited-{name}"
    limits = {"token_max_ttl": 3600, "token_num_uses": 5}
    api.write(f"sys/auth/{mount}", {"type": "approle"})
    api.write(f"auth/{mount}/role/web", limits)
    role = api.read(f"sys/internal/specs/openapi?mount=auth/{mount}")["paths"][f"/auth/{mount}/role/{{role_name}}"]
    label = role["post"]["requestBody"]["content"]["application/json"]["schema"]["properties"][name]["title"]
    page = ui.open(f"/auth-methods/{mount}?item=web&action=edit")
    ui.fill(label, " ")
    ui.click("Save")
    expect(page.get_by_role("main").get_by_role("alert")).to_be_visible()
    assert limits.items() <= api.read(f"auth/{mount}/role/web").items()
    ui.fill(label, "")
    ui.click("Save")
    ui.expect_text(f"Saved auth/{mount}/role/web")


@pytest.mark.exhaustive
def test_blank_subscription_filters_are_sent_as_blank_lists(ui: Ui) -> None:
    ui.open("/notifications")
    ui.click("New subscription")
    for label, text in {"Name": "blank", "Receiver's URL": "https://127.0.0.1", "Types": " ", "Paths": "\n"}.items():
        ui.fill(label, text)
    body = intercept_write(ui, "sys/notifications", "Create")
    assert (body["types"], body["paths"]) == ([""], [""])


@pytest.mark.exhaustive
def test_guided_tasks_reject_spaces_in_every_text_input(ui: Ui, api: Api) -> None:
    guided = Guided(ui, api)
    guided.open("/guided")
    links = ui.page.get_by_role("main").locator('a[href*="/guided/"]')
    expect(links.first).to_be_visible()
    for task in {re.findall(r"/guided/\w+", link.get_attribute("href"))[0] for link in links.all()}:
        guided.open(task)
        # A required password may consist of spaces.
        controls = open_form(ui.page).locator('textarea, input:not([type="password"][required])').all()
        assert controls
        for control in controls:
            control.fill(" ")
        ui.click("Preview")
        for control in controls:
            expect(control).to_have_attribute("aria-invalid", "true")
