"""Replication commands on a real node, sent while another change of the replication state is being committed."""

from concurrent.futures import ThreadPoolExecutor

from support.processes.running import running_cluster

PRIMARY = "sys/replication/performance/primary"
COMMANDS = {
    "secondary-token": {"id": "other"},
    "paths-filter/rome": {"mode": "deny", "paths": ["secret"]},
    "revoke-secondary": {"id": "rome"},
    "disable": {},
}


def test_a_concurrent_change_does_not_fail_a_command() -> None:
    with running_cluster(1) as running, running.client() as client, ThreadPoolExecutor(2) as pool:
        write = client.logical.write
        for _ in range(5):
            write(f"{PRIMARY}/enable", {})
            write(f"{PRIMARY}/secondary-token", {"id": "rome"})
            for path, parameters in COMMANDS.items():
                other = pool.submit(write, "sys/replication/dr/primary/config", {"stop_writes_after": "0"})
                pool.submit(write, f"{PRIMARY}/{path}", parameters).result()
                assert other.exception() is None or path == "disable"  # it needs a primary
            assert client.logical.read("sys/replication/performance/status").data["mode"] == "disabled"
