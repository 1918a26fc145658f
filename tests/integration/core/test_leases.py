"""Leases are issued, renewed, expired and revoked while nodes are killed with SIGKILL.

None is lost, expires early, or outlives its TTL by more than the documented bound. LEASES=100000 sets their number
(`make leases`).
"""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import pytest
from support.models.lease_bound import Ended, Led, lateness
from support.processes.command import Holdfast
from support.processes.lease_holders import Holders, LeaderWatch
from support.processes.running import Running, eventually, own_cluster, with_leases

from holdfast.client import Client, ClientConfig, errors

COUNT = int(os.environ.get("LEASES", "240"))
KILLS = 3
TTL_S = 20
GIVEN_PER_S_MIN = 10
"""A run that issues fewer leases per second fails, which bounds its duration."""

TOLD_EVERY_S = 15.0


running = own_cluster(prepare=with_leases)


def numbers(client: Client, what: str) -> dict[str, Any]:
    """Return the engine's live or revoked credentials, with its record of each."""
    found: dict[str, Any] = {}
    after = ""
    while True:
        page = client.logical.read(f"lease/{what}", {"after": after}).data
        assert page is not None
        found |= page["found"]
        after = page["after"]
        if not after:
            return found


@dataclass
class Progress:
    """Periodically prints the progress of a long run."""

    capsys: pytest.CaptureFixture[str]
    began_s: float = field(default_factory=time.monotonic)
    told_s: float = field(default_factory=time.monotonic)

    def tell(self, text: str) -> None:
        with self.capsys.disabled():
            print(f"\n{time.monotonic() - self.began_s:5.0f} s: {text}", end="", flush=True)

    def wait(self, condition: Callable[[], object], what: str, told: Callable[[], str], deadline_s: float) -> None:
        """Like `eventually`. told: describes the progress."""

        def done() -> object:
            if time.monotonic() - self.told_s > TOLD_EVERY_S:
                self.told_s = time.monotonic()
                self.tell(told())
            return condition()

        eventually(done, what, deadline_s, every_s=0.5)


def count_of(client: Client, kind: str) -> int:
    found = client.logical.read("sys/leases/count", {"type": kind}).data
    assert found is not None
    return int(found["lease_count"])


def none_below(client: Client, path: str) -> bool:
    try:
        client.logical.list(f"sys/leases/lookup/{path}", {"limit": 1})
    except errors.NotFound:
        return True
    return False


def kill_and_bring_back(running: Running, watch: LeaderWatch, number: int) -> float:
    """Kill the leader, or every node, with SIGKILL. Return an upper bound on the seconds without a leader."""
    nodes = running.cluster.nodes
    victims = list(nodes) if number == KILLS - 1 else [eventually(running.cluster.leader, "a node leads")]
    began_s = time.time()
    for node in victims:
        node.kill()
    time.sleep(1.0)
    running.restart(victims)
    with running.client(*running.cluster.addresses, timeout_s=60) as client:
        eventually(lambda: client.logical.write("lease/config/probe", {"ttl": "1s"}) is not None, "writes go on")
    watch.away(began_s)
    return time.time() - began_s


@pytest.mark.slow
@pytest.mark.timeout(600 + COUNT // GIVEN_PER_S_MIN * 2)
def test_leases_survive_node_kills_and_expire_on_time(running: Running, capsys: pytest.CaptureFixture[str]) -> None:
    deadline_s = 240 + COUNT / GIVEN_PER_S_MIN
    with running.client(*running.cluster.addresses, timeout_s=60) as client, LeaderWatch(running) as watch:
        client.logical.write("sys/mounts/lease", {"type": "leasing"})
        for role, ttl in (("ends", TTL_S), ("renewed", TTL_S), ("kept", 36_000), ("revoked", 36_000)):
            client.logical.write(f"lease/config/{role}", {"ttl": ttl})

        progress = Progress(capsys)
        holders = Holders(running, COUNT, TTL_S)
        holders.start()
        outages_s = []
        for number in range(KILLS + 1):
            reached = COUNT * (number + 1) // (KILLS + 2) if number < KILLS else COUNT
            progress.wait(
                lambda reached=reached: len(holders.given) >= reached or holders.finished(),
                "leases are given",
                lambda: f"{len(holders.given)} leases given",
                deadline_s,
            )
            if number < KILLS:
                outages_s.append(kill_and_bring_back(running, watch, number))
        eventually(holders.finished, "the last leases are given", 120)
        given_s = time.monotonic() - progress.began_s
        given = {one.number: one for one in holders.given}
        assert len(given) == len(holders.given), "a credential was given twice"

        client.logical.write("sys/leases/revoke-prefix/lease/creds/revoked", {})
        asked_s = time.time()
        outages_s.append(kill_and_bring_back(running, watch, 0))
        for role in ("revoked", "ends", "renewed"):  # lost responses leave leases too, which must also end
            progress.wait(
                lambda role=role: none_below(client, f"lease/creds/{role}"),
                "all that end are taken back",
                lambda role=role: f"leases of {role} are being taken back",
                deadline_s,
            )
        taken_s = time.time() - asked_s

    with running.client(*running.cluster.addresses, timeout_s=60) as client:
        live, gone = numbers(client, "live"), numbers(client, "gone")
        short = {number for number, one in given.items() if one.role != "kept"}
        kept = given.keys() - short
        assert short <= gone.keys(), "a credential is neither there nor was it taken back"
        assert kept <= live.keys(), "a lease that lives was taken back"
        assert not kept & gone.keys()
        assert {found["role"] for found in live.values()} <= {"kept"}
        assert (count_of(client, "all"), count_of(client, "irrevocable")) == (len(live), 0)

    timed = [one for one in given.values() if one.role in ("ends", "renewed")]
    assert min(gone[one.number]["at"] - one.before_s for one in timed) >= TTL_S, "a lease ended before its time"
    revoked = [Ended(asked_s, gone[number]["at"]) for number in short if given[number].role == "revoked"]
    seen = lateness(
        [*revoked, *(Ended(one.after_s + TTL_S, gone[one.number]["at"]) for one in timed)], Led(watch.absences)
    )
    median_s, p99_s, max_s = (seen.late_s[int((len(seen.late_s) - 1) * share)] for share in (0.5, 0.99, 1))
    outages = " ".join(f"{outage:.1f}" for outage in outages_s)
    progress.tell(
        f"{len(given)} leases given in {given_s:.0f} s ({len(holders.failures)} answers lost to kills); outages"
        f" {outages} s\n{len(revoked)} were revoked by prefix then, and all taken back {taken_s:.0f} s later"
        f"\ntaken back after their end, outages and grace included: median {median_s:.1f} s, p99 {p99_s:.1f} s, max"
        f" {max_s:.1f} s\nthe queue: up to {seen.queued_max}, taken at {seen.rate_per_s:.0f} a second"
        f" ({seen.slowest_per_s:.0f} in the slowest 10 s)\n"
    )
    assert seen.over_s <= 0, f"a lease outlived its time by {seen.over_s:.1f} s more than the bound"


def test_cli_looks_up_renews_and_revokes_leases(holdfast: Holdfast) -> None:
    holdfast("secrets", "enable", "-path=cli", "leasing")
    holdfast("write", "cli/config/web", "ttl=1h", "max_ttl=2h")
    given = holdfast.json("read", "cli/creds/web")
    assert (given["lease_duration"], given["renewable"]) == (3600, True)
    lease = given["lease_id"]
    assert "lease_id" in holdfast("read", "cli/creds/web")
    assert holdfast.json("lease", "lookup", lease)["data"]["id"] == lease
    assert holdfast.json("lease", "renew", "-increment=30m", lease)["lease_duration"] == 1800
    [first] = holdfast.json("list", "sys/leases/lookup/cli/creds/web", "limit=1")
    [second] = holdfast.json("list", "sys/leases/lookup/cli/creds/web", f"after={first}")
    assert lease.rpartition("/")[2] in (first, second)
    holdfast("lease", "revoke", "-sync", lease)
    assert "no such lease" in holdfast("lease", "lookup", lease, code=2)
    assert "Nothing was revoked" in holdfast("lease", "revoke", "-prefix", "clj")
    holdfast("lease", "revoke", "-prefix", "cli/creds/web")
    eventually(lambda: holdfast_list(holdfast), "the prefix is revoked")
    assert "requires -prefix" in holdfast("lease", "revoke", "-force", lease, code=1)
    holdfast("read", "cli/creds/web")
    holdfast("lease", "revoke", "-prefix", "-force", "-yes", "cli")
    holdfast("secrets", "disable", "-yes", "cli")


def holdfast_list(holdfast: Holdfast) -> str:
    """Return the output of listing the mount's leases, which is only an error if there are none."""
    try:
        return holdfast("list", "sys/leases/lookup/cli/creds/web", code=2)
    except AssertionError:
        return ""


def test_cli_wraps_and_unwraps_response_once(holdfast: Holdfast) -> None:
    holdfast("kv", "put", "secret/wrapped", "password=s3cr3t")
    token = holdfast("read", "-wrap-ttl=5m", "-field=wrapping_token", "secret/data/wrapped")
    assert token.startswith("hfs.")
    assert holdfast.json("write", "sys/wrapping/lookup", f"token={token}")["data"]["creation_ttl"] == 300
    assert "s3cr3t" in holdfast("unwrap", token)
    assert "not valid" in holdfast("unwrap", token, code=2)
    shown = holdfast("read", "secret/data/wrapped", HOLDFAST_WRAP_TTL="60s")
    assert "wrapping_token" in shown
    assert "s3cr3t" not in shown
    token = holdfast("token", "create", "-policy=default", "-wrap-ttl=60", "-field=wrapping_token")
    assert "token_duration" in holdfast("unwrap", token, HOLDFAST_TOKEN="")
    assert "wrapping_token" in holdfast("kv", "get", "-wrap-ttl=60s", "secret/wrapped")


def test_every_node_unwraps_responses_and_issues_leases(running: Running) -> None:
    with running.client(*running.cluster.addresses) as client:
        client.logical.write("sys/mounts/every", {"type": "leasing"})
        client.logical.write("every/config/r", {"ttl": "1h"})
        client.logical.write("secret/data/every", {"data": {"a": 1}})
    for node in running.cluster.nodes:
        config = ClientConfig(
            addresses=(node.api_address,), ca_file=running.cluster.ca_file, token=running.token, wrap_ttl_s=60
        )
        with Client(config) as client:
            answer = client.logical.read("every/creds/r")
            assert answer.wrap_info is not None
            assert answer.data is None
        with running.client(node.api_address) as client:
            had = client.logical.write("sys/wrapping/unwrap", {"token": answer.wrap_info["token"]})
            assert had.lease_id.startswith("every/creds/r/")
            assert client.logical.write("sys/leases/lookup", {"lease_id": had.lease_id}).data is not None
