"""Audit search and access analysis on real nodes with worker processes, through the `holdfast` command."""

import csv
import re
import signal
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configured, eventually, running_cluster
from support.released import LAST_RELEASE, install

from holdfast.client.local import LocalCluster

SECRET = "secret/data/billing/db"


@pytest.mark.slow
def test_audit_search_covers_all_nodes_and_reports_unreachable_ones(tmp_path: Path) -> None:
    def prepare(cluster: LocalCluster) -> None:
        configured(workers=1)(cluster)
        extend_election_timeouts(cluster.nodes)  # a read that is retried after an election would be audited twice

    with running_cluster(3, prepare) as running:
        holdfast, nodes = Holdfast(running), running.cluster.nodes
        assert "holdfast audit enable file" in holdfast.run("audit search").err
        holdfast(f"audit enable file file_path={tmp_path}/{{node_id}}.log")
        holdfast("kv put secret/billing/db password=-", stdin="s3cr3t")
        holdfast("policy write billing -", stdin='path "secret/data/billing/*" { capabilities = ["read"] }')
        auth = holdfast.json("token create -policy=billing -display-name=web")["auth"]
        for node in nodes:
            holdfast(f"read -address={node.api_address} {SECRET}", HOLDFAST_TOKEN=auth["client_token"])
        assert any(SECRET in file.read_text() for file in tmp_path.glob("*.worker-1.log"))

        reads = f"audit search -path={SECRET} -operation=read"
        found = holdfast.json(reads, f"-accessor={auth['accessor']}", "-remote-address=127.0.0.0/8")
        assert [entry["node"] for entry in found["entries"]] == [node.node_id for node in reversed(nodes)]
        assert [gap["reason"] for gap in found["gaps"]] == ["not_enabled"]
        *_, more = holdfast(reads, "-limit=2").splitlines()
        assert holdfast(reads, *more.split()[-2:]).count("token-web") == 1
        counts = holdfast(reads, "-buckets=2", "-group-by=node")
        assert counts.endswith("Total: 3.")
        assert all(node.node_id in counts for node in nodes)
        assert auth["accessor"] in holdfast("policy who-can secret/billing/db")
        assert [SECRET, "3"] in [
            line.split()[:2] for line in holdfast("token analyze -", stdin=auth["client_token"]).splitlines()
        ]
        assert "3 newly denied" in holdfast("policy simulate billing -", stdin='path "a" { capabilities = ["read"] }')
        assert holdfast("policy validate -", stdin='\npath "a/+*" {}', code=2).startswith("-:2:1: error: ")

        assert "Searched secret/absent and everything below it, from" in holdfast("audit search -path=secret/absent")

        holdfast("policy write =formula -", stdin='path "secret/data/*" { capabilities = ["read"] }')
        holdfast("kv put secret/billing/idle password=-", stdin="s3cr3t")
        first_run = holdfast.run("report secret/billing")
        assert "Secrets: 1 read, 1 unknown" in first_run.out
        since = re.findall(r"complete from (\S+):", first_run.err)[0]
        exported = holdfast(f"report secret/billing -since={since} -format=csv").removeprefix("\ufeff")
        rows = {row["name"]: (row["usage"], row["read_by"]) for row in csv.DictReader(exported.splitlines())}
        assert rows["secret/billing/db"] == ("read", "token-web (3)")
        assert rows["secret/billing/idle"] == rows["'=formula"] == ("unused", "")

        holdfast("auth enable userpass")
        holdfast("write auth/userpass/users/ann token_policies=billing password=-", stdin="correct-horse")
        ann = holdfast.json("write auth/userpass/login/ann password=-", stdin="correct-horse")["auth"]
        holdfast(f"write identity/entity/id/{ann['entity_id']} name=ann@example.com")
        holdfast("kv get secret/other", HOLDFAST_TOKEN=ann["client_token"], code=2)
        found = holdfast.json("audit search -person=ann@example.com -path=secret/other")
        assert {entry["readable_name"] for entry in found["entries"]} == {"ann@example.com"}
        allowed = holdfast("policy who-can -person=ann@example.com secret/billing")
        assert ann["accessor"] in allowed
        assert auth["accessor"] not in allowed
        denied = holdfast.run("policy why-denied -person=ann secret/other")
        assert "DENIED" in denied.out
        assert "the token of ann@example.com" in denied.err

        leader = running.cluster.wait_serving()
        other = next(node for node in nodes if node is not leader)

        def gap() -> list[str]:
            result = holdfast.json(reads, f"-address={leader.api_address}")
            assert len(result["entries"]) == len(result["nodes"]) == 2
            return [gap["reason"] for gap in result["gaps"] if gap["node"] == other.node_id]

        other.kill()
        assert gap() == ["unreachable"]
        assert f"not covered: {other.node_id}" in holdfast.run(reads, f"-address={leader.api_address}").err
        report = holdfast.json(f"report secret/billing -since={since} -address={leader.api_address}")
        assert [secret["usage"] for secret in report["secrets"]] == ["read", "unknown"]
        other.start()
        eventually(lambda: gap() == ["sealed"], "the restarted node is reported as sealed")

        at_leader = f"-address={leader.api_address}"
        holdfast(f"operator raft remove-peer -yes {at_leader} {other.node_id}")
        assert gap() == ["removed"]
        report = holdfast.json(f"report secret/billing -since={since} {at_leader}")
        assert [secret["usage"] for secret in report["secrets"]] == ["read", "unknown"]

        (tmp_path / f"{leader.node_id}.worker-1.log").unlink()
        report = holdfast.json(f"report secret/billing -since={since} {at_leader}")
        assert (leader.node_id, "missing_entries") in [(gap["node"], gap["reason"]) for gap in report["gaps"]]


@pytest.mark.exhaustive
@pytest.mark.slow
def test_audit_search_during_upgrade_finds_the_entries_of_the_last_release(tmp_path: Path) -> None:
    with running_cluster(2, lambda cluster: [install(node, LAST_RELEASE) for node in cluster.nodes]) as running:
        holdfast, (upgraded, old) = Holdfast(running), running.cluster.nodes
        holdfast(f"audit enable file file_path={tmp_path}/{{node_id}}.log")
        holdfast("kv put secret/billing/db password=-", stdin="s3cr3t")
        for node in (upgraded, old):
            holdfast(f"read -address={node.api_address} {SECRET}")
        upgraded.stop()
        install(upgraded, None)
        upgraded.start()
        running.cluster.wait_listening()
        running.unseal(upgraded)
        running.cluster.wait_serving()
        search = f"audit search -address={upgraded.api_address} -path={SECRET} -operation=read"

        def search_both() -> Any:
            result = holdfast.json(search, "-remote-address=127.0.0.0/8")
            return result if result["gaps"][-1]["reason"] != "unreachable" else None

        found = eventually(search_both, "the nodes are connected")
        entries = sorted((entry["node"], entry["display_name"]) for entry in found["entries"])
        assert entries == [(upgraded.node_id, "root"), (old.node_id, "root")]
        assert [gap["reason"] for gap in found["gaps"]] == ["not_enabled"]


@pytest.mark.slow
def test_declared_device_reports_a_write_that_a_crash_interrupted(tmp_path: Path) -> None:
    def prepare(cluster: LocalCluster) -> None:
        device = {"type": "file", "options": {"file_path": f"{tmp_path}/{{node_id}}.log"}}
        configured(workers=1, audit={"devices": [device]})(cluster)
        extend_election_timeouts(cluster.nodes)

    with running_cluster(2, prepare) as running:
        holdfast, leader = Holdfast(running), running.cluster.wait_serving()
        (follower,) = (node for node in running.cluster.nodes if node is not leader)
        assert "own files" in holdfast(
            "audit enable -path=b file", f"file_path={follower.data_dir}/journal/a.log", code=2
        )
        holdfast("policy write billing -", stdin='path "secret/data/billing/*" { capabilities = ["create"] }')
        auth = holdfast.json("token create -policy=billing")["auth"]

        follower.signal(signal.SIGSTOP)
        tls = ssl.create_default_context(cafile=running.cluster.ca_file)
        with closing(HTTPSConnection("127.0.0.1", leader.api_port, context=tls)) as connection:
            connection.request("POST", f"/v1/{SECRET}", '{"data": {}}', {"X-Vault-Token": auth["client_token"]})
            eventually(lambda: any(SECRET in file.read_text() for file in tmp_path.iterdir()), "the request is audited")
            leader.kill()
        follower.signal(signal.SIGCONT)
        leader.start()
        eventually(lambda: running.seal_status(leader), "the node listens")
        running.unseal(leader)
        running.cluster.wait_serving()

        assert "OUTCOME_UNKNOWN" in holdfast(f"audit search -path={SECRET}")
        assert "Unknown" in holdfast("audit search -outcome=unknown -buckets=2")
        report = holdfast("token analyze -", stdin=auth["client_token"])
        assert [SECRET, "unknown"] in [line.split()[1:3] for line in report.splitlines()]
