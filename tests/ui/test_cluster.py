"""The Cluster screens: members, a sealed node, a lost quorum, replication and snapshots."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Route, expect
from support.clients.browser import Api, Ui
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configured, eventually, running_cluster


def topology_node(page: Page, node_id: str) -> Locator:
    return page.locator(".topology-node").filter(has_text=node_id)


def stat(page: Page, label: str) -> Locator:
    return page.locator(".stat").filter(has=page.get_by_text(label, exact=True))


def wait_for_polls(ui: Ui, count: int) -> None:
    for _ in range(count):
        with ui.page.expect_response("**/v1/sys/seal-status"):
            pass


def test_topology_shows_leader_and_sealed_follower(ui: Ui, running: Running) -> None:
    leader = running.cluster.wait_serving()
    follower = next(node for node in running.cluster.nodes if node is not leader)
    page = ui.open("/cluster", node=follower)
    expect(topology_node(page, leader.node_id)).to_contain_text("Leader")
    expect(page.locator(".topology-node").filter(has_text="Unsealed")).to_have_count(3)
    expect(stat(page, "Failure tolerance")).to_contain_text("1")
    expect(stat(page, "This node")).to_contain_text("Ready")
    ui.expect_text("Vault mode")
    ui.check("cluster", dark=True)

    ui.click("Seal this node")
    assert not running.seal_status(follower).sealed
    ui.fill(f"Type {follower.node_id} to confirm", follower.node_id)
    try:
        ui.click("Seal this node")
        ui.expect_text("Reason: an operator sealed it")
        ui.open("/cluster", token="", node=follower)
        expect(topology_node(page, follower.node_id)).to_contain_text("Sealed")
        expect(stat(page, "Leader")).to_contain_text(leader.node_id)
        expect(stat(page, "Failure tolerance")).to_contain_text("Unknown")
        ui.check("cluster-sealed")
        ui.open("/cluster", node=leader)
        expect(topology_node(page, follower.node_id)).to_contain_text("Sealed")
        link = page.get_by_role("link", name=f"Unseal {follower.node_id}")
        expect(link).to_have_attribute("href", f"https://{follower.api_address}/ui/")
    finally:
        running.unseal(follower)


def test_cluster_polling_skips_limited_use_token_and_idle_timer(ui: Ui, api: Api) -> None:
    token = api.create_token("cluster-viewer", 'path "sys/ha-status" { capabilities = ["read"] }', num_uses=20)
    page = ui.open("/login", token="")
    ui.fill("Token", token)
    ui.click("Log in")
    ui.expect_text("Your token has a use limit")
    tokens_sent: list[str] = []
    page.goto(f"{page.url.partition('/ui/')[0]}/ui/cluster")
    page.on("request", lambda request: tokens_sent.extend(filter(None, [request.headers.get("x-vault-token")])))
    ui.expect_text("More details need a token without a use limit")
    read_activity = "sessionStorage.getItem('holdfast.activity')"
    active_at, uses = page.evaluate(read_activity), api.write("auth/token/lookup", {"token": token})["num_uses"]
    wait_for_polls(ui, 2)
    assert active_at
    assert page.evaluate(read_activity) == active_at
    assert api.write("auth/token/lookup", {"token": token})["num_uses"] == uses
    assert not tokens_sent


@pytest.mark.exhaustive
@pytest.mark.usefixtures("running")  # for its fork server
def test_partitioned_node_shows_auto_seal_countdown(ui: Ui) -> None:
    with running_cluster(2, configured(seal={"quorum_loss_grace": "1h"})) as pair:
        survivor, lost = pair.cluster.nodes
        page = ui.open("/cluster", token=pair.token, node=survivor)
        expect(stat(page, "Quorum")).to_contain_text("Present")
        lost.kill()
        expect(page.get_by_role("timer")).to_contain_text(re.compile(r"It seals itself in 5\dm"))
        expect(topology_node(page, lost.node_id)).to_contain_text("Unreachable")
        expect(stat(page, "Quorum")).to_contain_text("1 of 2 voters connected")
        ui.check("cluster-partitioned", dark=True)
        survivor.kill()
        ui.expect_text("This is the last known state")


@pytest.mark.exhaustive
def test_replication_shows_primary_lag_and_secondary_readiness(ui: Ui, api: Api) -> None:
    page = ui.open("/cluster/replication")
    expect(page.get_by_text("Not enabled")).to_have_count(2)
    api.write("sys/replication/dr/primary/enable")
    try:
        ui.expect_text("sys/replication/dr/primary/secondary-token id=NAME")
        with running_cluster(1) as secondary:
            token = api.write("sys/replication/dr/primary/secondary-token", {"id": "backup"})["token"]
            with secondary.client() as client:
                client.logical.write("sys/replication/dr/secondary/enable", {"token": token})

            def is_ready() -> bool:
                with secondary.client() as client:
                    return bool((client.logical.read("sys/replication/dr/status").data or {}).get("whole"))

            node = secondary.cluster.nodes[0]
            eventually(is_ready, "the secondary passes its readiness check")
            page.reload()
            expect(stat(page, "Secondaries following").first).to_contain_text("1 of 1")
            expect(page.get_by_role("row", name="backup")).to_contain_text(re.compile(r"\d+ ?m?s"))
            ui.check("replication-primary")
            ui.open("/cluster/replication", token="", node=node)
            expect(stat(page, "Readiness")).to_contain_text("Ready to promote")
            ui.check("replication-secondary")
            ui.open("/login", token="", node=node)
            ui.expect_text("This cluster is a DR secondary")
    finally:
        api.write("sys/replication/dr/primary/disable")


@pytest.mark.usefixtures("running")
def test_snapshot_download_and_confirmed_restore(ui: Ui, tmp_path: Path) -> None:
    schedule = {"target": str(tmp_path / "snapshots"), "interval": "1h", "keep": 24}
    with running_cluster(1, configured(snapshots=schedule)) as single, single.client() as client:
        # A node saves one snapshot at a time, so the first scheduled one could collide with those below.
        eventually(lambda: any(tmp_path.rglob("*.hfsnap")), "the first scheduled snapshot is saved")
        client.logical.write("identity/entity", {"name": "gone"})
        page = ui.open("/cluster/snapshots", token=single.token, node=single.cluster.nodes[0])
        expect(stat(page, "Retained")).to_contain_text("of 24")
        ui.check("snapshots")
        with page.expect_download() as download:
            ui.click("Download a snapshot")
        client.logical.write("sys/policies/acl/later", {"policy": 'path "a" { capabilities = ["read"] }'})
        client.logical.write("sys/person-removal/start", {"person": "gone"})
        ui.click("Restore a snapshot")
        page.get_by_label("Snapshot file").set_input_files(download.value.path())
        expect(page.get_by_role("table", name="Removals and revocations")).to_contain_text("gone")
        ui.fill("Type restore to confirm", "restore")
        ui.check("snapshot-restore")
        ui.click("Restore")
        ui.expect_text("Restored the snapshot")

        # A restore often ends the login, so the result is still there after the next one.
        ui.go_idle()
        ui.enter_token(single.token)
        ui.expect_text("snapshot restore -force")
        ui.expect_text("snapshot repair -dry-run")
        assert (client.logical.read("identity/entity/name/gone").data or {})["removed"]
        assert "later" not in (client.logical.list("sys/policies/acl").data or {})["keys"]

        ui.open("/cluster/snapshots", token=single.token, node=single.cluster.nodes[0])
        ui.click("Restore a snapshot")
        page.get_by_label("Snapshot file").set_input_files(download.value.path())
        page.get_by_label("Also undo the removals and revocations").check()
        ui.expect_text("The restore undoes 1 removal")
        ui.fill("Type restore to confirm", "restore")
        ui.click("Restore")
        ui.expect_text("Restored the snapshot")
        assert not (client.logical.read("identity/entity/name/gone").data or {}).get("removed")


@pytest.mark.exhaustive
@pytest.mark.usefixtures("running")
def test_cluster_page_shows_drill_clock_skew_and_impairments(ui: Ui, tmp_path: Path) -> None:
    def skew_clocks(route: Route) -> None:
        state = client.logical.read("sys/storage/raft/autopilot/state").data or {}
        for server in state["servers"].values():
            server["clock_skew_ms"] -= 120_000
        route.fulfill(json={"data": state})

    def impair_members(route: Route) -> None:
        configuration = client.logical.read("sys/storage/raft/configuration").data or {}
        for server in configuration["config"]["servers"]:
            server["impairments"] = ["audit_failed", "clock_skewed"]
        route.fulfill(json={"data": configuration})

    with running_cluster(1) as single, single.client() as client:
        page = ui.open("/cluster", token=single.token, node=single.cluster.nodes[0])
        expect(page.get_by_role("table", name="Members")).to_be_visible()
        expect(page.get_by_text(re.compile("in a drill|The clocks differ|its audit devices fail"))).to_have_count(0)
        client.snapshots.restore(client.snapshots.save(tmp_path / "now.hfsnap").path, drill=True)
        page.route("**/v1/sys/storage/raft/autopilot/state", skew_clocks)
        page.route("**/v1/sys/storage/raft/configuration", impair_members)
        page.reload()
        ui.expect_text("node-1 is 2m behind the leader")
        ui.expect_text("node-1 should not lead: its audit devices fail; its clock is wrong.")
        page.unroute_all(behavior="wait")
        ui.open("/secrets", token=single.token, node=single.cluster.nodes[0])
        ui.expect_text("This cluster is in a drill")


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.usefixtures("running")
def test_leadership_transfer_and_snapshot_restore_through_follower(ui: Ui, tmp_path: Path) -> None:
    with running_cluster(3, lambda cluster: extend_election_timeouts(cluster.nodes)) as own, own.client() as client:
        leader = own.cluster.wait_serving()
        follower = next(node for node in own.cluster.nodes if node is not leader)
        page = ui.open("/cluster", token=own.token, node=follower)
        ui.click("Transfer leadership")
        ui.expect_text(re.compile(r"Make node-\d step down"))
        ui.click("Transfer leadership")
        ui.expect_text(re.compile(r"node-\d is the new leader"))  # the ID is from the cluster's response
        eventually(
            lambda: own.cluster.wait_serving().node_id in stat(page, "Leader").inner_text(), "the page shows the leader"
        )

        ui.open("/cluster/snapshots", token=own.token, node=leader)  # now a follower
        with page.expect_download() as download:
            ui.click("Download a snapshot")
        client.logical.write("sys/mounts/later", {"type": "kv"})
        content = download.value.path().read_bytes()
        (tmp_path / "truncated.snap").write_bytes(content[: len(content) // 2])
        ui.click("Restore a snapshot")
        ui.fill("Type restore to confirm", "restore")
        page.get_by_label("Snapshot file").set_input_files(tmp_path / "truncated.snap")
        ui.click("Restore")
        ui.expect_text(re.compile("truncated|incomplete|damaged"))
        assert "later/" in (client.logical.read("sys/mounts").data or {})
        page.get_by_label("Snapshot file").set_input_files(download.value.path())
        ui.click("Restore")
        ui.expect_text("Restored the snapshot")
        assert "later/" not in (client.logical.read("sys/mounts").data or {})
