"""Browsing, editing, restoring and sharing secrets."""

import json
import re
from datetime import datetime, timedelta
from typing import Any

import pytest
from playwright.sync_api import Locator, Route, expect
from support.clients.browser import Api, Ui
from support.node.kv import list_rule, rule
from support.processes.running import eventually

AWKWARD = (
    '{"__proto__":{"admin":true},"big":123456789012345678901234567890,"constructor":"c","digits":"007","empty":"",'
    '"float":1.0,"lines":"a\\r\\nb ","nested":{"isLosslessNumber":true,"list":[9007199254740993,null,0.1]},'
    '"password":"first-password"}'
)
MARKUP = "<img src=x onerror=alert(1)> 100% #?&"


@pytest.fixture(scope="module", autouse=True)
def _mounts(api: Api) -> None:
    api.write("sys/mounts/apps", {"type": "kv", "options": {"version": "2"}, "description": "Application settings"})
    api.write("sys/mounts/old/kv", {"type": "kv", "options": {"version": "1"}})


def put(api: Api, path: str, **data: Any) -> None:
    api.write(f"apps/data/{path}", {"data": data})


def get(api: Api, path: str) -> Any:
    return api.read(f"apps/data/{path}")["data"]


def get_exactly(api: Api, path: str) -> Any:
    """Return a secret's data with each number as its JSON text."""
    return parse_exactly(api.send("GET", f"apps/data/{path}").data)["data"]["data"]


def parse_exactly(text: str | bytes) -> Any:
    return json.loads(text, parse_int=lambda digits: (digits,), parse_float=lambda digits: (digits,))


def table(ui: Ui, name: str) -> Locator:
    return ui.page.get_by_role("table", name=name)


def open_tab(ui: Ui, name: str) -> None:
    ui.page.get_by_role("navigation", name="Views").get_by_role("link", name=name).click()


def import_secrets(api: Api, versions_by_path: dict[str, list[dict[str, Any]]]) -> None:
    secrets = [
        {"path": path, "versions": [{"version": number, **version} for number, version in enumerate(versions, 1)]}
        for path, versions in versions_by_path.items()
    ]
    api.write("apps/import", {"secrets": secrets})


def test_secret_value_is_fetched_only_on_reveal_or_copy(ui: Ui, api: Api) -> None:
    for path in ("billing/stripe", "shop/staging/database", "shop/production/redis", "shop/production/smtp"):
        put(api, path, key="value")
    for password in ("old", "correct-horse"):
        put(api, "shop/production/database", host="db.shop.example", password=password, port=5432, username="shop")
    api.delete("apps/data/shop/production/smtp")
    metadata = {"custom_metadata": {"owner": "payments"}, "description": "PostgreSQL login of the web shop"}
    api.write("apps/metadata/shop/production/database", metadata)

    page = ui.open("/")
    ui.check("mounts")
    ui.click("apps/")
    table(ui, "Secrets and folders").get_by_role("link", name="shop/").click()
    tree = page.get_by_role("navigation", name="Folders")
    tree.get_by_role("button", name="Contents of production/").click()
    tree.get_by_role("link", name="production").click()
    expect(table(ui, "Secrets and folders").get_by_role("row", name="smtp")).to_contain_text("deleted")
    ui.expect_text("PostgreSQL login of the web shop")
    ui.check("folder")
    tree.get_by_role("link", name="database").click()
    expect(page.get_by_role("button", name="Reveal password")).to_be_visible()
    for name in ("History", "Settings", "Values"):
        open_tab(ui, name)
    expect(page.get_by_role("button", name="Reveal password")).to_be_visible()

    def count_reads() -> int:
        return sum("/data/" in request for request in ui.requests)

    assert count_reads() == 0
    ui.click("Copy password")
    ui.expect_text("Copied")
    assert (page.evaluate("navigator.clipboard.readText()"), count_reads()) == ("correct-horse", 1)
    ui.click("Reveal host")
    ui.expect_text("db.shop.example")
    assert count_reads() == 2
    assert "correct-horse" not in page.content()
    ui.check("secret", dark=True)


def test_editor_preserves_untouched_keys(ui: Ui, api: Api) -> None:
    api.write("apps/data/awkward", f'{{"data":{AWKWARD}}}')
    expected = parse_exactly(AWKWARD)
    assert get_exactly(api, "awkward") == expected

    page = ui.open("/secrets/apps/awkward?view=edit")
    ui.fill("Value of password", "second-password")
    expect(page.locator(".change-summary .badge")).to_have_text(["password changed"])
    ui.check("editor", dark=True)
    ui.click("Save")
    ui.expect_text("Version 2")
    assert get_exactly(api, "awkward") == expected | {"password": "second-password"}

    ui.click("Edit")
    ui.click("JSON")
    text = page.get_by_label("Secret as JSON").input_value()
    ui.fill("Secret as JSON", text.replace('"007"', "007"))
    ui.click("Save")
    ui.expect_text(re.compile(r"Line \d+ is not valid JSON"))
    ui.check("editor-json")
    ui.fill("Secret as JSON", text.replace('"007"', "7"))
    ui.click("Keys")
    ui.click("Save")
    ui.expect_text("Version 3")
    assert get_exactly(api, "awkward") == expected | {"password": "second-password", "digits": ("7",)}


def test_create_secret_escapes_markup_and_never_overwrites(ui: Ui, api: Api) -> None:
    put(api, "new/taken", key="kept")
    page = ui.open("/secrets/apps/new/?view=create")
    ui.fill("Key 1", MARKUP)
    ui.fill(f"Value of {MARKUP}", MARKUP)
    ui.click("Import .env")
    ui.fill("Text to import", '# comment\nexport A="x\\ny" # note\nB=\'$A\'\n\nC="a#b" # note\nD="open')
    ui.expect_text("Line 6: the value is ambiguous: its quote is not closed")
    ui.fill("Text to import", "# comment\nexport A=\"x\\ny\" # note\nB='$A'\n\nC='a#b' # note\nD= # set in production")
    ui.click("Add to the draft")
    ui.click("Add key")
    page.keyboard.type("A")
    ui.fill("Name", "taken")
    ui.click("Save")
    ui.expect_text('The key "A" is used twice')
    ui.fill("Key 6", "random")
    ui.click("Generate a random value for random")
    ui.click("Save")
    ui.expect_text("apps/new/taken already exists")
    ui.check("create")

    page.once("dialog", lambda dialog: dialog.dismiss())
    ui.click("Cancel")
    ui.fill("Name", MARKUP)
    ui.click("Save")
    expect(page.get_by_role("heading", level=1)).to_have_text(MARKUP)
    page.reload()
    ui.click("Reveal all")
    ui.click("JSON")
    stored = json.loads(page.locator("main pre").inner_text())
    assert len(stored.pop("random")) == 32
    assert stored == {MARKUP: MARKUP, "A": "x\ny", "B": "$A", "C": "a#b", "D": ""}
    expect(page.locator("main img")).to_have_count(0)
    assert get(api, "new/taken") == {"key": "kept"}


def test_editor_merges_concurrent_write(ui: Ui, api: Api) -> None:
    put(api, "contested", mine="0", theirs="0", both="0", yielded="0", removed="0")
    page = ui.open("/secrets/apps/contested?view=edit")
    for key in ("mine", "both", "yielded"):
        ui.fill(f"Value of {key}", "me")
    put(api, "contested", mine="0", theirs="them", both="them", yielded="them", added=1)
    ui.click("Save")
    page.get_by_role("group", name="Value to keep for yielded").get_by_role("button", name="Keep theirs").click()
    expect(page.get_by_text("You both changed")).to_have_count(2)
    ui.check("conflict")
    assert get(api, "contested")["mine"] == "0"
    ui.click("Merge into my draft")
    ui.click("Save")
    ui.expect_text("Version 3")
    assert get(api, "contested") == {"mine": "me", "theirs": "them", "both": "me", "yielded": "them", "added": 1}


@pytest.mark.exhaustive
def test_editor_saves_after_leader_failover(ui: Ui, api: Api) -> None:
    running = ui.running
    leader = running.cluster.wait_serving()
    follower = next(node for node in running.cluster.nodes if node is not leader)
    with ui.page.context.new_page() as page:
        on_leader = Ui(page, running)
        for tab, node, name in ((ui, follower, "follower"), (on_leader, leader, "leader")):
            put(api, f"failover/{name}", password="old")
            tab.open(f"/secrets/apps/failover/{name}?view=edit", node=node)
            tab.fill("Value of password", "new")
        leader.kill()
        try:
            ui.click("Save")
            ui.expect_text("Version 2")
            on_leader.click("Save")
            on_leader.expect_text("The node did not respond")
            leader.start()
            on_leader.expect_text("This node is sealed. Your changes stay on this page")
            on_leader.check("editor-sealed")
        finally:
            running.cluster.start()
            running.cluster.wait_listening()
            running.unseal(leader)
            running.cluster.wait_serving()
        on_leader.click("Save")
        on_leader.expect_text("Version 2")
        assert not on_leader.problems
    for name in ("follower", "leader"):
        stored = api.read(f"apps/data/failover/{name}")
        assert (stored["data"], stored["metadata"]["version"]) == ({"password": "new"}, 2)


def test_history_compare_delete_undelete_rollback_and_destroy(ui: Ui, api: Api) -> None:
    put(api, "history", same="x", port="1", dropped="x")
    put(api, "history", same="x", port=1, added="x")
    ui.open("/secrets/apps/history")
    ui.click("Delete")
    ui.click("Delete")
    ui.expect_text("Version 2 is deleted")
    assert api.send("GET", "apps/data/history").status == 404
    ui.check("secret-deleted")
    ui.click("Undelete")
    ui.click("Reveal port")

    open_tab(ui, "History")
    ui.click("Compare version 2")
    expect(table(ui, "Differences").locator("td:first-child")).to_have_text(
        ["portchanged", "droppedremoved", "addedadded"]
    )
    ui.click("Reveal old port")
    ui.expect_text('"1"')
    ui.check("diff")
    ui.click("Close")

    ui.click("Roll back to version 1")
    ui.click("Roll back")
    ui.click("Destroy version 1")
    ui.fill("Type destroy to confirm", "destroy")
    ui.click("Destroy")
    ui.click("Delete version 2")
    ui.click("Delete")
    states = ["Version 3current", "Version 2deleted", "Version 1destroyed"]
    expect(table(ui, "Versions").locator("td:first-child")).to_have_text(states)
    ui.check("history")
    assert get(api, "history") == {"same": "x", "port": "1", "dropped": "x"}
    assert api.read("apps/metadata/history")["versions"]["1"]["destroyed"]


@pytest.mark.exhaustive
def test_secret_settings_rotation_deletion_and_recovery(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/tuned", {"type": "kv", "options": {"version": "2"}})
    api.write("tuned/data/db", {"data": {"password": "first"}})
    page = ui.open("/secrets/tuned/?view=settings")
    ui.fill("Recovery window", "168h")
    ui.check("mount-settings")
    ui.click("Save settings")
    ui.expect_text("Saved the settings")

    ui.open("/secrets/tuned/db?view=settings")
    ui.fill("Versions to keep", "4")
    ui.fill("Key 1", "owner")
    ui.fill("Value of owner", "ops")
    api.write("tuned/metadata/db", {"cas_required": True})
    ui.check("secret-settings")
    ui.click("Save settings")
    expect(page.get_by_label("Require check-and-set")).to_be_checked()
    metadata = api.read("tuned/metadata/db")
    assert (metadata["max_versions"], metadata["custom_metadata"]) == (4, {"owner": "ops"})

    open_tab(ui, "Rotation")
    ui.click("Add a password rotator")
    ui.fill("Days between rotations", "14")
    ui.click("Save schedule")
    ui.expect_text("Next rotation")
    ui.check("rotation")
    assert api.read("tuned/rotation/db")["after_days"] == 14
    ui.click("Stop rotating")
    ui.expect_text("Stopped the rotation")
    assert not api.read("tuned/rotation/db")["enabled"]

    open_tab(ui, "Settings")
    ui.click("Remove secret")
    ui.fill("Type db to confirm", "db")
    ui.click("Remove")
    ui.expect_text("Removed tuned/db")
    assert api.send("GET", "tuned/data/db").status == 404
    page.go_back()
    ui.click("Recover")
    expect(page.get_by_text("This secret is deleted")).to_be_hidden()
    assert api.read("tuned/data/db")["data"] == {"password": "first"}


@pytest.mark.slow
@pytest.mark.exhaustive
def test_rotate_now_shows_version_completed_between_polls(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/rotated", {"type": "kv", "options": {"version": "2"}})
    api.write("rotated/data/db", {"data": {"password": "first"}})
    api.write("rotated/rotators/default", {"type": "password"})
    api.write("rotated/rotation/db", {"rotator": "default", "after_days": 14, "immediately": False})
    page = ui.open("/secrets/rotated/db?view=rotation")
    ui.click("Rotate now")

    def respond_after_the_rotation(route: Route) -> None:
        api.write("rotated/rotation/db", route.request.post_data_json)
        eventually(lambda: not api.read("rotated/rotation/db")["step"], "the rotation ends")
        route.fulfill(status=204)

    page.route("**/v1/rotated/rotation/db", respond_after_the_rotation, times=1)
    ui.click("Rotate")
    expect(page.get_by_text("Never", exact=True)).to_be_hidden()
    open_tab(ui, "History")
    expect(page.get_by_role("table").first.get_by_role("row")).to_have_count(3)  # the header and two versions
    assert api.read("rotated/data/db")["data"]["password"] != "first"
    assert api.read("rotated/rotation/db")["after_days"] == 14


@pytest.mark.exhaustive
def test_editor_on_kv_version_1_mount(ui: Ui, api: Api) -> None:
    api.write("old/kv/app", {"a": "1", "b": 2})
    ui.open("/secrets/old/kv/app")
    ui.expect_text("The secret has not been read")
    ui.check("secret-v1")
    assert "GET old/kv/app" not in ui.requests
    ui.click("Show keys")
    expect(ui.page.get_by_role("button", name="Reveal b")).to_be_visible()
    ui.click("Edit")
    ui.fill("Value of a", "mine")
    api.write("old/kv/app", {"a": "1", "b": 3})
    ui.click("Save")
    ui.click("Merge into my draft")
    ui.click("Save")
    ui.expect_text("Saved old/kv/app")
    assert api.read("old/kv/app") == {"a": "mine", "b": 3}
    ui.click("Delete")
    ui.fill("Type app to confirm", "app")
    ui.click("Delete")
    ui.expect_text("No secrets here yet")


def test_namespace_switch_cancels_pending_save(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/neighbor")
    api.write("sys/mounts/old/kv", {"type": "kv", "options": {"version": "1"}}, namespace="neighbor")
    api.write("old/kv/twin", {"owner": "root"})
    api.write("old/kv/twin", {"owner": "neighbor"}, namespace="neighbor")
    ui.withhold_precondition("old/kv/twin")
    page = ui.open("/secrets/old/kv/twin?view=edit")
    ui.fill("Value of owner", "edited in root")

    def switch_namespace(route: Route) -> None:
        page.once("dialog", lambda dialog: dialog.accept())
        ui.click("Namespace: root")
        page.get_by_role("option", name="neighbor").click()
        route.continue_()

    page.route("**/v1/old/kv/twin", switch_namespace, times=1)
    with page.expect_request_finished(lambda request: request.url.endswith("/v1/old/kv/twin")):
        ui.click("Save")
    ui.click("old/kv/")
    table(ui, "Secrets and folders").get_by_role("link", name="twin").click()
    ui.click("Reveal all")
    expect(table(ui, "Keys and values").get_by_role("row", name="owner")).to_contain_text("neighbor")
    assert "POST old/kv/twin" not in ui.requests


@pytest.mark.exhaustive
def test_custom_metadata_edit_preserves_concurrent_change(ui: Ui, api: Api) -> None:
    put(api, "tagged", key="value")
    api.write("apps/metadata/tagged", {"custom_metadata": {"owner": "a", "tier": "1"}})
    ui.open("/secrets/apps/tagged?view=settings")
    ui.fill("Value of owner", "b")
    api.write("apps/metadata/tagged", {"custom_metadata": {"owner": "a", "tier": "2", "region": "eu"}})
    ui.click("Save settings")
    ui.expect_text("Saved the settings")
    assert api.read("apps/metadata/tagged")["custom_metadata"] == {"owner": "b", "tier": "2", "region": "eu"}


@pytest.mark.exhaustive
def test_filtered_list_hides_names_in_folders_and_search(ui: Ui, api: Api) -> None:
    for name in ("ledger-own", "ledger-other"):
        put(api, f"filtered/{name}", key="value")
    policy = list_rule("apps/metadata/*") + rule("apps/metadata/filtered/ledger-own", '"read"')
    page = ui.open("/secrets/apps/filtered/", token=api.create_token("filtered", policy))
    expect(page.get_by_role("link", name="ledger-own").first).to_be_visible()
    expect(page.get_by_text("ledger-other")).to_have_count(0)
    page.get_by_role("button", name="Search secrets and pages").click()
    page.get_by_role("combobox", name="Secret, mount or page").fill("ledger")
    expect(page.get_by_role("option").filter(has_text="ledger-")).to_contain_text(["ledger-own"])
    expect(page.get_by_text("ledger-other")).to_have_count(0)


@pytest.mark.exhaustive
def test_single_path_policy_opens_secret(ui: Ui, api: Api) -> None:
    put(api, "narrow/team/db", pin="1357")
    put(api, "narrow/dropbox", key="unseen")
    policy = """path "apps/data/narrow/team/db" { capabilities = ["read"] }
                path "apps/data/narrow/dropbox" { capabilities = ["update"] }"""
    page = ui.open("/", token=api.create_token("narrow", policy))
    ui.click("apps/")
    expect(page.locator(".open-path a")).to_have_text(["narrow/dropbox", "narrow/team/db"])
    ui.check("folder-denied")
    ui.click("narrow/team/db")
    ui.click("Reveal all")
    ui.expect_text("1357")
    expect(page.get_by_role("link", name="Edit")).to_be_hidden()
    open_tab(ui, "History")
    ui.expect_text("You do not have access")
    ui.check("denied")

    page.get_by_role("navigation", name="Breadcrumb").get_by_role("link", name="narrow").click()
    ui.click("dropbox")
    ui.click("Edit")
    ui.expect_text("Saving replaces all keys")
    ui.fill("Key 1", "key")
    ui.fill("Value of key", "replaced")
    ui.click("Save")
    ui.expect_text("Saved apps/narrow/dropbox")
    assert get(api, "narrow/dropbox") == {"key": "replaced"}


def spellings(path: str) -> list[object]:
    """Return rule patterns that grant the same path in the mount `apps`. CI runs the first."""
    others = (f"apps/metadata/{path}", f"+/metadata/{path}", f"+/+/{path}")
    return [f"apps/+/{path}", *(pytest.param(pattern, marks=pytest.mark.exhaustive) for pattern in others)]


@pytest.mark.exhaustive
@pytest.mark.parametrize("pattern", spellings("plus/thimble"))
def test_granted_secret_is_offered(ui: Ui, api: Api, pattern: str) -> None:
    token = api.create_token("plus", f'path "{pattern}" {{ capabilities = ["read"] }}')
    page = ui.open("/secrets/apps/", token=token)
    expect(page.locator(".open-path a")).to_have_text(["plus/thimble"])


@pytest.mark.parametrize("pattern", spellings("plus/*"))
def test_granted_folder_is_offered_and_searched(ui: Ui, api: Api, pattern: str) -> None:
    put(api, "plus/thimble", pin="1357")
    token = api.create_token("plus", f'path "{pattern}" {{ capabilities = ["read", "list"] }}')
    page = ui.open("/secrets/apps/", token=token)
    expect(page.locator(".open-path a")).to_have_text(["plus/"])
    page.keyboard.press("Control+k")
    page.keyboard.type("thimble")
    expect(page.get_by_role("option", name="apps/plus/thimble")).to_be_visible()


def test_share_link_opens_once_without_login(ui: Ui, api: Api) -> None:
    put(api, "shared", pin="2468")
    page = ui.open("/secrets/apps/shared")
    page.get_by_role("button", name="Share").click()
    ui.click("Create token")
    ui.click("Reveal wrapping token")
    tokens = [page.locator("dialog .masked-text").first.filter(has_text=re.compile(r"^\w+\.")).inner_text()]
    ui.check("share-dialog")

    ui.open("/share")
    ui.fill("Key 1", "pin")
    ui.fill("Value of pin", "2468")
    ui.check("share")
    ui.click("Create token")
    ui.click("Copy wrapping token")
    ui.expect_text("Copied")
    assert api.write("sys/wrapping/unwrap", token=page.evaluate("navigator.clipboard.readText()")) == {"pin": "2468"}

    ui.open("/share/unwrap", token="")
    ui.fill("Wrapping token", tokens[0])
    ui.click("Check token")
    ui.expect_text("apps/data/shared")
    ui.click("Unwrap")
    ui.click("Reveal pin")
    ui.expect_text("2468")
    ui.check("unwrap")
    assert api.send("POST", "sys/wrapping/lookup", {"token": tokens[0]}).status == 400


@pytest.mark.exhaustive
def test_large_folder_pagination_and_search(ui: Ui, api: Api) -> None:
    for start in range(0, 10_001, 500):
        numbers = range(start, min(start + 500, 10_001))
        import_secrets(api, {f"large/s{number:05}": [{"data": {}}] for number in numbers})
    api.write("apps/metadata/large/s00007", {"custom_metadata": {"owner": "team-09999"}})
    page = ui.open("/secrets/apps/large/")
    ui.expect_text("50 of 10,000")
    ui.click("Load more")
    ui.click("Next page")
    ui.expect_text("100 of 10,001")
    expect(table(ui, "Secrets and folders").get_by_role("link").first).to_have_text("s00050")
    page.keyboard.press("/")
    page.keyboard.type("09999")
    expect(table(ui, "Search results").get_by_role("link")).to_have_text(["s09999", "s00007"])
    ui.check("search")


@pytest.mark.exhaustive
def test_copy_secret_and_move_folder_with_preview(ui: Ui, api: Api) -> None:
    for path in ("from/a", "from/deep/b", "from/blocked", "to/blocked"):
        put(api, path, origin=path)
    ui.open("/secrets/apps/from/a")
    ui.click("Move or copy")
    ui.click("Copy")
    ui.fill("Destination", "secret/copied/a")
    ui.page.keyboard.press("Enter")
    expect(ui.page).to_have_url(re.compile("/ui/secrets/secret/copied/a$"))
    assert api.read("secret/data/copied/a")["data"] == get(api, "from/a")

    ui.open("/secrets/apps/from/")
    ui.click("Move or copy")
    ui.fill("Destination", "apps/to")
    ui.click("Preview")
    ui.expect_text("2 secrets will be moved, 1 cannot")
    ui.check("move")
    with ui.page.expect_response("**/sys/kv/move"):
        ui.page.get_by_label("Destination").press("Enter")  # this only repeats the preview
    assert get(api, "from/a")
    expect(ui.page.get_by_role("button", name="Preview")).to_have_attribute("aria-busy", "false")
    ui.page.get_by_role("button", name="Move", exact=True).last.click()
    ui.expect_text("2 secrets moved, 1 failed")
    assert [get(api, f"to/{name}")["origin"] for name in ("deep/b", "blocked")] == ["from/deep/b", "to/blocked"]
    ui.click("Done")
    expect(table(ui, "Secrets and folders").get_by_role("link")).to_have_text(["blocked"])


@pytest.mark.exhaustive
def test_folder_restore_matches_preview(ui: Ui, api: Api) -> None:
    then = datetime.now().astimezone() - timedelta(hours=2)

    def version(value: str, hours_later: int) -> dict[str, Any]:
        return {"data": {"key": value}, "created_time": (then + timedelta(hours=hours_later)).isoformat()}

    broken = [version("good", -1), version("bad", 1)]
    versions = {"broken": broken, "full": broken, "raced": broken, "intact": broken[:1], "later": broken[1:]}
    import_secrets(api, {f"past/{name}": history for name, history in versions.items()})
    api.write("apps/metadata/past/full", {"max_versions": 2})

    page = ui.open("/secrets/apps/past/")
    ui.click("Restore to a point in time")
    ui.fill("Time", f"{then - then.utcoffset():%Y-%m-%dT%H:%M}")
    ui.click("Preview")
    ui.expect_text("3 secrets to change, 1 unchanged, 1 cannot be restored")
    expect(page.get_by_role("button", name="Restore 3 secrets")).to_be_disabled()
    ui.check("restore")
    assert get(api, "past/broken") == {"key": "bad"}
    put(api, "past/raced", key="newer than the preview")
    page.get_by_label("Permanently remove the oldest data of 1 secret").check()
    ui.click("Restore 3 secrets")
    ui.expect_text("2 secrets changed, 2 cannot be restored")
    restored = [get(api, f"past/{name}")["key"] for name in ("broken", "full", "raced")]
    assert restored == ["good", "good", "newer than the preview"]
    assert get(api, "past/later") == {"key": "bad"}, "only a snapshot could show that nothing was here before"
