"""Exporting, importing, deleting, undeleting and destroying whole folders."""

import json
import re
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from playwright.sync_api import Locator, Route, expect
from support.clients.browser import Api, Ui
from support.node.kv import rule

MARKUP = "<img src=x onerror=alert(1)> 100% #?&"
DOCUMENT = (
    '{"10":{"10":"no","9":"007"},"9":{},'
    f'"{MARKUP}":{{"<b>":"é😀\\r\\n"}},'
    '"__proto__":{"__proto__":{"admin":true},"big":123456789012345678901234567890,"float":1.0},'
    '"shop":{"a":"b"},"shop/db":{"list":[9007199254740993,null]}}'
)


@pytest.fixture(scope="module", autouse=True)
def _mounts(api: Api) -> None:
    api.write("sys/mounts/whole", {"type": "kv", "options": {"version": "2"}})
    api.write("sys/mounts/whole-v1", {"type": "kv", "options": {"version": "1"}})


def put(api: Api, path: str, **data: Any) -> None:
    api.write(f"whole/data/{path}", {"data": data})


def get(api: Api, path: str) -> Any:
    """Return a secret's data, or None if it is deleted."""
    response = api.send("GET", f"whole/data/{path}")
    return response.json()["data"]["data"]


def row(ui: Ui, name: str) -> Locator:
    return ui.page.get_by_role("row").filter(has=ui.page.get_by_text(name, exact=True))


def preview_import(ui: Ui, content: bytes, name: str = "folder.json") -> None:
    ui.page.get_by_label("JSON or YAML file").set_input_files({"name": name, "mimeType": "", "buffer": content})
    ui.click("Preview")


def export(ui: Ui, label: str = "JSON") -> tuple[str, str]:
    ui.page.get_by_label("Format").select_option(label=label)
    with ui.page.expect_download() as download:
        ui.click("Download")
    return download.value.suggested_filename, Path(download.value.path()).read_bytes().decode()


def test_folder_survives_import_and_export_in_both_formats(ui: Ui) -> None:
    ui.open("/secrets/whole/first/")
    ui.click("Import secrets")
    preview_import(ui, DOCUMENT.encode("utf-8-sig"))
    ui.click("Import 6 secrets")
    ui.expect_text("6 created")
    ui.open("/secrets/whole/first/")
    ui.check("folder-actions")
    ui.click("Export the folder")
    name, text = export(ui, "YAML")
    assert name == "first.yaml"

    ui.open("/secrets/whole/second/?view=import")
    preview_import(ui, text.encode("utf-8-sig"), name)
    ui.click("Import 6 secrets")
    ui.expect_text("6 created")
    ui.click("Preview")
    ui.expect_text("6 unchanged")
    ui.open("/secrets/whole/second/?view=export")
    _, text = export(ui)
    assert text == json.dumps(json.loads(DOCUMENT), indent=2, sort_keys=True, ensure_ascii=False) + "\n"


@pytest.mark.exhaustive
@pytest.mark.parametrize("label", ["JSON", "YAML"])
def test_files_pass_between_the_cli_and_the_ui(ui: Ui, api: Api, tmp_path: Path, label: str) -> None:
    for name, data in json.loads(DOCUMENT).items():
        api.write(f"whole/data/{label}/api/{quote(name)}", {"data": data})
    cluster = ui.running.cluster
    environment = {
        "HOME": str(tmp_path),
        "VAULT_ADDR": f"https://{cluster.nodes[0].api_address}",
        "VAULT_CACERT": str(cluster.ca_file),
        "VAULT_TOKEN": ui.running.token,
    }
    command = [Path(sys.executable).with_name("holdfast"), "kv"]
    file = tmp_path / f"folder.{label.lower()}"
    subprocess.run([*command, "export", f"whole/{label}/api", file], env=environment, check=True)
    ui.open(f"/secrets/whole/{label}/ui/?view=import")
    preview_import(ui, file.read_bytes(), file.name)
    ui.click("Import 6 secrets")
    ui.expect_text("6 created")
    ui.open(f"/secrets/whole/{label}/ui/?view=export")
    file.write_bytes(export(ui, label)[1].encode())
    subprocess.run([*command, "import", f"whole/{label}/cli", file], env=environment, check=True)
    for name, data in json.loads(DOCUMENT).items():
        assert json.dumps(get(api, f"{label}/cli/{quote(name)}"), sort_keys=True) == json.dumps(data, sort_keys=True)


def test_import_without_the_mount_settings_warns_only_of_a_full_history(ui: Ui, api: Api) -> None:
    for name in ("short", *["long"] * 10):
        put(api, f"everyday/{name}", a="1")
    policy = """path "whole/data/everyday/*" { capabilities = ["create", "read", "update"] }
                path "whole/metadata/everyday/*" { capabilities = ["list", "read"] }"""
    ui.open("/secrets/whole/everyday/?view=import", token=api.create_token("everyday-import", policy))
    preview_import(ui, json.dumps({"short": {"a": "2"}, "long": {"a": "2"}}).encode())
    expect(row(ui, "long")).to_contain_text("Drops version 1, unless the mount keeps more.")
    expect(row(ui, "short")).not_to_contain_text("version")


def test_import_previews_differences_and_keeps_a_concurrent_change(ui: Ui, api: Api) -> None:
    api.write("whole/metadata/diff/full", {"max_versions": 2})
    for name in ("same", "raced", "full", "full", "deleted"):
        put(api, f"diff/{name}", kept="1", old="x")
    api.delete("whole/data/diff/deleted")
    document = {name: {"kept": "2", "new": "y"} for name in ("raced", "full", "deleted")}
    page = ui.open("/secrets/whole/diff/?view=import")
    preview_import(ui, json.dumps(document | {"same": {"old": "x", "kept": "1"}}).encode())
    expect(row(ui, "full")).to_contain_text('Adds "new". Changes "kept". Removes "old". Drops version 1.')
    expect(page.get_by_text("Drops version")).to_have_count(1)
    ui.check("folder-import")
    assert not [request for request in ui.requests if request.startswith("POST whole/")]

    put(api, "diff/raced", theirs="z")
    ui.click("Import 3 secrets")
    expect(row(ui, "raced")).to_contain_text("changed since the preview")
    ui.expect_text("The result is incomplete")
    assert get(api, "diff/raced") == {"theirs": "z"}
    assert get(api, "diff/full") == get(api, "diff/deleted") == document["full"]
    assert api.read("whole/metadata/diff/same")["current_version"] == 1


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("document", "message"),
    [
        ('{"ok": {}, "../out": {}}', "is not a path below the folder"),
        ('{"ok": {}, "a//b": {}}', "is not a path below the folder"),
        ('{"ok": {}, "password": "x"}', '"password" is not a mapping'),
        ('{"ok": {}, "ok": {}}', "duplicate key"),
    ],
)
def test_invalid_document_imports_nothing(ui: Ui, document: str, message: str) -> None:
    ui.open("/secrets/whole/invalid/?view=import")
    preview_import(ui, document.encode())
    ui.expect_text(message)
    assert not [request for request in ui.requests if "whole/data" in request]


@pytest.mark.exhaustive
def test_denied_secrets_and_folders_are_named(ui: Ui, api: Api) -> None:
    for name in ("open", "closed", "hidden/one", "gone"):
        put(api, f"part/{name}", key=name)
    api.delete("whole/data/part/gone")
    policy = rule("whole/*") + rule("whole/data/part/closed", '"deny"') + rule("whole/metadata/part/hidden/*", '"deny"')
    token = api.create_token("part", policy + rule("whole/delete/*", '"deny"'))
    ui.open("/secrets/whole/part/?view=export", token=token)
    name, text = export(ui)
    assert (name, json.loads(text)) == ("part-incomplete.json", {"open": {"key": "open"}})
    expect(row(ui, "closed")).to_contain_text("denied")
    expect(row(ui, "hidden/")).to_contain_text("denied")
    ui.check("folder-export")

    ui.open("/secrets/whole/part/?view=delete", token=token)
    ui.click("Preview")
    ui.expect_text("2 denied, 1 to delete, 1 skipped")
    ui.click("Delete 1 secret")
    ui.expect_text("2 denied, 1 deleted, 1 skipped")


@pytest.mark.exhaustive
def test_list_filter_is_reported(ui: Ui, api: Api) -> None:
    for name in ("shown", "hidden"):
        put(api, f"filtered/{name}", key=name)
    listing = """path "whole/metadata/*" {
      capabilities = ["list"]
      list_scan_response_keys_filter_path = "whole/data/filtered/{{ .key }}"
    }"""
    token = api.create_token("filtered", rule("whole/data/filtered/shown") + listing)
    ui.open("/secrets/whole/filtered/?view=export", token=token)
    assert list(json.loads(export(ui)[1])) == ["shown"]
    ui.expect_text("may hide secrets")


def test_undelete_takes_only_later_deletions_and_destroy_needs_the_path(ui: Ui, api: Api) -> None:
    yesterday = (datetime.now(UTC) - timedelta(days=1)).isoformat()
    version = {"version": 1, "data": {"key": "old"}, "created_time": yesterday, "deletion_time": yesterday}
    api.write("whole/import", {"secrets": [{"path": "tree/earlier", "versions": [version]}]})
    for name in ("tree/a", "tree/a", "tree/deep/b", "tree", "treetop"):
        put(api, name, key="value")
    page = ui.open("/secrets/whole/tree/")
    ui.click("Delete or undelete the folder")
    ui.click("Preview")
    ui.click("Delete 2 secrets")
    ui.expect_text("2 deleted")
    assert get(api, "tree/a") is get(api, "tree/deep/b") is None

    ui.click("Undelete")
    ui.click("Preview")
    expect(row(ui, "earlier")).to_contain_text("skipped")
    ui.check("folder-undelete")
    ui.click("Undelete 2 secrets")
    ui.expect_text("2 undeleted")
    assert (get(api, "tree/deep/b"), get(api, "tree/earlier")) == ({"key": "value"}, None)

    ui.click("Destroy")
    ui.click("Preview")
    expect(page.get_by_role("button", name="Destroy 3 secrets")).to_be_disabled()
    ui.fill("Type whole/tree/ to confirm", "whole/tree/")
    ui.check("folder-destroy")
    put(api, "tree/a", key="later")
    ui.click("Destroy 3 secrets")
    ui.expect_text("3 destroyed")
    assert [one["destroyed"] for one in api.read("whole/metadata/tree/a")["versions"].values()] == [True, True, False]
    assert get(api, "tree") == get(api, "treetop") == {"key": "value"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("verb", ["Delete", "Destroy", "Import"])
def test_secret_that_changes_after_the_preview_is_kept(ui: Ui, api: Api, verb: str) -> None:
    for name in ("written", "deep/recreated", "same"):
        put(api, f"{verb}/{name}", key="previewed")
    ui.open(f"/secrets/whole/{verb}/?view={verb.lower()}")
    if verb == "Import":
        preview_import(ui, b'{"written": {}, "deep/recreated": {}, "same": {}}')
    else:
        ui.click("Preview")
    ui.expect_text("3 to ")
    if verb == "Destroy":
        ui.fill("Type whole/Destroy/ to confirm", "whole/Destroy/")
    api.delete(f"whole/metadata/{verb}/deep/recreated")
    for name in ("written", "deep/recreated"):
        put(api, f"{verb}/{name}", key="theirs")
    ui.click(f"{verb} 3 secrets")
    expect(row(ui, "deep/recreated")).to_contain_text("changed since the preview")
    assert get(api, f"{verb}/written") == get(api, f"{verb}/deep/recreated") == {"key": "theirs"}
    assert not get(api, f"{verb}/same")


@pytest.mark.parametrize("may_ask", [True, False])
@pytest.mark.parametrize("has_data", [True, False])
def test_deletion_uses_either_route_and_keeps_a_protected_secret(
    ui: Ui, api: Api, has_data: bool, may_ask: bool
) -> None:
    folder = f"routes-{has_data}-{may_ask}".lower()
    for name in ("keep", "old"):
        put(api, f"{folder}/{name}", key="previewed")
    policy = rule("whole/metadata/*", '"read", "list"') + rule("whole/delete/*", '"update"')
    if has_data:
        policy += rule("whole/data/*", '"delete"') + rule(f"whole/data/{folder}/keep", '"deny"')
    if not may_ask:
        policy += rule("sys/capabilities-self", '"deny"')
    ui.open(f"/secrets/whole/{folder}/?view=delete", token=api.create_token(folder, policy))
    ui.click("Preview")
    ui.click("Delete 1 secret" if has_data and may_ask else "Delete 2 secrets")
    expect(ui.page.get_by_role("heading", name="Result", exact=True)).to_be_visible()
    assert not get(api, f"{folder}/old")
    assert bool(get(api, f"{folder}/keep")) == has_data


def test_deletion_keeps_a_version_written_just_before_its_request(ui: Ui, api: Api) -> None:
    def write_first(route: Route) -> None:
        put(api, "late/db", key="theirs")
        route.continue_()

    put(api, "late/db", key="previewed")
    page = ui.open("/secrets/whole/late/?view=delete")
    page.route(re.compile("/v1/whole/(data|delete)/late/db"), write_first)
    ui.click("Preview")
    ui.click("Delete 1 secret")
    ui.expect_text("1 deleted")
    assert get(api, "late/db") == {"key": "theirs"}


def test_destruction_keeps_a_secret_created_again_just_before_its_request(ui: Ui, api: Api) -> None:
    def recreate_first(route: Route) -> None:
        api.delete("whole/metadata/again/db")
        put(api, "again/db", key="theirs")
        route.continue_()

    put(api, "again/db", key="previewed")
    page = ui.open("/secrets/whole/again/?view=destroy")
    page.route("**/v1/whole/destroy/again/db", recreate_first)
    ui.click("Preview")
    ui.fill("Type whole/again/ to confirm", "whole/again/")
    ui.click("Destroy 1 secret")
    expect(row(ui, "db")).to_contain_text("changed since the preview")
    assert get(api, "again/db") == {"key": "theirs"}


@pytest.mark.exhaustive
def test_version_1_overwrites_and_deletes_only_when_asked(ui: Ui, api: Api) -> None:
    for name in ("a", "raced"):
        api.write(f"whole-v1/old/{name}", {"key": "stored"})
    page = ui.open("/secrets/whole-v1/old/?view=import")
    preview_import(ui, b"a: {key: no}\nraced: {key: no}\nnew: {key: 007}\n", "old.yml")
    ui.click("Import 1 secret")
    ui.expect_text("2 skipped, 1 created")
    assert api.read("whole-v1/old/a") == {"key": "stored"}
    page.get_by_label("Overwrite secrets that have other values").check()
    ui.click("Preview")
    ui.expect_text("2 to update")
    api.write("whole-v1/old/raced", {"key": "theirs"})
    ui.click("Import 2 secrets")
    expect(row(ui, "raced")).to_contain_text("changed since the preview")
    assert [api.read(f"whole-v1/old/{name}")["key"] for name in ("a", "raced", "new")] == ["no", "theirs", "007"]

    ui.open("/secrets/whole-v1/old/?view=delete")
    ui.click("Preview")
    expect(page.get_by_role("button", name="Delete 3 secrets")).to_be_disabled()
    ui.fill("Type whole-v1/old/ to confirm", "whole-v1/old/")
    ui.click("Delete 3 secrets")
    ui.expect_text("3 deleted")
    assert api.send("LIST", "whole-v1/old").status == 404


@pytest.mark.exhaustive
def test_stopped_job_shows_its_progress_and_can_continue(ui: Ui, api: Api) -> None:
    page = ui.open("/secrets/whole/stopped/?view=import")
    preview_import(ui, json.dumps({f"{number:02}": {"key": "value"} for number in range(20)}).encode())
    held: list[Any] = []
    ui.expect_text("20 to create")
    page.route("**/v1/whole/data/stopped/*", lambda route: held.append(route))
    with page.expect_request("**/stopped/03"):
        ui.click("Import 20 secrets")
    expect(page.get_by_role("progressbar")).to_be_visible()
    ui.click("Stop")
    for route in held:
        route.continue_()
    ui.expect_text("4 created, 16 to create")
    page.unroute_all()
    assert len(api.request("LIST", "whole/metadata/stopped")["data"]["keys"]) == 4
    ui.click("Import 16 secrets")
    ui.expect_text("20 created")


@pytest.mark.exhaustive
def test_export_pages_through_a_large_folder(ui: Ui, api: Api) -> None:
    names = [f"{number:04}" for number in range(1200)]
    for start in range(0, len(names), 400):
        versions = [{"version": 1, "data": {"key": "value"}}]
        secrets = [{"path": f"large/{name}", "versions": versions} for name in names[start : start + 400]]
        api.write("whole/import", {"secrets": secrets})
    ui.open("/secrets/whole/large/?view=export")
    assert list(json.loads(export(ui)[1])) == names


def repeat_input(ui: Ui, button: Locator, way: str, settled: Locator) -> None:
    """Activate a button, and repeat that input in the same place once its result has appeared."""
    if way == "Enter":
        button.press("Enter")
        expect(settled).to_be_visible()
        ui.page.keyboard.press("Enter")
    else:
        button.click()
        expect(settled).to_be_visible()
        ui.page.mouse.down()
        ui.page.mouse.up()
    expect(ui.page.locator('[aria-busy="true"]')).to_have_count(0)


@pytest.mark.parametrize("way", ["click", "Enter"])
@pytest.mark.parametrize("view", ["delete", "import", "move"])
def test_repeated_input_on_preview_confirms_nothing(ui: Ui, api: Api, view: str, way: str) -> None:
    folder = f"twice-{view}-{way}"
    put(api, f"{folder}/a", key="stored")
    page = ui.open(f"/secrets/whole/{folder}/" + ("" if view == "move" else f"?view={view}"))
    if view == "import":
        file = {"name": "a.json", "mimeType": "", "buffer": b'{"a": {"key": "imported"}}'}
        page.get_by_label("JSON or YAML file").set_input_files(file)
    elif view == "move":
        ui.click("Move or copy")
        ui.fill("Destination", f"whole/{folder}-moved/")
    preview = page.get_by_role("table", name=re.compile("Preview|Results"))
    repeat_input(ui, page.get_by_role("button", name="Preview"), way, preview)
    assert get(api, f"{folder}/a") == {"key": "stored"}
    ui.expect_text("in the root namespace")


def test_repeated_input_does_not_confirm_a_dialog(ui: Ui, api: Api) -> None:
    put(api, "dialog", key="stored")
    page = ui.open("/secrets/whole/dialog")
    opener = page.get_by_role("button", name="Delete", exact=True)
    repeat_input(ui, opener, "Enter", page.get_by_role("dialog"))
    expect(page.get_by_role("dialog")).to_be_hidden()
    assert get(api, "dialog") == {"key": "stored"}

    opener.click()
    page.get_by_role("dialog").locator("[type=submit]").hover()
    page.mouse.down(click_count=2)  # the second half of a double click, as if the dialog had opened under the pointer
    page.mouse.up(click_count=2)
    expect(page.locator('[aria-busy="true"]')).to_have_count(0)
    expect(page.get_by_role("dialog")).to_be_visible()
    assert get(api, "dialog") == {"key": "stored"}


def test_import_into_an_api_path_shows_the_short_path(ui: Ui) -> None:
    page = ui.open("/secrets/whole/data/app/?view=import")
    expect(page.get_by_role("link", name="whole/app/", exact=True)).to_be_visible()
