"""Key operations on three real nodes, under load, with the leader killed in the middle of each."""

import json
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, Writer, assert_nothing_lost, eventually, own_cluster

from holdfast.client import errors
from holdfast.client.key_results import NewShares
from holdfast.client.local.node import LocalNode

WRITERS = 3
SECRETS = 150
AGAIN = 3
"""The number of attempts to submit shares. Progress is in the leader's memory, so a leader change resets it."""


running = own_cluster()


@pytest.fixture
def writers(running: Running, request: pytest.FixtureRequest) -> Iterator[list[Writer]]:
    found = running.writers(request.node.name[:20], WRITERS)
    yield found
    for writer in found:
        writer.stop()


def lead(running: Running) -> LocalNode:
    return running.cluster.wait_serving()


def kill_leader(running: Running) -> LocalNode:
    victim = lead(running)
    victim.kill()
    return victim


@pytest.mark.slow
def test_rekey_survives_leader_changes_and_new_shares_unseal_all_nodes(running: Running, writers: list[Writer]) -> None:
    old = running.shares
    with running.client(timeout_s=60) as client:
        began = client.keys.rekey_init(shares=4, threshold=2)
        assert client.keys.rekey_update(old[0], began.nonce).progress == 1
        victim = kill_leader(running)
        status = eventually(client.keys.rekey_status, "the next leader knows of the rekey")
        assert (status.nonce, status.progress) == (began.nonce, 0)
        given = (client.keys.rekey_update(share, began.nonce) for share in AGAIN * list(old[:3]))
        made = next(answer for answer in given if isinstance(answer, NewShares))
        assert made.in_force == "pending"
        running.restart([victim])  # with the old shares, which are still in force
        eventually(lambda: not running.seal_status(victim).sealed, "the node that was killed is unsealed")

        client.keys.rekey_verify(made.shares[0], made.verification_nonce)
        victim = kill_leader(running)
        status = eventually(client.keys.rekey_status, "the next leader knows of the verification")
        assert (status.verification_nonce, status.verification_progress) == (made.verification_nonce, 0)
        given = (client.keys.rekey_verify(made.shares[n], made.verification_nonce) for n in AGAIN * [3, 1])
        status = next(status for status, done in given if done)
        assert status.set_id == made.set_id

    running.shares = made.shares
    victim.start()
    running.cluster.wait_listening()
    running.unseal(victim)  # although it was offline during the rekey
    with running.client(victim.api_address, timeout_s=5) as client:
        client.sys.seal()
        with pytest.raises(errors.ShareRejected) as problem:
            client.sys.unseal(old[0])
        assert problem.value.details["kind"] == "other_set"
    running.unseal(victim)
    for writer in writers:
        writer.stop()
    for node in running.cluster.nodes:
        node.kill()
    running.restart(running.cluster.nodes)
    lead(running)
    assert assert_nothing_lost(running, writers) > 0
    assert not [failure for writer in writers for failure in writer.failures]


@pytest.mark.slow
def test_rotation_and_the_re_encryption_continue_when_the_leader_is_killed(
    running: Running, writers: list[Writer]
) -> None:
    with running.client(timeout_s=60) as client:
        for number in range(SECRETS):
            client.kv.put(f"old/{number}", {"value": number})
        eventually(lambda: client.keys.configure_rotation(rate=50), "the pace is set")
        first = eventually(client.keys.rotate, "the keys are rotated")

        def under_way() -> bool:
            at = client.keys.status().reencryption
            return at is not None and at.target_term == first.term and (at.finished or at.rewritten > 0)

        eventually(under_way, "the re-encryption has begun")
        victim = kill_leader(running)
        second = eventually(client.keys.rotate, "the next leader rotates")
        assert second.term > first.term
        running.restart([victim])
        eventually(lambda: client.keys.configure_rotation(rate=100_000), "the pace is set")

        def finished() -> bool:
            at = client.keys.status().reencryption
            return at is not None and at.target_term >= second.term and at.finished

        eventually(finished, "everything is under the new term", deadline_s=120)
        for number in range(SECRETS):
            assert client.kv.get(f"old/{number}").data == {"value": number}
    for node in running.cluster.nodes:
        with running.client(node.api_address) as client:
            assert client.kv.get("old/7").data == {"value": 7}
            assert client.kv.get("old/7", stale=True).data == {"value": 7}
    leader = lead(running)
    eventually(lambda: (running.metric(leader, "holdfast_key_term") or 0) >= second.term, "the metrics show the term")
    assert running.metric(leader, "holdfast_reencryption_rewritten_records") is not None
    assert assert_nothing_lost(running, writers) > 0
    assert not [failure for writer in writers for failure in writer.failures]


def last_share(give: Callable[..., str], shares: Sequence[str], name: str) -> dict[str, Any]:
    """Submit the last share, and return the response, which has this field. Resubmit all after a leader change."""
    for share in (shares[-1], *shares[:-1], *shares):
        answer: dict[str, Any] = json.loads(give("-format=json", "-", stdin=share))
        if name in answer:
            return answer
    raise AssertionError(answer)


def test_key_operations_through_cli(running: Running, holdfast: Holdfast) -> None:
    command = partial(holdfast, "operator")
    shares = running.shares
    threshold = running.seal_status(running.cluster.nodes[0]).threshold

    # a root token, without a token
    began = json.loads(command("generate-root", "-init", "-format=json", HOLDFAST_TOKEN=""))
    for share in shares[: threshold - 1]:
        shown = command("generate-root", "-", stdin=share + "\n", HOLDFAST_TOKEN="")
        assert f"/{threshold}" in shown
    done = last_share(partial(command, "generate-root", HOLDFAST_TOKEN=""), shares[:threshold], "encoded_token")
    token = command("generate-root", f"-decode={done['encoded_token']}", f"-otp={began['otp']}").strip()
    with running.cluster.client(token=token) as client:
        client.kv.put("by-a-new-root", {"value": 1})
    assert len(command("generate-root", "-generate-otp").strip()) == began["otp_length"]
    command("generate-root", "-cancel", code=2)

    # rotation
    before = json.loads(command("key-status", "-format=json"))
    assert json.loads(command("rotate", "-format=json"))["term"] == before["term"] + 1
    assert "Key Term" in command("rotate", "-status")
    assert json.loads(command("rotate-config", "-interval=90d", "-format=json"))["interval_seconds"] == 90 * 86400

    # rekey
    assert "in progress" in command("rekey", "-init", "-key-shares=3", "-key-threshold=2")
    command("rekey", "-init", code=2)
    assert "in progress" in command("rekey", "-status")
    command("rekey", "-cancel")
    command("rekey", "-init", "-key-shares=3", "-key-threshold=2")
    for share in shares[: threshold - 1]:
        command("rekey", "-", stdin=share)
    made = last_share(partial(command, "rekey"), shares[:threshold], "keys")
    assert made["in_force"] == "pending"
    verified = (command("rekey", "-verify", "-", stdin=made["keys"][n]) for n in AGAIN * [0, 2])
    assert any("are now active" in shown for shown in verified)
    running.shares = made["keys"]
    logs = "".join(node.log_file.read_text() for node in running.cluster.nodes)
    assert not [secret for secret in [*shares, *made["keys"], token, began["otp"]] if secret in logs]
    node = running.cluster.nodes[0]
    running.kill_and_start(node)
    # Until the node learns of the rekey, it requires the old shares.
    eventually(lambda: running.unseal(node) or True, "the new keys unseal a node that was restarted")
    assert not running.seal_status(node).sealed
