"""Which plugin processes run on secondary, fenced and deactivated clusters."""

import contextlib
import time
from pathlib import Path

import pytest
from support.processes.running import configured, eventually, running_cluster
from support.sample_plugins import binary as plugins

from holdfast.benchmarks.processes import family

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

LOGIN = {"username": "ann", "password": "right"}


class Cluster(plugins.Api):
    def __init__(self, running):
        super().__init__(f"https://{running.cluster.addresses[0]}", running.token, str(running.cluster.ca_file))
        (self.node,) = running.cluster.nodes

    def follow(self, primary, kind):
        base = f"sys/replication/{kind}"
        primary("POST", f"{base}/primary/enable")
        response = primary("POST", f"{base}/primary/secondary-token", {"id": "second"})
        self("POST", f"{base}/secondary/enable", {"token": (response["wrap_info"] or response["data"])["token"]})
        eventually(lambda: self.send("GET", f"{base}/status").json().get("data", {}).get("whole"), "a complete copy")

    def count_plugins(self):
        count = 0
        for pid in family([self.node.pid]):
            with contextlib.suppress(OSError):
                count += (
                    Path(f"/proc/{pid}/cmdline").read_text().endswith((f"{plugins.SECRETS}\0", f"{plugins.AUTH}\0"))
                )
        return count

    def count_starts(self):
        return self.node.log_file.read_text().count("plugin_started")

    def assert_runs_no_plugin(self):
        eventually(lambda: not self.count_plugins(), "the processes end")
        starts = self.count_starts()
        for method, path in (("GET", "s/creds/web"), ("POST", "s/data/x"), ("POST", "auth/a/login")):
            assert self.send(method, path, LOGIN).status_code in (400, 503)
        time.sleep(3)  # the periodic work looks for mounts every 2 s
        assert (self.count_plugins(), self.count_starts()) == (0, starts)


@pytest.fixture
def clusters(tmp_path):
    checksums = {name: plugins.install(tmp_path, name) for name in (plugins.SECRETS, plugins.AUTH)}
    prepare = configured(plugin_directory=str(tmp_path), plugin_allow_node_user=True)
    with running_cluster(1, prepare) as first, running_cluster(1, prepare) as second:
        primary = Cluster(first)
        for kind, name, mount in (("secret", plugins.SECRETS, "mounts/s"), ("auth", plugins.AUTH, "auth/a")):
            primary("PUT", f"sys/plugins/catalog/{kind}/{name}", {"command": name, "sha256": checksums[name]})
            primary("POST", f"sys/{mount}", {"type": name})
        primary("POST", "auth/a/users/ann", LOGIN)
        primary("POST", "s/data/x", {"from": "primary"})
        assert (primary.count_plugins(), primary.count_starts()) == (2, 2)
        yield primary, Cluster(second)


def test_deactivated_fenced_and_dr_secondary_clusters_run_no_plugin(clusters):
    primary, secondary = clusters
    primary("POST", "sys/import/deactivate")
    primary.assert_runs_no_plugin()
    primary("POST", "sys/import/activate")
    assert primary("GET", "s/data/x")["data"] == {"from": "primary"}

    secondary.follow(primary, "dr")
    secondary.token = primary.token
    secondary.assert_runs_no_plugin()
    assert not secondary.count_starts()

    primary("POST", "sys/replication/dr/primary/config", {"stop_writes_after": "10s"})
    secondary.node.kill()
    eventually(lambda: primary("GET", "sys/replication/dr/status")["data"]["fenced"], "the primary is fenced")
    primary.assert_runs_no_plugin()


def test_performance_secondary_runs_only_local_mounts_until_it_is_promoted(clusters):
    primary, secondary = clusters
    secondary.follow(primary, "performance")
    eventually(lambda: "send the request to the primary" in secondary.send("GET", "s/data/x").text, "it serves")
    secondary.assert_runs_no_plugin()

    primary("POST", "sys/auth/own", {"type": plugins.AUTH, "local": True})
    secondary("POST", "sys/mounts/own", {"type": plugins.SECRETS, "local": True})
    secondary("POST", "own/data/x", {"from": "secondary"})
    assert primary.send("GET", "own/data/x").status_code == 404
    secret = secondary("GET", "own/creds/web")
    secondary("PUT", "sys/leases/revoke", {"lease_id": secret["lease_id"], "sync": True})
    assert secondary.send("LIST", "own/issued").status_code == 404
    secondary("POST", "auth/own/users/ann", LOGIN)
    auth = secondary("POST", "auth/own/login", LOGIN, token="")["auth"]
    secondary("POST", "auth/token/renew-self", token=auth["client_token"])
    assert primary("GET", f"identity/entity/id/{auth['entity_id']}")["data"]["aliases"][0]["name"] == "ann"
    assert secondary.count_plugins() == 2

    primary.node.kill()
    secondary("POST", "sys/replication/performance/secondary/promote")
    eventually(lambda: secondary.send("GET", "s/data/x").ok, "the promoted cluster runs all plugins")
    assert [secondary("GET", f"{mount}/data/x")["data"]["from"] for mount in ("s", "own")] == ["primary", "secondary"]
