"""A page acts only on what it showed, although somebody else changes the object meanwhile."""

import re

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.node.kv import rule

OUTDATED = "after this page showed it"


@pytest.fixture(scope="module", autouse=True)
def _mounts(api: Api) -> None:
    api.write("sys/mounts/shown", {"type": "kv", "options": {"version": "2"}})
    api.write("sys/mounts/shown-v1", {"type": "kv", "options": {"version": "1"}})
    for method in ("approle", "userpass"):
        api.write(f"sys/auth/shown-{method}", {"type": method})


def put(api: Api, path: str, **data: str) -> None:
    api.write(f"shown/data/{path}", {"data": data})


def is_missing(api: Api, path: str) -> bool:
    return api.send("GET", path).status == 404


def edit_value(ui: Ui, path: str, value: str) -> None:
    page = ui.open(f"/secrets/{path}?view=edit")
    page.get_by_role("radio", name="JSON").or_(page.get_by_role("button", name="JSON", exact=True)).click()
    ui.fill("Secret as JSON", f'{{"a": "{value}"}}')


@pytest.mark.parametrize(
    ("screen", "path", "stored"),
    [
        ("shown-approle?item=web", "auth/shown-approle/role/web", {}),
        ("shown-userpass?view=users&item=ada", "auth/shown-userpass/users/ada", {"password": "correct horse"}),
    ],
)
def test_a_form_neither_overwrites_nor_recreates(
    ui: Ui, api: Api, screen: str, path: str, stored: dict[str, str]
) -> None:
    api.write(path, {**stored, "token_bound_cidrs": ["10.0.0.0/8"]})
    page = ui.open(f"/auth-methods/{screen}&action=edit", node=ui.running.cluster.nodes[1])
    networks = page.get_by_label(re.compile("^(token )?bound CIDRs", re.IGNORECASE))
    networks.fill("10.1.0.0/16")
    api.write(path, {"token_bound_cidrs": ["10.2.0.0/16"]})
    ui.click("Save")
    ui.expect_text("Somebody changed token_bound_cidrs")
    assert api.read(path)["token_bound_cidrs"] == ["10.2.0.0/16"]

    networks.fill(" , ")
    ui.click("Save")
    ui.expect_text("The list of token bound cidrs has only spaces or commas")

    networks.fill("10.1.0.0/16")
    api.delete(path)
    ui.click("Save")
    ui.expect_text("was deleted while you were editing it")
    assert is_missing(api, path)


def test_a_policy_is_neither_recreated_nor_deleted_unseen(ui: Ui, api: Api) -> None:
    path = "sys/policies/acl/shown"
    api.write(path, {"policy": rule("a", '"read"')})
    page = ui.open("/policies/view/shown")
    page.locator("textarea").fill(rule("b", '"read"'))
    api.write(path, {"policy": rule("c", '"deny"')})
    ui.click("Delete")
    ui.fill("Type shown to confirm", "shown")
    ui.click("Delete")
    ui.expect_text(OUTDATED)
    ui.click("Cancel")
    api.delete(path)
    for _ in range(2):
        with page.expect_response(f"**/{path}"):
            ui.click("Save")
        ui.expect_text("was deleted while you were editing it")
    assert is_missing(api, path)


def test_the_editor_notices_a_recreated_deleted_or_moved_secret(ui: Ui, api: Api) -> None:
    put(api, "edited", a="old")
    edit_value(ui, "shown/edited", "mine")

    # The same version number, of another secret.
    api.delete("shown/metadata/edited")
    put(api, "edited", a="old", b="new")
    ui.click("Save")
    ui.click("Merge into my draft")

    api.delete("shown/data/edited")
    ui.click("Save")
    ui.expect_text("The secret is no longer at this path")
    ui.click("Cancel")
    assert is_missing(api, "shown/data/edited")

    api.write("shown/undelete/edited", {"versions": [1]})
    api.write("sys/kv/move", {"source": "shown/edited", "destination": "shown/elsewhere"})
    ui.click("Save")
    ui.expect_text("The secret is no longer at this path")
    assert is_missing(api, "shown/metadata/edited")
    ui.click("Keep my draft as a new secret")
    ui.click("Save")
    ui.expect_text("Saved shown/edited")
    assert api.read("shown/data/edited")["data"] == {"a": "mine", "b": "new"}


def test_the_actions_of_a_secret_name_it_and_keep_to_its_version(ui: Ui, api: Api) -> None:
    put(api, "viewed", a="1")
    page = ui.open("/secrets/shown/viewed")
    dialog = page.get_by_role("dialog")
    steps = [("Export", "Download"), ("Delete", "Delete"), ("Share", "Create token"), ("Move or copy", "Move")]
    for version, (action, confirmation) in enumerate(steps, 1):
        expect(page.get_by_role("heading", name=f"Version {version}")).to_be_visible()
        expect(page.locator("main [aria-busy=true]")).to_have_count(0)
        put(api, "viewed", a="unseen")
        page.get_by_role("button", name=action, exact=True).click()
        if action in ("Delete", "Move or copy"):
            expect(dialog).to_contain_text("shown/viewed in the root namespace")
        if action == "Move or copy":
            ui.fill("Destination", "shown/unseen")
        dialog.locator("[type=submit]", has_text=confirmation).click()
        expect(dialog.get_by_role("alert").filter(has_text="has changed")).to_be_visible()
        ui.click("Cancel")
    assert api.read("shown/data/viewed")["metadata"]["version"] == 5


def test_a_rollback_warns_of_a_dropped_version_and_explains_a_conflict(ui: Ui, api: Api) -> None:
    for value in range(10):
        put(api, "full", a=str(value))
    ui.open("/secrets/shown/full?view=history")
    ui.click("Destroy version 2")
    ui.expect_text("shown/full in the root namespace")
    ui.click("Cancel")
    ui.click("Roll back to version 5")
    ui.expect_text("Drops version 1.")
    put(api, "full", a="late")
    ui.click("Roll back")
    ui.expect_text(f"shown/full has changed {OUTDATED}")
    assert api.read("shown/data/full")["data"] == {"a": "late"}


def test_a_move_keeps_to_its_preview_and_a_restore_says_that_nothing_is_there(ui: Ui, api: Api) -> None:
    put(api, "old/previewed", a="1")
    ui.open("/secrets/shown/old/")
    ui.click("Move or copy")
    ui.fill("Destination", "shown/new/")
    ui.click("Preview")
    ui.expect_text("1 secret will be moved")
    put(api, "old/added", a="1")
    ui.page.get_by_role("dialog").locator("[type=submit]", has_text="Move").click()
    ui.expect_text("1 secret moved")
    assert api.read("shown/metadata/old?list=true")["keys"] == ["added"]

    api.delete("shown/metadata/old/added")
    ui.open("/restore?path=shown/old/")
    ui.click("Preview")
    ui.expect_text("No secret was found at this path")


def test_deleting_a_missing_secret_without_versions_says_so(ui: Ui) -> None:
    ui.open("/secrets/shown-v1/absent")
    ui.click("Delete")
    ui.fill("Type absent to confirm", "absent")
    ui.click("Delete")
    ui.expect_text("No secret has the path shown-v1/absent")


def test_search_marks_a_deleted_secret_and_a_bad_name_is_explained(ui: Ui, api: Api) -> None:
    put(api, "found/deep/needle", a="1")
    api.delete("shown/data/found/deep/needle")
    page = ui.open("/secrets/shown/found/")
    page.get_by_role("searchbox").last.fill("needle")
    expect(page.get_by_role("table", name="Search results").get_by_role("row", name="needle")).to_contain_text(
        "deleted"
    )

    ui.click("New secret")
    ui.fill("Name", "a//b")
    ui.click("Save")
    ui.expect_text("A name cannot start with a slash, or contain two in a row")


def test_a_blank_name_of_a_transit_key_is_explained(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/shown-transit", {"type": "transit"})
    ui.open("/transit?mount=shown-transit")
    ui.click("Create key")
    ui.fill("Name", " ")
    ui.click("Create")
    ui.expect_text("A name cannot be blank")


def test_an_operation_of_an_item_keeps_to_what_its_page_showed(ui: Ui, api: Api) -> None:
    path = "auth/shown-approle/role/operated"
    api.write(path, {"token_policies": ["reader"]})
    page = ui.open("/auth-methods/shown-approle?item=operated")
    ui.expect_text("reader")
    page.get_by_role("button", name="secret ID").first.click()
    api.write(path, {"token_policies": ["admin"]})
    ui.click("Send request")
    ui.expect_text(f"{path} was changed {OUTDATED}")
    assert is_missing(api, f"{path}/secret-id?list=true")


def test_an_alias_that_now_belongs_to_somebody_else_is_kept(ui: Ui, api: Api) -> None:
    first, second = (api.write("identity/entity", {"name": f"shown-{name}"})["id"] for name in ("first", "second"))
    alias = {"name": "kim", "mount_accessor": api.read("sys/auth")["shown-userpass/"]["accessor"]}
    alias_id = api.write("identity/entity-alias", {**alias, "canonical_id": first})["id"]
    path = f"identity/entity-alias/id/{alias_id}"
    ui.open(f"/identity/entities/{first}")
    ui.click("Remove the alias kim")
    api.write(path, {**alias, "canonical_id": second})
    ui.click("Remove")
    ui.expect_text(f"The alias kim was changed {OUTDATED}")
    assert api.read(path)["canonical_id"] == second

    ui.open(f"/identity/entities/{second}")
    ui.click("Remove the alias kim")
    ui.click("Remove")
    expect(ui.page.get_by_role("row", name="kim")).to_be_hidden()
    assert is_missing(api, path)


def test_recover_keeps_to_the_secret_that_it_showed(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/shown-window", {"type": "kv", "options": {"version": "2"}})
    api.write("shown-window/config", {"recovery_window": "168h"})
    data, metadata = "shown-window/data/gone", "shown-window/metadata/gone"
    api.write(data, {"data": {"a": "shown"}})
    api.delete(metadata)
    ui.open("/secrets/shown-window/gone")
    ui.expect_text("This secret is deleted")
    api.write("shown-window/recover/gone")
    api.write(data, {"data": {"a": "unseen"}})
    api.delete(metadata)
    ui.click("Recover")
    ui.expect_text(OUTDATED)
    assert api.send("GET", data).status != 200
