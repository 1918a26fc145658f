"""The production tutorial, the unit, and the upgrade with its way back."""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from support.contained.machine import CommandError, contained_machine
from support.manual.administrator import build_login_script
from support.processes.running import eventually_passes
from support.pytest_plugins.prerequisites import require
from support.released import LAST_RELEASE

from holdfast import __version__
from holdfast.storage.feature_level import NEWEST_LEVEL
from systemd.hosts import ADDRESSES, Hosts, upgrade_commands
from systemd.installations import NEW, build_current, build_last_release

FIRST = ADDRESSES[0]
CONFIG = "/etc/holdfast/node.yaml"
SWITCH = "4. Switch each node"
CHECK = "2. Check each node"
WARNINGS = "journalctl --sync; journalctl -u holdfast -t holdfastd -p warning -o cat"


@pytest.fixture(scope="module")
def current() -> Path:
    for name in ("root", "systemctl", "haproxy", "runuser", "curl", "jq"):
        require(name)
    return build_current(upgrade_commands("1. Install the new version"))


@pytest.fixture
def hosts(current: Path) -> Iterator[Hosts]:
    with contained_machine() as machine:
        hosts = Hosts(machine)
        hosts.install(current, NEW)
        yield hosts
        print(machine.attempt("cat ~/haproxy.log").stdout)  # pytest shows these logs after a failure
        for address in ADDRESSES:
            print(machine.attempt(f"ssh {address} journalctl -u holdfast -o cat").stdout)


def test_tutorial_cluster_survives_restarts_and_backs_up_to_a_directory(hosts: Hosts) -> None:
    link = f"ln -sT {NEW} /opt/holdfast"
    hosts.run(f"{link}; for host in {' '.join(ADDRESSES)}; do ssh $host {link}; done")
    hosts.follow_tutorial()
    metrics = f"curl -fsS --cacert certs/ca.crt --connect-to ::{FIRST}: https://$DNS_NAME:8202/metrics"
    hosts.check(metrics, "holdfast_sealed… 0…")

    hosts.start_load_balancer()
    with hosts.traffic():
        for address in hosts.leader_last():
            script = f"""
                systemctl reload holdfast
                install -d -o holdfast -m 700 /var/backups/holdfast
                sed -i -e 's|target: .*|target: /var/backups/holdfast|' -e '/  s3:/d' {CONFIG}
                systemctl restart holdfast
            """
            hosts.ssh(address, script)
            hosts.wait_for_load_balancer()
    listing = "In /var/backups/holdfast:\nholdfast-….hfsnap …"
    eventually_passes(partial(hosts.check, "holdfast operator raft snapshot list", listing), "a snapshot is saved")

    hosts.ssh(FIRST, "systemctl kill --kill-who=main --signal=KILL holdfast")
    eventually_passes(partial(hosts.read, FIRST, "secret/data/canary"), "systemd restarts the node")
    assert hosts.ssh(FIRST, "systemctl show --value -p NRestarts holdfast") == "1"
    levels = {json.loads(line)["level"] for line in hosts.ssh(FIRST, WARNINGS).splitlines()}
    assert levels - {"error"} == {"warning"}

    policies = hosts.run("""
        holdfast policy write later - <<< 'path "a" { capabilities = ["read"] }' > /dev/null
        holdfast operator raft snapshot restore -yes scheduled.hfsnap > /dev/null
        holdfast policy list
    """)
    assert {"default", "later"} & set(policies.split()) == {"default"}


def switch_all(hosts: Hosts, heading: str, version: str) -> None:
    for address in hosts.leader_last():
        hosts.upgrade_step(address, heading)
        hosts.wait_for_load_balancer()
    versions = """holdfast read -format=json sys/ha-status | jq -r '.data.nodes[].version'"""
    eventually_passes(partial(hosts.check, versions, f"{version}\n" * len(ADDRESSES)), f"all nodes run {version}")


def fail_upgrade_and_roll_back(hosts: Hosts, address: str) -> None:
    """Switch a node despite a failed check, until systemd stops restarting it."""
    hosts.ssh(address, f"echo 'misspelled: true' >> {CONFIG}")
    with pytest.raises(CommandError, match="Do not upgrade yet"):
        hosts.upgrade_step(address, CHECK)
    with pytest.raises(CommandError):
        hosts.upgrade_step(address, SWITCH)
    hosts.ssh(address, "until journalctl -u holdfast | grep 'too quickly'; do systemctl restart holdfast || true; done")
    assert "misspelled" in hosts.ssh(address, WARNINGS)
    hosts.ssh(address, f"sed -i /misspelled/d {CONFIG}")
    hosts.upgrade_step(address, "Roll back")
    hosts.wait_for_load_balancer()


def test_upgrade_and_rollback_fail_no_request(hosts: Hosts) -> None:
    hosts.install(build_last_release(), "/opt/holdfast")
    hosts.follow_tutorial()
    hosts.run(build_login_script())
    hosts.start_load_balancer()
    with hosts.traffic():
        for address in ADDRESSES:
            hosts.upgrade_step(address, "Convert a single directory")
            hosts.upgrade_step(address, CHECK)
        hosts.upgrade_step(FIRST, "3. Save a snapshot")
        fail_upgrade_and_roll_back(hosts, hosts.leader_last()[0])
        switch_all(hosts, SWITCH, __version__)
        switch_all(hosts, "Roll back", LAST_RELEASE)
        switch_all(hosts, SWITCH, __version__)
        hosts.upgrade_step(FIRST, "5. Raise the feature level")
    assert hosts.read(FIRST, "sys/feature-level")["data"]["level"] == NEWEST_LEVEL
    hosts.check("holdfast kv get -field=state secret/canary", "original")
