"""Rekey and root token generation: verification, unknown outcomes and encrypted shares."""

import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pyrage
import pysequoia
import pytest
from support.node.local_consensus import Fault, LocalConsensus
from support.node.seal_managers import open_node, stream, unsealed

from holdfast.cluster.raft.consensus import Applied, Outcome, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import generate_root, rekey
from holdfast.cluster.seal.generate_root import GenerateRoot, make_otp
from holdfast.cluster.seal.recipients import Recipients, validate_recipients
from holdfast.cluster.seal.records import SEAL_KEY, decode_config
from holdfast.cluster.seal.rekey import NewShares, Rekey
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.shares import Shares, decode
from holdfast.common import insecure
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotLeader,
    OutcomeUnknown,
    PermissionDenied,
    Sealed,
    ShareRejected,
    Unavailable,
    Unimplemented,
)
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction

TOKEN = "hfs." + "T" * 43


@asynccontextmanager
async def rekeying(*, wait_s: float = 60.0) -> AsyncIterator[tuple[LocalConsensus, SealManager, Shares, Rekey]]:
    async with open_node() as (consensus, manager, shares):
        runtime = Runtime(random_bytes=stream("rekey"))
        yield consensus, manager, shares, Rekey(consensus, manager, runtime=runtime, wait_s=wait_s)


async def give_all(ceremony: Rekey, shares: Shares) -> NewShares:
    status = await ceremony.status()
    for number, text in enumerate(shares.texts[: shares.threshold - 1], 1):
        step = await ceremony.submit_share(status.nonce, text)
        assert isinstance(step, rekey.RekeyStatus)
        assert step.progress == number
    made = await ceremony.submit_share(status.nonce, shares.texts[shares.threshold - 1])
    assert isinstance(made, NewShares)
    return made


async def test_rekey_without_verification_activates_shares_immediately() -> None:
    async with rekeying() as (_, manager, shares, ceremony):
        await ceremony.init(shares=3, threshold=2, verify=False, recipients=None)
        made = await give_all(ceremony, shares)
        assert (made.in_force, len(made.texts), made.threshold) == ("yes", 3, 2)
        assert (await ceremony.status()).nonce == ""
        manager.seal("test")
        with pytest.raises(ShareRejected, match="from before a rekey") as refused:
            await manager.unseal(shares.texts[0])
        assert refused.value.details == {"kind": "other_set"}
        for text in made.texts[1:]:
            await manager.unseal(text)
        assert not manager.sealed


async def test_until_the_new_shares_are_verified_the_old_ones_unseal() -> None:
    async with rekeying() as (consensus, manager, shares, ceremony):
        await ceremony.init(shares=3, threshold=2, verify=True, recipients=None)
        made = await give_all(ceremony, shares)
        assert made.in_force == "pending"
        manager.seal("test")
        await unsealed(manager, shares)
        with pytest.raises(FailedPrecondition, match="await verification"):
            await ceremony.submit_share((await ceremony.status()).nonce, shares.texts[0])
        with pytest.raises(InvalidArgument, match="nonce"):
            await ceremony.verify((await ceremony.status()).nonce, made.texts[0])
        with pytest.raises(ShareRejected):
            await ceremony.verify(made.verification_nonce, shares.texts[0])
        await ceremony.verify(made.verification_nonce, made.texts[2])
        done = await ceremony.verify(made.verification_nonce, made.texts[0])
        assert (done.complete, done.set_id) == (True, made.set_id)
        assert decode_config(consensus.records[SEAL_KEY].value).set_id.hex() == made.set_id


@pytest.mark.parametrize("verify", [True, False])
@pytest.mark.parametrize("fault", [Fault.LOST_REPLY, Fault.LOST_PROPOSAL])
async def test_unknown_outcome_is_resolved_before_shares_are_returned(fault: Fault, verify: bool) -> None:
    async with rekeying() as (consensus, _, shares, ceremony):
        await ceremony.init(shares=1, threshold=1, verify=verify, recipients=None)
        consensus.fail_next(fault, fault, fault)
        made = await give_all(ceremony, shares)
        assert made.in_force == ("pending" if verify else "yes")
        in_force = decode_config(consensus.records[SEAL_KEY].value).set_id
        assert in_force.hex() == (shares.set_id.hex() if verify else made.set_id)


async def test_shares_with_unknown_outcome_are_returned_with_warning() -> None:
    async with rekeying(wait_s=0.6) as (consensus, manager, shares, ceremony):
        await ceremony.init(shares=1, threshold=1, verify=False, recipients=None)
        consensus.fail_next(*[Fault.LATE] * 100)
        made = await give_all(ceremony, shares)
        assert made.in_force == "unknown"
        assert isinstance(consensus.deliver_late()[0], Applied)
        await manager.refresh()
        manager.seal("test")
        assert not (await manager.unseal(made.texts[0])).sealed


async def test_a_sealed_node_stops_waiting_for_the_outcome_of_a_rekey(monkeypatch: pytest.MonkeyPatch) -> None:
    async with rekeying() as (consensus, manager, shares, ceremony):
        await ceremony.init(shares=1, threshold=1, verify=False, recipients=None)
        consensus.fail_next(Fault.LATE)  # a second attempt would succeed
        propose = consensus.propose

        async def seal_and_propose(batch: Batch, *, timeout_s: float) -> Outcome:
            manager.seal("test")
            return await propose(batch, timeout_s=timeout_s)

        monkeypatch.setattr(consensus, "propose", seal_and_propose)
        assert (await give_all(ceremony, shares)).in_force == "unknown"


async def test_shares_are_not_generated_too_close_to_deadline() -> None:
    async with rekeying() as (consensus, _, shares, ceremony):
        began = await ceremony.init(shares=1, threshold=1, verify=False, recipients=None)
        before = consensus.records[SEAL_KEY]
        for text in shares.texts[:2]:
            await ceremony.submit_share(began.nonce, text, deadline=0.0)
        with pytest.raises(Unavailable, match="no shares were generated"):
            await ceremony.submit_share(began.nonce, shares.texts[2], deadline=0.0)
        assert consensus.records[SEAL_KEY] == before


async def test_rekey_is_exclusive_and_cancel_clears_its_state() -> None:
    async with rekeying() as (consensus, _, shares, ceremony):
        before = set(consensus.records)
        began = await ceremony.init(shares=3, threshold=2, verify=True, recipients=None)
        with pytest.raises(FailedPrecondition, match=began.nonce):
            await ceremony.init(shares=3, threshold=2, verify=True, recipients=None)
        await ceremony.submit_share(began.nonce, shares.texts[0])
        with pytest.raises(InvalidArgument, match="nonce"):
            await ceremony.cancel("00")
        await ceremony.cancel(began.nonce)
        assert set(consensus.records) == before
        for call in (ceremony.cancel(), ceremony.submit_share(began.nonce, shares.texts[0])):
            with pytest.raises(FailedPrecondition, match="no rekey is in progress"):
                await call
        again = await ceremony.init(shares=3, threshold=2, verify=True, recipients=None)
        assert (again.progress, again.nonce != began.nonce) == (0, True)


async def test_restored_pending_rekey_does_not_replace_later_shares() -> None:
    async with rekeying() as (consensus, manager, shares, ceremony):
        await ceremony.init(shares=1, threshold=1, verify=True, recipients=None)
        void = await give_all(ceremony, shares)
        key = manager.barrier.physical(rekey.PATH)
        kept = consensus.records[key]
        await ceremony.cancel()
        await ceremony.init(shares=1, threshold=1, verify=False, recipients=None)
        later = await give_all(ceremony, shares)
        consensus.records[key] = kept
        with pytest.raises(FailedPrecondition, match="no longer current"):
            await ceremony.verify(void.verification_nonce, void.texts[0])
        await ceremony.cancel()
        assert (await ceremony.status()).set_id == later.set_id


async def test_sealed_node_or_follower_rejects_rekey_share() -> None:
    async with rekeying() as (consensus, manager, shares, ceremony):
        began = await ceremony.init(shares=3, threshold=2, verify=True, recipients=None)
        consensus.set_role(Role.FOLLOWER, leader_id="node-2")
        with pytest.raises(NotLeader):
            await ceremony.submit_share(began.nonce, shares.texts[0])
        consensus.set_role(Role.LEADER)
        manager.seal("test")
        with pytest.raises(Sealed):
            await ceremony.submit_share(began.nonce, shares.texts[0])


async def test_recovered_root_key_generates_shares_and_wrong_key_does_not() -> None:
    async with rekeying() as (_, manager, _, ceremony):
        began = await ceremony.init(shares=1, threshold=1, verify=False, recipients=None)
        with pytest.raises(FailedPrecondition, match="not this cluster's root key"):
            await ceremony.recover(began.nonce, bytes(32))
        made = await ceremony.recover(began.nonce, manager.with_root_key(bytes))
        manager.seal("test")
        assert not (await manager.unseal(made.texts[0])).sealed


async def test_pgp_encrypted_shares_decrypt_only_for_their_holders() -> None:
    holders = [pysequoia.Tsk.generate(user_id=f"holder {n} <holder{n}@example.org>") for n in range(2)]
    async with rekeying() as (_, _, shares, ceremony):
        armored, other = (str(holder.extract_certificate()) for holder in holders)
        keys = [armored, base64.encodebytes(bytes(holders[1].extract_certificate())).decode()]  # over several lines
        assert other.startswith("-----BEGIN PGP")
        recipients = validate_recipients("pgp", keys, 2)
        began = await ceremony.init(shares=2, threshold=2, verify=True, recipients=recipients)
        assert began.fingerprints == recipients.fingerprints()
        made = await give_all(ceremony, shares)
        plain = [
            pysequoia.decrypt(decryptor=holder.decryptor(), bytes=text.encode()).bytes.decode()
            for holder, text in zip(holders, made.texts, strict=True)
        ]
        for text in plain:
            done = await ceremony.verify(made.verification_nonce, text)
        assert done.complete


async def test_age_encrypted_shares_decrypt_for_their_holders() -> None:
    async with rekeying() as (_, _, shares, ceremony):
        identities = [pyrage.x25519.Identity.generate() for _ in range(3)]
        recipients = validate_recipients("age", [str(identity.to_public()) for identity in identities], 3)
        await ceremony.init(shares=3, threshold=2, verify=False, recipients=recipients)
        made = await give_all(ceremony, shares)
        assert made.fingerprints == recipients.keys
        for identity, text in zip(identities, made.texts, strict=True):
            assert decode(pyrage.decrypt(text.encode(), [identity]).decode()).set_id.hex() == made.set_id


OVER_SHA_1 = """
mDMEayVythYJKwYBBAHaRw8BAQdALv33XjlrNPArXmidFkrv5Wcr5SZ1SmC0v8QHw9/oxxy0GVNtYWxsIDxzbWFsbEBleGFtcGxlLm9yZz6IkA
QTFgIAOBYhBCNviWKwmIfYYMnLa6XiE5HnJnprBQJrJXK2AhsDBQsJCAcCBhUKCQgLAgQWAgMBAh4BAheAAAoJEKXiE5HnJnprJOcA/Ryt2a+C
4JWjxUk06E3IiaFElQZoEc/iUbVTCr4a6oiLAP9/Nl0vr4yKdw0MAIFNoGGNLtU5xptyAGoGSMpcp429Arg4BGslcrYSCisGAQQBl1UBBQEBB0
A4Nf5BLa6/BTuoyczbt2nQyVdl+QS4388hwAX+JDK5QwMBCAeIeAQYFgIAIBYhBCNviWKwmIfYYMnLa6XiE5HnJnprBQJrJXK2AhsMAAoJEKXi
E5HnJnpr5X4A/0+N3A2nIEDBaNBh8lvrlZ8gyG1edB5tPgovQ3dpX9GaAP98seSK3r8yo6kZSct1FfKOnFM5MK0w8kdanj+eQsXWBg==
"""
"""A public key with SHA-1 self-signatures, as created by `gpg --cert-digest-algo SHA1`."""

BRAINPOOL = """
mFMEazMDXhMJKyQDAwIIAQEHAgMEYHnZIj20j83UhojXqMYLcDFMdvdFLOThS2ZyoOABZkpQOY6wwssGL1Afl8S9jO1FlnIKM37WqJvf0MPI95dn
ULQBaIiQBBMTCAA4FiEEt5B+J6AA+NszZcybXlX5Kn9azKQFAmszA14CGwEFCwkIBwIGFQoJCAsCBBYCAwECHgECF4AACgkQXlX5Kn9azKRUuAEA
miPTvRNY70oTU6zjDLCqex1mqqn+kmKDxSNN/ePHggABAIL58sQ1vUz6J8wOIuMpMu4M5BJJSd5QKVl/31ZV4WIFuFcEazMDXhIJKyQDAwIIAQEH
AgMEoHc4UOy9MC0fKuc8gHy0pNbzZmBULmsJLSobmwigUeU4F3/H9p0vpHLZMpE52512dZS1Pf5zgKzOjvCPPkjwxgMBCAeIeAQYEwgAIBYhBLeQ
fiegAPjbM2XMm15V+Sp/WsykBQJrMwNeAhsMAAoJEF5V+Sp/WsykcO4A/A/TvHU7UDzkwtP81msd881WkusgbvxY1hD7r+mHKaHJAQCOC5feIVLV
VjNC/8eNuwwQzrZavLb3QlOeU13IE6MqOg==
"""
ELGAMAL = """
mDMEazMDhRYJKwYBBAHaRw8BAQdASAR61EHsACpwLqj9L3LLsO1qBrz83xQy4Icj+UTzcTe0AWiIkAQTFggAOBYhBP30aaZ/5RY2OMInF6tyJ+mO
D6fvBQJrMwOFAhsBBQsJCAcCBhUKCQgLAgQWAgMBAh4BAheAAAoJEKtyJ+mOD6fvaCgBAOMftSqcw86Rydi7N34Yq7l+/r06SxoNmlP7qlJXcqzk
AP4iO1ufXuEh66TOHqS56jIN0DHC6u7QIk4N8hgS72JcCbkCDQRrMwOFEAgA+Y2qUC0RdiyWm3xXCdE0Y3AbFugLdQRMyk0LDWCF88CKeM8HWuxs
udAasLz6VBomCI1x3AwImL/tnB+9snb/CE3j5SXp/4M6EMBQ/Lz4/HckyoMFZhIBwvGQSNEnROB7ZwldTh4ol6HAWVk93uRCVjuHgFGRTpfItjeu
8xhhC7D6lFBzL/bDK0EK6IqK7o/BT7pfebdQ6F6sz1JHcAf+6Fm4UWdN4v8HP42byGPRfGZWiYG1WLjo/i5SYbHTHBdpvusOPxXHIku+U7iA4O2A
ZU249gDn8OM2XXkhi2WzE0kZxvj3VMXtwgpGV70nb0XMf3B6TSoBKDwpupWP9jFmCwADBggAnV9fplnpZprBix5XTHva+14bX4olyfmav04hPoXV
Kc8NZwaURFmIeGIuEORejRLVdLZHDnkUm7ict3PPJQsyPCPD661C1DdMgDTN0joHqzj+T+bUjyUZtsP9mB6U5rSdBF3M7yaTArvDbDQgrntmv/en
YDoloBRvn1kJcofAjPdsf7ETcteJB6CEXDpX6kKMM+AwdLX7JfsklVQgmhKgyiGxcM8nh0wZcT5RB1gRIIykfrG1NeVp7u76SFT8n4DOY+CS61xg
O8GBDWsadbyAhaps+bQxVBP68X7OAFtY1rzMKGpnR8Eus0QAjAAv5kWKbqaJxkq4VpwrnyqOZwASQ4h4BBgWCAAgFiEE/fRppn/lFjY4wicXq3In
6Y4Pp+8FAmszA4UCGwwACgkQq3In6Y4Pp+/ZhgD/Q+feECcp9tqed1ZhsxL5eelyrtCavj8xTiQhbPLrebcA/05yoxQW3C7DWZz2nA4SDnNHa3G9
g1DcIJzUe4TBzZQK
"""


@pytest.mark.parametrize(
    ("kind", "keys", "problem"),
    [
        ("pgp", [OVER_SHA_1], "such as SHA-1 signatures: renew them"),
        ("pgp", [BRAINPOOL], "uses a Brainpool curve"),
        ("pgp", [ELGAMAL], "uses ElGamal"),
        ("pgp", ["x"], "cannot be read"),
        ("pgp", ["-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nzz"], "cannot be read"),
        ("age", ["age1nonsense"], "cannot be used"),
        ("age", ["ssh-ed25519 nonsense"], "cannot be used"),
        ("age", [], "1 keys are needed"),
        ("pgp", [""], "characters"),
    ],
)
def test_invalid_recipient_keys_are_rejected_before_rekey(kind: str, keys: list[str], problem: str) -> None:
    with pytest.raises(InvalidArgument, match=problem) as refused:
        validate_recipients(kind, keys, 1)
    assert refused.value.field == ("pgp_keys" if kind == "pgp" else "age_recipients")
    assert "backtrace" not in refused.value.message


def test_revoked_openpgp_key_is_rejected() -> None:
    key = pysequoia.Tsk.generate(user_ids=["Holder <holder@example.test>"])
    public = key.extract_certificate()
    validate_recipients("pgp", [str(public)], 1)
    revoked = pysequoia.Cert.from_bytes(bytes(public) + bytes(public.revoke(key.certifier())))
    with pytest.raises(InvalidArgument, match="is revoked"):
        validate_recipients("pgp", [str(revoked)], 1)


def test_missing_library_error_names_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(__import__("sys").modules, "pyrage", None)
    with pytest.raises(Unimplemented, match=r"holdfast-secrets\[age\]"):
        validate_recipients("age", ["age1x"], 1)


# --- a root token


def root_of(consensus: LocalConsensus, manager: SealManager, *, wait_s: float = 60.0) -> GenerateRoot:
    async def make_token(transaction: Transaction) -> str:
        transaction.put("local/token/test", b"entry")
        return TOKEN

    return GenerateRoot(
        consensus,
        manager,
        make_token=make_token,
        token_chars=len(TOKEN),
        runtime=Runtime(random_bytes=stream("root")),
        wait_s=wait_s,
    )


def token_in(encoded: str, otp: str) -> str:
    mixed = base64.b64decode(encoded + "=" * (-len(encoded) % 4))
    return bytes(a ^ b for a, b in zip(mixed, otp.encode(), strict=True)).decode()


@pytest.mark.parametrize("own", [True, False])
async def test_generate_root_returns_token_encoded_with_otp(own: bool) -> None:
    async with rekeying() as (consensus, manager, shares, _):
        ceremony = root_of(consensus, manager)
        otp = make_otp(stream("otp"), len(TOKEN)) if own else ""
        began = await ceremony.init(otp=otp, recipients=None)
        assert bool(began.otp) is not own
        otp = otp or began.otp
        for text in shares.texts[:2]:
            step = await ceremony.submit_share(began.nonce, text)
            assert (step.complete, step.encoded, step.otp) == (False, "", "")
            assert await Transaction(consensus, manager.barrier).get("local/token/test") is None
        done = await ceremony.submit_share(began.nonce, shares.texts[4])
        assert token_in(done.encoded, otp) == TOKEN
        assert await Transaction(consensus, manager.barrier).get("local/token/test") == b"entry"
        assert (await ceremony.status()).nonce == ""
        with pytest.raises(FailedPrecondition, match="no root token generation"):
            await ceremony.submit_share(began.nonce, shares.texts[4])


async def test_generate_root_continues_after_leader_change_with_resubmitted_shares() -> None:
    async with rekeying() as (consensus, manager, shares, _):
        first = root_of(consensus, manager)
        began = await first.init(otp="", recipients=None)
        await first.submit_share(began.nonce, shares.texts[0])
        second = root_of(consensus, manager)
        assert await second.status() == generate_root.RootStatus(required=3, nonce=began.nonce, progress=0)
        for text in shares.texts[1:4]:
            done = await second.submit_share(began.nonce, text)
        assert token_in(done.encoded, began.otp) == TOKEN


async def test_generate_root_rejects_forged_shares() -> None:
    async with rekeying() as (consensus, manager, shares, _):
        ceremony = root_of(consensus, manager)
        began = await ceremony.init(otp="", recipients=None)
        forged = decode(shares.texts[0])
        core = bytes((forged.core[0] ^ 1,)) + forged.core[1:]
        text = type(forged)(set_id=forged.set_id, threshold=forged.threshold, core=core).encode()
        await ceremony.submit_share(began.nonce, text)
        await ceremony.submit_share(began.nonce, shares.texts[1])
        with pytest.raises(ShareRejected) as refused:
            await ceremony.submit_share(began.nonce, shares.texts[2])
        assert refused.value.details == {"kind": "wrong_set"}
        assert await Transaction(consensus, manager.barrier).get("local/token/test") is None
        assert (await ceremony.status()).progress == 0


async def test_a_token_whose_outcome_is_unknown_is_not_shown() -> None:
    async with rekeying() as (consensus, manager, shares, _):
        ceremony = root_of(consensus, manager, wait_s=0.6)
        began = await ceremony.init(otp="", recipients=None)
        for text in shares.texts[:2]:
            await ceremony.submit_share(began.nonce, text)
        consensus.fail_next(*[Fault.LATE] * 100)
        with pytest.raises(OutcomeUnknown):
            await ceremony.submit_share(began.nonce, shares.texts[2])


@pytest.mark.parametrize("otp", ["short", "é" * 47, "\n" * 47])
async def test_malformed_otp_is_rejected(otp: str) -> None:
    async with rekeying() as (consensus, manager, _, _):
        with pytest.raises(InvalidArgument, match="OTP"):
            await root_of(consensus, manager).init(otp=otp, recipients=None)


def test_otp_characters_are_uniformly_distributed() -> None:
    drawn = make_otp(stream("alphabet"), 62 * 200)
    counts = {character: drawn.count(character) for character in generate_root.OTP_ALPHABET}
    assert min(counts.values()) > 120
    assert max(counts.values()) < 280


def test_ceremony_objects_print_no_secret() -> None:
    shown = [
        NewShares(texts=("hfs1.secret",), set_id="00", threshold=1, in_force="yes"),
        generate_root.RootStatus(required=1, otp="secret", encoded="secret"),
        generate_root.RootRecord(nonce="", otp="secret"),
        rekey.RekeyRecord(nonce="", shares=1, threshold=1, verify=True, recipients=Recipients("age", ("k",))),
    ]
    assert not [thing for thing in shown if "secret" in repr(thing)]


async def test_cancelling_a_new_root_generation_needs_its_nonce() -> None:
    async with rekeying() as (consensus, manager, _, _):
        ceremony = root_of(consensus, manager)
        nonce = (await ceremony.init(otp="", recipients=None)).nonce
        for wrong in ("", "another"):
            with pytest.raises(PermissionDenied, match="without its nonce"):
                await ceremony.cancel(wrong, anonymous=True)
        assert not (await ceremony.cancel(nonce, anonymous=True)).nonce


async def test_cancelling_a_new_root_generation_needs_a_token_if_insecure_settings_are_forbidden(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    async with rekeying() as (consensus, manager, _, _):
        ceremony = root_of(consensus, manager)
        nonce = (await ceremony.init(otp="", recipients=None)).nonce
        with pytest.raises(PermissionDenied, match="without a token"):
            await ceremony.cancel(nonce, anonymous=True)
        assert (await ceremony.status()).nonce == nonce
        assert not (await ceremony.cancel()).nonce
        monkeypatch.setattr(generate_root, "PROTECTED_S", 0)
        await ceremony.init(otp="", recipients=None)
        assert not (await ceremony.cancel(anonymous=True)).nonce


async def test_backup_holds_the_shares_only_while_they_are_valid() -> None:
    async with rekeying() as (_, _, shares, ceremony):
        identity = pyrage.x25519.Identity.generate()
        recipients = validate_recipients("age", [str(identity.to_public())], 1)
        await ceremony.init(shares=1, threshold=1, verify=True, recipients=recipients, backup=True)
        made = await give_all(ceremony, shares)
        assert await ceremony.backup() is None
        share = pyrage.decrypt(made.texts[0].encode(), [identity]).decode()
        await ceremony.verify(made.verification_nonce, share)
        backup = await ceremony.backup()
        assert backup is not None
        assert backup.texts == made.texts
        status = await ceremony.init(shares=1, threshold=1, verify=False, recipients=None)
        await ceremony.submit_share(status.nonce, share)
        assert await ceremony.backup() is None


async def test_protected_rekey_needs_its_nonce_for_ten_minutes() -> None:
    async with open_node() as (consensus, manager, _):
        now_s = 1_800_000_000.0
        ceremony = Rekey(consensus, manager, runtime=Runtime(wall_clock=lambda: now_s))
        await ceremony.init(shares=1, threshold=1, verify=False, recipients=None, protected=True)
        with pytest.raises(InvalidArgument, match="nonce"):
            await ceremony.cancel(needs_nonce=True)
        now_s += 600
        assert not (await ceremony.cancel(needs_nonce=True)).nonce
