"""Importing, exporting, patching and comparing secrets, and drafts across a login."""

import re
import subprocess
import sys
import time
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from playwright.sync_api import Locator, Route, expect
from support.clients.browser import Api, Ui
from support.fakes.issuer import issuer
from support.node.kv import list_rule, rule
from support.processes.command import Holdfast
from support.processes.running import Running

PASSWORD = "correct horse"
TEAM = """path "edit/data/team/*" { capabilities = ["create", "read", "update", "delete"] }
          path "edit/metadata/team/*" { capabilities = ["list", "read"] }
          path "edit/subkeys/team/*" { capabilities = ["read"] }"""


@pytest.fixture(scope="module", autouse=True)
def _mounts(api: Api) -> None:
    api.write("sys/mounts/edit", {"type": "kv", "options": {"version": "2"}})
    api.write("sys/mounts/edit-v1", {"type": "kv", "options": {"version": "1"}})
    api.write("sys/policies/acl/editors", {"policy": TEAM})
    api.write("sys/auth/editors", {"type": "userpass"})
    for name in ("ada", "bob"):
        user = {"password": PASSWORD, "token_policies": "editors", "token_ttl": "5m", "token_type": "batch"}
        api.write(f"auth/editors/users/{name}", user)


def put(api: Api, path: str, **data: Any) -> None:
    api.write(f"edit/data/{path}", {"data": data})


def get(api: Api, path: str) -> Any:
    return api.read(f"edit/data/{path}")["data"]


def rows(ui: Ui, table: str = "Differences") -> Locator:
    return ui.page.get_by_role("table", name=table).locator("tbody tr")


def log_in(ui: Ui, name: str) -> None:
    ui.fill("Username", name)
    ui.fill("Password", PASSWORD)
    ui.click("Log in")


def advance_clock(ui: Ui, minutes: float) -> None:
    ui.page.evaluate("(ms) => { const now = Date.now; Date.now = () => now() + ms }", minutes * 60_000)


@pytest.mark.exhaustive
def test_import_preview_names_expanded_references(ui: Ui, api: Api) -> None:
    put(api, "expanded", name="old")
    page = ui.open("/secrets/edit/expanded?view=edit")
    ui.click("Import .env")
    page.get_by_label("Text to import").fill("HOST=db\nURL=postgres://${HOST}/app")
    ui.expect_text("References were expanded from this file, not from the environment, in URL.")
    expect(rows(ui)).to_contain_text(["URLadded"])


@pytest.mark.exhaustive
def test_import_is_previewed_and_export_matches_the_cli(ui: Ui, api: Api, tmp_path: Path) -> None:
    put(api, "imported", name="old", stale="x")
    (tmp_path / "app.yml").write_text('name: no\r\nvalue: "it\'s $5\\e[0m "\r\nzip: 007\r\n', encoding="utf-8-sig")
    page = ui.open("/secrets/edit/imported?view=edit")
    ui.click("Import YAML")
    page.get_by_label("File", exact=True).set_input_files(tmp_path / "app.yml")
    expect(rows(ui)).to_contain_text(["namechanged", "ends with white space", "zipadded"])
    page.keyboard.press("Escape")
    ui.expect_text("text that you have not added")
    ui.click("Import YAML")
    page.get_by_label("Remove the keys that the import lacks").check()
    expect(rows(ui)).to_contain_text(["staleremoved"])
    ui.check("import")
    ui.click("Add to the draft")
    ui.click("Save")
    ui.click("Export")
    ui.check("export")
    with page.expect_download() as download:
        ui.click("Download")
    ui.expect_text("Dotenv libraries may misread value.")
    exported = download.value.path().read_bytes()

    def run_kv(*arguments: str, stdin: bytes = b"") -> bytes:
        cluster = ui.running.cluster
        environment = {
            "HOME": str(tmp_path),
            "HOLDFAST_ADDR": cluster.nodes[0].api_address,
            "HOLDFAST_CACERT": str(cluster.ca_file),
            "HOLDFAST_TOKEN": ui.running.token,
        }
        command = [Path(sys.executable).with_name("holdfast"), "kv", *arguments]
        return subprocess.check_output(command, input=stdin, env=environment)

    expected = {"name": "no", "value": "it's $5\x1b[0m ", "zip": "007"}
    run_kv("put", "-input-format=env", "edit-v1/copy", "-", stdin=exported.decode().encode("utf-8-sig"))
    assert get(api, "imported") == api.read("edit-v1/copy") == expected
    put(api, "imported", name="old")
    run_kv("patch", "edit/imported", f"@{tmp_path}/app.yml")
    assert run_kv("get", "-export=env", "edit/imported") == run_kv("get", "-export=env", "edit-v1/copy") == exported
    assert "may misread value." in Holdfast(ui.running).run("kv get -export=env edit/imported").err
    assert run_kv("get", "-field=value", "edit/imported").decode() == expected["value"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("knows_capabilities", [True, False])
def test_patch_policy_edits_and_keeps_crlf(ui: Ui, api: Api, *, knows_capabilities: bool) -> None:
    put(api, "patched", file="a=1\r\n", removed="x", untouched=None)
    policy = 'path "edit/data/patched" { capabilities = ["read", "patch"] }'
    token = api.create_token("patcher", policy, no_default_policy=not knows_capabilities)
    page = ui.open("/secrets/edit/patched", token=token)
    ui.expect_text("The secret has not been read")
    ui.click("Edit")
    page.get_by_label("Value of file").press("Control+End")
    page.keyboard.type("b\nc")
    ui.click("Remove removed")
    ui.click("Review changes")
    expect(rows(ui)).to_contain_text(["CRLF line endings", "removedremoved"])
    if knows_capabilities:
        ui.check("review")
    ui.click("Save")
    ui.expect_text("Saved edit/patched")
    assert get(api, "patched") == {"file": "a=1\r\nb\r\nc", "untouched": None}


def test_draft_survives_token_expiry_for_the_same_user_only(ui: Ui, api: Api) -> None:
    put(api, "team/draft", password="old")
    page = ui.open("/secrets/edit/team/draft?view=edit&with=userpass:editors", token="")
    log_in(ui, "bob")
    ui.fill("Value of password", "typed-by-bob")
    advance_clock(ui, 4)
    ui.expect_text("Your token expires in less than a minute")
    advance_clock(ui, 1)
    ui.expect_text("This tab holds an unsaved draft")
    ui.check("login-with-draft")
    assert "typed-by" not in page.content() + page.evaluate(
        "JSON.stringify([localStorage, sessionStorage, history.state])"
    )
    log_in(ui, "ada")
    expect(page.get_by_label("Value of password")).to_have_value("old")

    ui.fill("Value of password", "typed-by-ada")
    advance_clock(ui, 5)
    put(api, "team/draft", password="old", added="meanwhile")
    log_in(ui, "ada")
    ui.expect_text("Your draft from before the login was restored")
    ui.click("Save")
    ui.click("Merge into my draft")
    ui.click("Save")
    ui.expect_text("Version 3")
    assert get(api, "team/draft") == {"password": "typed-by-ada", "added": "meanwhile"}


@pytest.mark.exhaustive
def test_draft_survives_an_oidc_login_in_another_tab(ui: Ui, api: Api) -> None:
    callback = f"https://{ui.running.cluster.nodes[0].api_address}/ui/vault/auth/edit-sso/oidc/callback"
    with issuer() as provider:
        api.write("sys/auth/edit-sso", {"type": "oidc"})
        config = {"oidc_client_id": "holdfast", "oidc_client_secret": "secret", "default_role": "staff"}
        api.write("auth/edit-sso/config", config | {"oidc_discovery_url": provider.url})
        role = {"user_claim": "sub", "allowed_redirect_uris": [callback], "token_policies": "editors"}
        api.write("auth/edit-sso/role/staff", role | {"role_type": "oidc"})

        def authorize(route: Route) -> None:
            query, now = dict(parse_qsl(urlsplit(route.request.url).query)), int(time.time())
            claims = {"iss": provider.url, "aud": "holdfast", "sub": "ada", "iat": now, "exp": now + 300}
            provider.id_token = provider.token(**claims, nonce=query["nonce"])
            location = f"{callback}?{urlencode({'state': query['state'], 'code': 'granted'})}"
            route.fulfill(status=302, headers={"location": location})

        ui.origins.add(provider.url)
        ui.page.route(f"{provider.url}/login?*", authorize)
        page = ui.open("/secrets/edit/team/?view=create&with=oidc:edit-sso", token="")
        ui.click("Continue to your provider")
        ui.fill("Name", "half-typed")
        page.evaluate("() => { window.realNow = Date.now }")
        advance_clock(ui, 16)
        ui.expect_text("without activity")
        page.evaluate("() => { Date.now = realNow }")
        with page.context.expect_page() as opened:
            ui.click("Continue to your provider")
        with opened.value as other:
            other.route(f"{provider.url}/login?*", authorize)
            other.get_by_role("button", name="Continue to your provider").click()
            expect(page.get_by_label("Name", exact=True)).to_have_value("half-typed")


def test_folder_comparison_reads_values_only_on_request(ui: Ui, api: Api) -> None:
    put(api, "team/staging/db", host="a", debug="1")
    put(api, "team/production/db", host="b", replica="c")
    for stage in ("staging", "production"):
        for name in ("mail/smtp", "retired", "private/key"):
            put(api, f"team/{stage}/{name}", key="same")
    api.delete("edit/data/team/production/retired")
    policy = TEAM + '\npath "edit/metadata/team/production/private/*" { capabilities = ["deny"] }'
    page = ui.open("/secrets/edit/team/staging/", token=api.create_token("comparer", policy))
    ui.click("Compare with another folder")
    ui.fill("Other folder", "edit/team/production")
    ui.click("Compare")
    by_key = ["db debugpresentmissing", "db replicamissingpresent", "retired all keyspresentmissing"]
    expect(rows(ui)).to_have_text(by_key)
    ui.expect_text("Access was denied to edit/team/production/private/.")
    assert not [request for request in ui.requests if "/data/" in request]
    page.get_by_label("Compare values too").check()
    ui.click("Compare")
    expect(rows(ui)).to_have_text([by_key[0], "db hostdiffersdiffers", *by_key[1:]])
    ui.expect_text("1 secret with the same keys and values")
    ui.check("compare")


def test_folder_comparison_equals_that_of_kv_diff(ui: Ui, api: Api, running: Running) -> None:
    rng = Random(0)
    values = [1, 1.0, True, "1", None, "", {}, [], [{"a": 1, "b": 2}], [{"b": 2, "a": 1}], {"x": 1}, {"x": {"y": 2}}]
    for side in ("one", "two"):
        for name in [*rng.sample(["a", "b", "c", "d/e", "d/f/g", "h/i"], 5), "gone", "private/key", "shut"]:
            put(api, f"team/{side}/{name}", **{key: rng.choice(values) for key in rng.sample("klmnop", 5)})
        put(api, f"team/{side}/same", key=[{"a": 1, "b": 2} if side == "one" else {"b": 2, "a": 1}], number=1.0)
    put(api, "team/one/hidden", key=1)
    api.delete("edit/data/team/two/gone")
    denied = ("metadata/team/two/private/*", "+/team/one/shut", "+/team/two/hidden")
    paths = [path.replace("+", route) for path in denied for route in ("data", "subkeys")]
    token = api.create_token("differ", TEAM + "".join(rule(f"edit/{path}", '"deny"') for path in dict.fromkeys(paths)))
    page = ui.open("/secrets/edit/team/one/?view=compare&other=edit/team/two", token=token)
    cells = {"added": "missingpresent", "changed": "differsdiffers", "removed": "presentmissing"}
    for flag, compared in (("-keys-only", "keys"), ("", "keys and values")):
        line = f"kv diff -format=json -recursive {flag} edit/team/one edit/team/two"
        result = Holdfast(running).run(line, HOLDFAST_TOKEN=token).json["data"]
        if not flag:
            page.get_by_label("Compare values too").check()
            ui.click("Compare")
        expected = [
            f"{one['secret']} {' \u203a '.join(one['keys']) or 'all keys'}{cells[one['kind']]}"
            + (" or hidden" if one["may_be_hidden"] else "")
            for one in result["differences"]
        ]
        assert (len(expected) > 10, "hidden all keyspresentmissing or hidden" in expected) == (True, True)
        expect(rows(ui)).to_have_text(expected)
        ui.expect_text(f"{result['matching']} secret{'s' * (result['matching'] != 1)} with the same {compared}")
        ui.expect_text(f"Access was denied to {', '.join(sorted(result['failures']))}.")


@pytest.mark.exhaustive
def test_narrow_policy_searches_by_path_and_is_offered_only_copy(ui: Ui, api: Api) -> None:
    for path in ("team/pay/stripe", "team/pay/old/stripe"):
        put(api, path, key="value")
    page = ui.open("/secrets", token=api.create_token("payments-editor", TEAM.replace("team/", "team/pay/")))
    page.get_by_role("button", name="Search secrets and pages").click()
    found = page.get_by_role("option").filter(has_text="stripe")
    for typed, count in (("team/", 2), ("AY/str", 1), ("team stripe", 2), ("team/pay/stripe", 1)):
        page.get_by_role("combobox", name="Secret, mount or page").fill(typed)
        expect(found).to_have_count(count)
    found.click()
    ui.click("Copy to another path")
    ui.expect_text("Moving needs delete on edit/metadata/team/pay/stripe")
    expect(page.get_by_role("button", name="Move", exact=True)).to_have_count(0)
    ui.fill("Destination", "edit/forbidden")
    ui.click("Copy")
    ui.expect_text("write the data/ path of edit/forbidden")
    ui.check("copy-only")
    ui.fill("Destination", "edit/team/pay/copy")
    ui.click("Copy")
    ui.expect_text("1 secret copied")


@pytest.mark.exhaustive
def test_history_shows_who_wrote_and_deleted_a_version(ui: Ui, api: Api) -> None:
    ada, bob = (api.create_token("editors", TEAM, display_name=name) for name in ("ada", "bob"))
    api.write("edit/data/team/authored", {"data": {"key": "value"}}, token=ada)
    api.delete("edit/data/team/authored", token=bob)
    api.write("edit/import/team/authored", {"versions": [{"version": 2, "data": {}}]})
    ui.open("/secrets/edit/team/authored?view=history", token=ada)
    expect(rows(ui, "Versions")).to_contain_text(["Imported by root", "token-adaDeleted by token-bob"])
    ui.check("history-authors")


@pytest.mark.exhaustive
def test_folder_comparison_reports_nested_keys_disabled_secrets_and_an_empty_side(ui: Ui, api: Api) -> None:
    put(api, "left/app", db={"host": "a", "password": "b"})
    put(api, "right/app", db={"host": "c"})
    api.write("edit/data/left/off", {"data": {}, "enabled": False})
    ui.open("/secrets/edit/left/?view=compare&other=edit/right")
    expect(rows(ui)).to_have_text([re.compile("app db . passwordpresentmissing")])
    ui.expect_text("edit/left/off: this version is disabled")
    ui.fill("Other folder", "edit/data/right")
    ui.click("Compare")
    ui.expect_text("No secrets are listed below edit/data/right/.")
    ui.expect_text("use edit/right/.")
    ui.check("compare-problems")


@pytest.mark.exhaustive
def test_folder_comparison_does_not_report_a_hidden_secret_as_missing(ui: Ui, api: Api) -> None:
    for path in ("open/denied", "open/readable", "open/absent", "filtered/denied", "filtered/readable"):
        put(api, f"team/{path}", key="same")
    policy = TEAM + list_rule("edit/metadata/team/filtered/*") + rule("edit/subkeys/team/filtered/denied", '"deny"')
    ui.open("/secrets/edit/team/open/?view=compare&other=edit/team/filtered", token=api.create_token("partial", policy))
    expect(rows(ui)).to_have_text(["absent all keyspresentmissing", "denied all keyspresentmissing or hidden"])
    ui.expect_text("1 secret with the same keys")


@pytest.mark.exhaustive
def test_folder_actions_follow_the_capabilities(ui: Ui, api: Api) -> None:
    put(api, "team/rights/one", key="value")
    deleting = TEAM + '\npath "edit/%s" { capabilities = ["read", "delete"] }'
    for policy, offered in (
        ('path "edit/metadata/team/*" { capabilities = ["list"] }', ()),
        (deleting % "metadata/team/rights/one", ("New secret", "Move or copy")),
        (deleting % "*", ("New secret", "Copy to another path")),  # the folder's own rule overrides it
    ):
        page = ui.open("/secrets/edit/team/rights/", token=api.create_token("folder-rights", policy))
        page.wait_for_load_state("networkidle")
        for name in ("New secret", "Move or copy", "Copy to another path"):
            action = page.get_by_role("link" if name == "New secret" else "button", name=name)
            expect(action).to_have_count(offered.count(name))
    ui.click("Copy to another path")
    ui.fill("Destination", "edit/team/rights-copy")
    ui.click("Preview")
    ui.expect_text("1 secret will be copied")


@pytest.mark.exhaustive
def test_api_path_leads_to_the_secret(ui: Ui, api: Api) -> None:
    put(api, "team/spelled", key="value")
    for token in (None, api.create_token("editors", TEAM)):
        page = ui.open("/secrets/edit/data/team/spelled", token=token)
        ui.click("edit/team/spelled")
        ui.expect_text("Version 1")
        page.get_by_role("button", name="Search secrets and pages").click()
        page.get_by_role("combobox", name="Secret, mount or page").fill("edit/data/team/spelled")
        expect(page.get_by_role("option", name="edit/team/spelled")).to_be_visible()


@pytest.mark.exhaustive
def test_corrected_file_is_read_again_and_its_draft_survives_in_a_namespace(ui: Ui, api: Api, tmp_path: Path) -> None:
    api.write("sys/namespaces/drafts")
    api.write("drafts/sys/mounts/apps/kv", {"type": "kv", "options": {"version": "2"}})
    api.write("drafts/sys/auth/people", {"type": "userpass"})
    api.write("drafts/sys/policies/acl/editors", {"policy": TEAM.replace("edit/", "apps/kv/").replace("team", "data")})
    api.write("drafts/auth/people/users/ada", {"password": PASSWORD, "token_policies": "editors"})
    page = ui.open("/secrets/apps/kv/data/?namespace=drafts&with=userpass:people", token="")
    log_in(ui, "ada")
    ui.click("New secret")
    ui.fill("Name", "db")
    ui.click("Import .env")
    for content, result in (("A=$B", "the value is ambiguous"), ("A='$B'", "1 key read")):
        (tmp_path / ".env").write_text(content)
        with page.expect_file_chooser() as chooser:
            page.get_by_label("File", exact=True).click()
        chooser.value.set_files(tmp_path / ".env")
        ui.expect_text(result)
    ui.click("Add to the draft")
    api.write("drafts/sys/leases/revoke-prefix/auth/people")
    ui.click("Save")
    log_in(ui, "ada")
    ui.click("Save")
    ui.expect_text("Saved apps/kv/data/db")
    assert api.read("drafts/apps/kv/data/data/db")["data"] == {"A": "$B"}
