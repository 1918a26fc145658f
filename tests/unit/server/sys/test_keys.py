"""KeysService with a real core and seal: authorization, forwarding and auditing."""

import pytest
from support.node.audit_lines import entry_of
from support.node.front_end import CallFailed, FrontEndNode, serving_node, two_nodes

from holdfast.cluster.raft.consensus import Member, Role
from holdfast.cluster.seal import key_sender
from holdfast.cluster.seal.generate_root import make_otp
from holdfast.core.audit import AuditBroker
from holdfast.core.pipeline import node_operations as actions
from holdfast.core.tokens import TOKEN_CHARS
from holdfast.proto.v1 import keys_pb2 as pb
from holdfast.proto.v1 import kv_pb2, sys_pb2


async def rekeyed(node: FrontEndNode, *, via: FrontEndNode | None = None) -> list[str]:
    """A whole rekey to 3 shares with a threshold of 2, through `via`. Returns the new shares."""
    via = via or node
    began = await via.call(via.keys.RekeyInit, pb.RekeyInitRequest(secret_shares=3, secret_threshold=2))
    request = pb.RekeyUpdateRequest(nonce=began.state.nonce, share=node.shares[0])
    made = (await via.call(via.keys.RekeyUpdate, request, token="")).new_shares
    assert made.in_force == pb.NewShares.IN_FORCE_PENDING
    for share in made.shares[:2]:
        request = pb.RekeyVerifyRequest(nonce=made.verification_nonce, share=share)
        done = await via.call(via.keys.RekeyVerify, request)
    assert done.complete
    assert done.state.set_id == made.set_id
    return list(made.shares)


async def test_a_rekey_through_any_node_ends_with_new_shares_that_unseal_every_node() -> None:
    leader, follower = await two_nodes()
    shares = await rekeyed(leader, via=follower)
    assert [name for name, _ in leader.events] == ["rekey_shares_made", "rekey_complete"]
    for node in (leader, follower):
        await node.call(node.sys.Seal, sys_pb2.SealRequest())
        with pytest.raises(CallFailed) as refused:
            await node.call(node.sys.Unseal, sys_pb2.UnsealRequest(share=leader.shares[0]))
        assert refused.value.details["kind"] == "other_set"
        for share in shares[1:]:
            await node.call(node.sys.Unseal, sys_pb2.UnsealRequest(share=share))
        assert not node.seal.sealed
        await node.seal.close()


@pytest.mark.parametrize(
    "method",
    ["RekeyInit", "RekeyCancel", "RekeyRecover", "Rotate", "KeyStatus", "ConfigureRotation"],
)
async def test_operations_without_shares_require_token(method: str) -> None:
    async with serving_node() as node:
        message = getattr(pb, f"{method}Request")()
        if method == "RekeyRecover":
            message.nonce = "00"
        token, node.token = node.token, ""
        with pytest.raises(CallFailed) as refused:
            await node.call(getattr(node.keys, method), message)
        assert refused.value.reason == "UNAUTHENTICATED"
        node.token = token
        state = await node.call(node.keys.RekeyStatus, pb.RekeyStatusRequest())
        assert not state.state.nonce


async def test_generate_root_needs_no_token_and_grants_root() -> None:
    async with serving_node() as node:
        node.token = ""
        otp = make_otp(lambda size: bytes(range(size)), TOKEN_CHARS)
        began = await node.call(node.keys.GenerateRootInit, pb.GenerateRootInitRequest(otp=otp))
        assert (began.otp, began.state.otp_length, began.state.required) == ("", TOKEN_CHARS, 1)
        request = pb.GenerateRootUpdateRequest(nonce=began.state.nonce, share=node.shares[0])
        done = await node.call(node.keys.GenerateRootUpdate, request)
        assert done.complete
        from holdfast.client.cli.operator.keys import decode_token

        node.token = decode_token(done.encoded_token, otp)
        await node.call(node.kv.Put, kv_pb2.PutRequest(mount="secret", path="a", data=b"{}"))
        with pytest.raises(CallFailed, match="no root token generation"):
            await node.call(node.keys.GenerateRootUpdate, request)


async def test_generate_root_can_be_cancelled_and_restarted() -> None:
    async with serving_node() as node:
        began = await node.call(node.keys.GenerateRootInit, pb.GenerateRootInitRequest())
        assert len(began.otp) == TOKEN_CHARS
        with pytest.raises(CallFailed) as refused:
            await node.call(node.keys.GenerateRootInit, pb.GenerateRootInitRequest())
        assert refused.value.details["nonce"] == began.state.nonce
        with pytest.raises(CallFailed, match="without its nonce"):
            await node.call(node.keys.GenerateRootCancel, pb.GenerateRootCancelRequest())
        cancel = pb.GenerateRootCancelRequest(nonce=began.state.nonce)
        assert not (await node.call(node.keys.GenerateRootCancel, cancel)).state.nonce
        again = await node.call(node.keys.GenerateRootInit, pb.GenerateRootInitRequest())
        assert again.state.nonce != began.state.nonce
        assert again.otp != began.otp


async def test_a_rotation_and_its_policy_show_in_the_status() -> None:
    async with serving_node() as node:
        rotated = (await node.call(node.keys.Rotate, pb.RotateRequest())).state
        assert (rotated.term, rotated.terms, rotated.oldest_term) == (2, 2, 1)
        assert rotated.install_time.seconds > 1_700_000_000
        change = pb.ConfigureRotationRequest(interval_seconds=7200, reencrypt=False)
        await node.call(node.keys.ConfigureRotation, change)
        change = pb.ConfigureRotationRequest(keep_terms=3)
        await node.call(node.keys.ConfigureRotation, change)
        policy = (await node.call(node.keys.KeyStatus, pb.KeyStatusRequest())).state.policy
        assert (policy.interval_seconds, policy.reencrypt, policy.keep_terms, policy.rate) == (7200, False, 3, 500)
        with pytest.raises(CallFailed) as refused:
            await node.call(node.keys.ConfigureRotation, pb.ConfigureRotationRequest(interval_seconds=1))
        assert refused.value.field == "interval"


async def test_submitted_shares_do_not_survive_leader_change() -> None:
    async with serving_node() as node:
        shares = await rekeyed(node)
        began = await node.call(node.keys.RekeyInit, pb.RekeyInitRequest(secret_shares=1))
        request = pb.RekeyUpdateRequest(nonce=began.state.nonce, share=shares[0])
        assert (await node.call(node.keys.RekeyUpdate, request)).state.progress == 1
        node.consensus.set_role(Role.FOLLOWER, leader_id="node-2")
        node.consensus.set_role(Role.LEADER)
        state = (await node.call(node.keys.RekeyStatus, pb.RekeyStatusRequest())).state
        assert (state.progress, state.nonce) == (0, began.state.nonce)


@pytest.mark.parametrize(
    ("nonce", "share", "field"),
    [("", "hfs1.x", "nonce"), ("a b", "hfs1.x", "nonce"), ("00", "", "share")],
)
async def test_malformed_share_or_nonce_is_rejected(nonce: str, share: str, field: str) -> None:
    async with serving_node() as node:
        with pytest.raises(CallFailed) as refused:
            await node.call(node.keys.RekeyUpdate, pb.RekeyUpdateRequest(nonce=nonce, share=share))
        assert refused.value.field == field


async def test_only_unauthenticated_clients_are_rate_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(actions, "UNAUTHENTICATED_PER_MINUTE", 3)
    async with serving_node() as node:
        for _ in range(3):
            await node.call(node.keys.RekeyStatus, pb.RekeyStatusRequest())
        with pytest.raises(CallFailed) as refused:
            await node.call(node.keys.GenerateRootCancel, pb.GenerateRootCancelRequest())
        assert refused.value.reason == "RESOURCE_EXHAUSTED"
        assert refused.value.retry_ms > 0
        await node.call(node.keys.KeyStatus, pb.KeyStatusRequest())


@pytest.mark.parametrize("verify", [False, True])
async def test_active_new_shares_are_returned_despite_audit_failure(verify: bool) -> None:
    class Full:
        """An audit device that fails after the request entry."""

        name = "full"

        async def record(self, entry: bytes) -> None:
            if entry_of(entry).type == "response":
                raise OSError("disk full")

    async with serving_node() as node:
        shares = await rekeyed(node)
        init = pb.RekeyInitRequest(secret_shares=1, skip_verification=not verify)
        nonce = (await node.call(node.keys.RekeyInit, init)).state.nonce
        await node.call(node.keys.RekeyUpdate, pb.RekeyUpdateRequest(nonce=nonce, share=shares[0]))
        node.core._intake.audit = AuditBroker([Full()])
        last = pb.RekeyUpdateRequest(nonce=nonce, share=shares[1])
        if verify:
            with pytest.raises(CallFailed) as refused:
                await node.call(node.keys.RekeyUpdate, last)
            assert refused.value.reason == "OUTCOME_UNKNOWN"
        else:
            assert len((await node.call(node.keys.RekeyUpdate, last)).new_shares.shares) == 1


async def test_missing_provider_cannot_recover_keys() -> None:
    async with serving_node() as node:
        began = await node.call(node.keys.RekeyInit, pb.RekeyInitRequest(secret_shares=1))
        with pytest.raises(CallFailed) as refused:
            await node.call(node.keys.RekeyRecover, pb.RekeyRecoverRequest(nonce=began.state.nonce, provider="nowhere"))
        assert refused.value.reason == "NOT_FOUND"


async def test_a_root_key_rotation_names_the_nodes_that_stay_sealed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_sender, "RETRY_S", 0)
    async with serving_node() as leader:
        leader.consensus.members["node-3"] = Member(node_id="node-3", cluster_address="n3:1", api_address="n3:2")
        leader.port.down.add("node-3")
        began = await leader.call(leader.keys.RekeyInit, pb.RekeyInitRequest(secret_shares=1, rotate_root_key=True))
        request = pb.RekeyUpdateRequest(nonce=began.state.nonce, share=leader.shares[0])
        made = (await leader.call(leader.keys.RekeyUpdate, request)).new_shares
        last = pb.RekeyVerifyRequest(nonce=made.verification_nonce, share=made.shares[0])
        done = await leader.call(leader.keys.RekeyVerify, last)
        assert (done.complete, list(done.state.sealed_nodes)) == (True, ["node-3"])
