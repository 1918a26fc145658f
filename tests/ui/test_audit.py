"""Audit search, and the analyses of a leaked token, a path and a draft policy."""

import csv
import io
import json
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect
from support.clients.browser import PHONE, Api, Ui
from support.processes.running import Running, running_cluster

POLICY = """path "ledger/data/*" {
  capabilities = ["read"]
}
"""
FORMULA = '=HYPERLINK("a"),<b>x'


@pytest.fixture(scope="module")
def leaked(api: Api, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A token that has read two secrets and was denied two requests, while a file audit device was enabled."""
    options = {"file_path": f"{tmp_path_factory.mktemp('audit')}/{{node_id}}.log"}
    api.write("sys/audit/searched", {"type": "file", "options": options})
    api.write("sys/mounts/ledger", {"type": "kv", "options": {"version": "2"}})
    token = api.create_token("ledger-reader", POLICY, display_name="ledger-app")
    for name in ("db", "db", "db", "stripe"):
        api.write(f"ledger/data/{name}", {"data": {"key": "value"}})
        api.read(f"ledger/data/{name}", token=token)
    assert api.send("DELETE", "ledger/data/db", token=token).status == 403
    assert api.send("GET", FORMULA, token=token).status == 403
    yield token
    api.delete("sys/audit/searched")


@pytest.mark.usefixtures("running")  # for its fork server
def test_audit_search_without_file_device_shows_setup_hint(ui: Ui) -> None:
    with running_cluster(1) as single:
        ui.open("/audit", token=single.token, node=single.cluster.nodes[0])
        ui.expect_text("No file audit device is enabled")
        ui.check("audit-no-device")


def test_audit_search_without_sudo_is_denied(ui: Ui, api: Api) -> None:
    ui.open("/audit", token=api.create_token("no-sudo", 'path "sys/audit-search" { capabilities = ["update"] }'))
    ui.expect_text("You do not have access")


@pytest.mark.exhaustive
@pytest.mark.usefixtures("leaked")
def test_audit_filters_chart_and_entry_link_to_denying_policy(ui: Ui) -> None:
    page = ui.open("/audit?start=15m")
    ui.fill("Path", "ledger/data/*")
    ui.click("Search")
    rows = page.get_by_role("table", name="Audit entries").locator("tbody tr")
    expect(rows).to_have_count(9)
    expect(page.locator(".legend > span")).to_contain_text(["8 success", "1 denied", "0 error"])
    ui.check("audit", dark=True)

    page.get_by_role("slider").press("Home")  # a period before the device was enabled, or before this test's requests
    page.keyboard.press("Enter")
    ui.expect_text("No request matches")
    page.go_back()
    page.get_by_label("Outcome", exact=True).select_option("denied")
    ui.click("Search")
    expect(rows).to_have_count(1)
    ui.click("delete ledger/data/db")
    page.get_by_text("Log entries").click()
    expect(page.get_by_role("dialog").locator("pre").last).to_contain_text('"type": "response"')
    ui.check("audit-entry")
    ui.click("Why denied")
    expect(page.get_by_role("link", name="ledger-reader, line 1")).to_be_visible()


@pytest.mark.usefixtures("leaked")
def test_audit_entries_are_escaped_on_screen_and_in_export(ui: Ui) -> None:
    page = ui.open("/audit?outcome=denied&display_name=token-ledger-app")
    ui.expect_text(FORMULA)
    with page.expect_download() as download:
        ui.click("Export CSV")
    assert download.value.suggested_filename == "audit.csv"
    rows = csv.DictReader(io.StringIO(download.value.path().read_text("utf-8-sig")))
    assert [row["path"] for row in rows] == [f"'{FORMULA}", "ledger/data/db"]


@pytest.mark.exhaustive
def test_audit_search_reports_unavailable_node(ui: Ui, running: Running, leaked: str) -> None:
    leader = running.cluster.wait_serving()
    # Api sends to the first node, which therefore has the token's reads in its log and must stay unsealed.
    follower = next(node for node in running.cluster.nodes[1:] if node is not leader)
    with running.client(follower.api_address) as client:
        client.sys.seal()
    try:
        page = ui.open("/audit?start=15m", node=leader)
        expect(page.get_by_role("status").filter(has_text="The result is incomplete")).to_contain_text(follower.node_id)
        ui.check("audit-gap")
        with page.expect_download() as download:
            ui.click("Export CSV")
        assert download.value.suggested_filename == "audit-incomplete.csv"
        ui.open("/audit/token", node=leader)
        ui.fill("Token", leaked)
        ui.click("Investigate")
        with page.expect_download() as download:
            ui.click("Export CSV")
        assert download.value.suggested_filename == "token-reads-incomplete.csv"
    finally:
        running.unseal(follower)


@pytest.mark.usefixtures("leaked")
def test_policy_impact_preview_lists_denied_requests(ui: Ui, api: Api) -> None:
    page = ui.open("/policies/view/ledger-reader")
    ui.fill("Policy", POLICY.replace("*", "db"))
    ui.click("Preview the effect")
    rows = page.get_by_role("table", name="Changed requests").locator("tbody tr")
    expect(rows).to_have_count(1)
    expect(rows).to_contain_text("Newly deniedread ledger/data/stripe")
    ui.check("policy-impact")
    page.set_viewport_size(PHONE)
    ui.expect_text("token-ledger-app")
    assert api.read("sys/policies/acl/ledger-reader")["policy"] == POLICY


@pytest.mark.usefixtures("leaked")
def test_access_analysis_lists_policy_and_token(ui: Ui) -> None:
    page = ui.open("/policies/who?path=ledger/data/db")
    expect(page.get_by_role("table", name="Policies")).to_contain_text("ledger-reader")
    expect(page.get_by_role("table", name="Tokens")).to_contain_text("token-ledger-app")
    ui.check("who-has-access")


@pytest.mark.usefixtures("leaked")
def test_pasted_paths_and_folders_get_true_answers(ui: Ui) -> None:
    for typed in ("/v1/ledger/data/db", "ledger"):
        page = ui.open(f"/policies/who?path={typed}")
        expect(page.get_by_role("table", name="Tokens")).to_contain_text("token-ledger-app")
    ui.open("/policies/why-denied?policies=ledger-reader&path=/v1/ledger/data/db")
    ui.expect_text("The deciding rule allows it")
    page = ui.open("/audit?outcome=denied")
    ui.fill("Path", "ledger/db ")
    ui.click("Search")
    expect(page.get_by_role("table", name="Audit entries").locator("tbody code")).to_have_text(["ledger/data/db"])
    ui.fill("Path", "ledger/absent")
    ui.click("Search")
    ui.expect_text("Searched ledger/absent and everything below it, from")


def test_why_denied_names_a_tokens_network_and_its_disabled_entity(ui: Ui, api: Api) -> None:
    api.write("sys/policies/acl/bound-reader", {"policy": POLICY})
    api.write("sys/auth/bound", {"type": "userpass"})
    user = {"password": "correct-horse", "token_policies": "bound-reader", "token_bound_cidrs": "127.0.0.0/8"}
    api.write("auth/bound/users/bea", user)
    auth = json.loads(api.send("POST", "auth/bound/login/bea", {"password": "correct-horse"}).data)["auth"]
    page = ui.open("/policies/why-denied?path=ledger/db&address=192.0.2.1")
    ui.fill("Or a token accessor", auth["accessor"])
    ui.click("Explain")
    expect(page.get_by_role("alert")).to_contain_text("DeniedThe token works only from 127.0.0.0/8")
    api.write(f"identity/entity/id/{auth['entity_id']}", {"disabled": True})
    page = ui.open("/policies/why-denied?path=ledger/db")
    ui.fill("Or a token accessor", auth["accessor"])
    ui.click("Explain")
    expect(page.get_by_role("alert")).to_contain_text("DeniedThe token's entity is disabled")


@pytest.mark.usefixtures("leaked")
def test_access_review_is_unknown_until_the_log_covers_its_period(ui: Ui, api: Api) -> None:
    api.write("ledger/data/idle", {"data": {"key": "value"}})
    api.write("sys/policies/acl/=idle", {"policy": POLICY})
    page = ui.open("/audit/review")
    ui.fill("Folder", "ledger")
    ui.click("Review")
    rows = page.get_by_role("table", name="Secrets").locator("tbody tr")
    expect(rows.filter(has_text="ledger/db")).to_contain_text("token-ledger-app (3)")
    expect(rows.filter(has_text="ledger/idle")).to_contain_text("unknown")
    ui.click("Use the period that the log covers")
    expect(rows.filter(has_text="ledger/idle")).to_contain_text("unused")
    ui.check("access-review")
    with page.expect_download() as download:
        ui.click("Export CSV")
    exported = csv.DictReader(io.StringIO(download.value.path().read_text("utf-8-sig")))
    usage = {row["name"]: row["usage"] for row in exported}
    assert (usage["ledger/db"], usage["ledger-reader"], usage["'=idle"]) == ("read", "read", "unused")


def test_leaked_token_investigation_and_revocation(ui: Ui, api: Api, leaked: str) -> None:
    token = api.create_token("ledger-leaked", POLICY, display_name="ci")
    api.read("ledger/data/stripe", token=token)
    page = ui.open("/audit/token")
    ui.fill("Token", token)
    ui.click("Investigate")
    reads = page.get_by_role("table", name="Paths read").locator("tbody code")
    expect(reads).to_have_text(["ledger/data/stripe"])
    expect(page.get_by_role("table", name="Rules")).to_contain_text("ledger/data/*")
    ui.check("audit-token")
    ui.click("Revoke")
    ui.expect_text("Revoke this token?")
    ui.click("Revoke")
    ui.expect_text("Known from the audit log")
    expect(reads).to_have_text(["ledger/data/stripe"])
    assert api.send("GET", "ledger/data/stripe", token=token).status == 403
    assert api.send("GET", "auth/token/lookup-self", token=leaked).status == 200


@pytest.mark.usefixtures("leaked")
def test_token_of_an_audit_entry_can_be_revoked(ui: Ui, api: Api) -> None:
    token = api.create_token("ledger-seen", POLICY, display_name="seen")
    api.read("ledger/data/stripe", token=token)
    ui.open("/audit?display_name=token-seen")
    ui.click("read ledger/data/stripe")
    ui.click("Investigate this token")
    ui.expect_text("Still valid")
    ui.click("Revoke")
    ui.expect_text("Revoke this token?")
    ui.click("Revoke")
    ui.expect_text("Known from the audit log")
    assert api.send("GET", "ledger/data/stripe", token=token).status == 403
