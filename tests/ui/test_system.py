"""Audit devices, quotas, password policies, rekey and the other operations of sys/."""

from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.network.faulty_peers import faulty_peer
from support.processes.running import Running, eventually, running_cluster


@pytest.mark.exhaustive
def test_audit_device_is_enabled_records_requests_and_is_disabled(ui: Ui, api: Api, tmp_path: Path) -> None:
    ui.open("/audit-devices")
    ui.click("Enable audit device")
    ui.fill("Name", "from-ui")
    ui.fill("File path", f"{tmp_path}/{{node_id}}.log")
    ui.fill("Rotate max files", "3")
    ui.check("audit-device-enable")
    ui.click("Enable")
    ui.expect_text("rotate_max_files")
    ui.check("audit-devices")
    token = api.create_token("audit-reader", 'path "sys/audit" { capabilities = ["read", "sudo"] }')
    assert any("audit-reader" in log.read_text() for log in tmp_path.glob("*.log"))

    page = ui.open("/audit-devices", token=token)
    ui.expect_text("from-ui/")
    expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)

    ui.open("/audit-devices")
    ui.click("Disable from-ui")
    ui.fill("Type from-ui to confirm", "from-ui")
    ui.click("Disable")
    ui.expect_text("Disabled from-ui/")
    assert "from-ui/" not in api.read("sys/audit")


@pytest.mark.exhaustive
def test_audit_devices_are_not_offered_in_a_namespace(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/unaudited")
    page = ui.open("/audit-devices?namespace=unaudited")
    ui.expect_text("Audit devices belong to the root namespace")
    expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)
    ui.check("audit-devices-namespace")


def test_attention_lists_an_expiring_ca(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/aging")
    ui.open("/attention?namespace=aging")
    ui.expect_text("Nothing that you may list needs attention")
    api.write("aging/sys/mounts/pki", {"type": "pki"})
    api.write("aging/pki/root/generate/internal", {"common_name": "ca", "key_type": "ec", "ttl": "48h"})
    ui.click("Check again")
    ui.expect_text("Expiring")
    ui.check("attention")
    table = ui.page.get_by_role("table", name="Items that need attention")
    expect(table).not_to_contain_text("`")
    link = table.get_by_role("link", name="pki/issuer/").first
    assert link.evaluate("(link) => link.getClientRects().length") <= 2, "the lines of the path"
    link.click()
    expect(ui.page.get_by_role("heading", name="ca", exact=True)).to_be_visible()


def test_capacity_shows_a_failing_destination_only_in_its_namespace(ui: Ui, api: Api) -> None:
    api.write("sys/namespaces/independent")
    api.write("sys/auth/unreachable", {"type": "kubernetes"})
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
    api.write("auth/unreachable/role/web", role)
    with faulty_peer("refuses") as port:
        api.write("auth/unreachable/config", {"kubernetes_host": f"http://127.0.0.1:{port}"})

        def has_called() -> bool:
            api.send("POST", "auth/unreachable/login", {"role": "web", "jwt": "pod"})
            return f":{port}" in str(api.read("sys/destinations"))

        eventually(has_called, "this node has called the server")  # a follower that lags only forwards the login
    ui.open("/capacity")
    ui.expect_text(f"127.0.0.1:{port}")
    ui.expect_text("Connection refused")
    ui.expect_text("outbound_threads")
    ui.check("capacity")
    ui.open("/capacity?namespace=independent")
    ui.expect_text("No mount has called another server recently")
    api.send("DELETE", "sys/auth/unreachable")


@pytest.mark.exhaustive
def test_rate_limit_is_created_enforced_and_edited(ui: Ui, api: Api) -> None:
    api.write("sys/mounts/limited", {"type": "kv"})
    ui.open("/quotas")
    ui.click("Create")
    for label, value in {"Name": "slow", "Path": "limited/", "Rate": "1", "Interval": "1h"}.items():
        ui.fill(label, value)
    ui.check("quota-create")
    ui.click("Create")
    ui.expect_text("Saved sys/quotas/rate-limit/slow")
    before = api.read("sys/quotas/rate-limit/slow")
    assert 429 in {api.send("GET", "limited/a").status for _ in range(5)}
    ui.click("Edit")
    ui.fill("Rate", "2.5")
    ui.click("Save")
    ui.expect_text("2.5")
    assert api.read("sys/quotas/rate-limit/slow") == before | {"rate": 2.5}
    ui.check("quota")
    ui.click("Configuration")
    ui.expect_text("Enable rate limit audit logging")
    ui.check("quota-configuration")
    ui.click("Lease counts")
    ui.check("quotas")
    ui.click("Create")
    for label, value in {"Name": "few", "Path": "limited/", "Max leases": "7"}.items():
        ui.fill(label, value)
    ui.click("Create")
    ui.expect_text("Saved sys/quotas/lease-count/few")
    assert api.read("sys/quotas/lease-count/few")["max_leases"] == 7


@pytest.mark.exhaustive
def test_example_password_policy_generates_a_password(ui: Ui) -> None:
    page = ui.open("/password-policies")
    ui.click("Create")
    ui.fill("Name", "example")
    ui.fill("Policy", page.locator("pre").inner_text())
    ui.check("password-policy-create")
    ui.click("Create")
    ui.expect_text("Generate a password")
    expect(page.get_by_role("main").get_by_text("Password policies", exact=True)).to_have_count(2)  # title, back link
    ui.check("password-policy")
    ui.click("Generate a password")
    ui.click("Send request")
    assert len(reveal(ui, "Password")) == 24


def test_system_api_asks_before_a_write(ui: Ui) -> None:
    ui.open("/system")
    ui.fill("Filter operations", "leases/")
    ui.check("system-api")
    ui.click("leases/tidy")
    ui.click("Send request")
    ui.expect_text("Send this request?")
    ui.check("operation-confirmation")
    assert "POST sys/leases/tidy" not in ui.requests
    ui.click("Send")
    ui.expect_text("The request succeeded")


def reveal(ui: Ui, label: str) -> str:
    ui.click(f"Reveal {label}")
    return ui.page.locator(f".masked:has([aria-label='Hide {label}']) code").last.inner_text()


def submit_shares(ui: Ui, label: str, shares: Sequence[str]) -> None:
    for entered, share in enumerate(shares):
        ui.expect_text(f"{entered} of {len(shares)} shares entered")
        expect(ui.page.get_by_label(label, exact=True)).to_be_empty()  # a poll may overtake the last share's response
        ui.fill(label, share)
        ui.click("Submit share")


@pytest.fixture(scope="module")
def rekeyed(running: Running) -> Iterator[Running]:
    """A node of its own, because other tests need the shared cluster's key shares."""
    with running_cluster(1) as single:
        yield single


@pytest.mark.parametrize("vault_mode", [False, True])
def test_rekey_yields_shares_that_unseal_the_node(ui: Ui, rekeyed: Running, vault_mode: bool) -> None:
    node = rekeyed.cluster.nodes[0]
    with closing(Api(rekeyed)) as api:
        api.write("sys/config/vault-mode", {"enabled": vault_mode})
        threshold = api.request("GET", "sys/seal-status")["t"]
        ui.open("/rekey", token=rekeyed.token, node=node)
        ui.click("Start rekey")
        ui.click("Cancel rekey")
        ui.click("Cancel rekey")
        ui.fill("Key shares", "3")
        ui.fill("Threshold", "2")
        ui.check("rekey-start")
        ui.click("Start rekey")
        ui.expect_text("3, with a threshold of 2")
        ui.check("rekey-progress")

        ui.open("/rekey", token="", node=node)
        submit_shares(ui, "Current key share", rekeyed.shares[:threshold])
        rekeyed.shares = [reveal(ui, f"share {number}") for number in (1, 3)]
        ui.check("rekey-shares")
        ui.page.get_by_label("I have saved the shares").check()
        ui.click("Continue")
        submit_shares(ui, "New key share", rekeyed.shares)
        ui.expect_text("The new key shares are in effect")
        ui.check("rekey-done")

        api.write("sys/seal")
        assert [api.request("POST", "sys/unseal", {"key": key})["sealed"] for key in rekeyed.shares] == [True, False]


def test_new_unseal_keys_survive_an_idle_logout(ui: Ui, rekeyed: Running) -> None:
    rekeyed.cluster.wait_serving()
    with closing(Api(rekeyed)) as api:
        threshold = api.request("GET", "sys/seal-status")["t"]
        api.write("sys/rekey/init", {"secret_shares": 3, "secret_threshold": 2, "require_verification": False})
        page = ui.open("/rekey", token=rekeyed.token, node=rekeyed.cluster.nodes[0])
        submit_shares(ui, "Current key share", rekeyed.shares[:threshold])
        ui.expect_text("They are already in effect")

        page.evaluate("() => { const now = Date.now; Date.now = () => now() + 16 * 60000 }")
        expect(page.get_by_role("button", name="Account: tester")).to_be_hidden()
        assert page.get_by_text("They are already in effect").is_visible()
        rekeyed.shares = [reveal(ui, f"share {number}") for number in (1, 3)]

        api.write("sys/seal")
        assert [api.request("POST", "sys/unseal", {"key": key})["sealed"] for key in rekeyed.shares] == [True, False]


@pytest.mark.parametrize("is_response_late", [False, True])
def test_unseal_keys_from_the_system_api_survive_a_logout_and_a_seal(
    ui: Ui, rekeyed: Running, is_response_late: bool
) -> None:
    rekeyed.cluster.wait_serving()
    with closing(Api(rekeyed)) as api:
        threshold = api.request("GET", "sys/seal-status")["t"]
        settings = {"secret_shares": 3, "secret_threshold": 2, "require_verification": False}
        started = api.request("POST", "sys/rekey/init", settings)
        nonce = started.get("data", started)["nonce"]
        for share in rekeyed.shares[1:threshold]:
            api.write("sys/rekey/update", {"key": share, "nonce": nonce})
        page = ui.open("/system?endpoint=rekey/update&verb=write", token=rekeyed.token, node=rekeyed.cluster.nodes[0])
        page.locator("main form [type=password], main form textarea").first.fill(rekeyed.shares[0])
        ui.fill("Nonce", nonce)
        ui.click("Send request")
        ui.click_and_hold_response("Send", "sys/rekey/update")
        if not is_response_late:
            ui.deliver_response()

        page.evaluate("() => { const now = Date.now; Date.now = () => now() + 16 * 60000 }")
        page.keyboard.press("Shift")
        assert page.evaluate("sessionStorage['holdfast.session']") is None
        if is_response_late:
            ui.deliver_response()
        api.write("sys/seal")
        ui.expect_text("These keys are shown only once")
        rekeyed.shares = [reveal(ui, f"share {number}") for number in (1, 3)]
        assert [api.request("POST", "sys/unseal", {"key": key})["sealed"] for key in rekeyed.shares] == [True, False]
