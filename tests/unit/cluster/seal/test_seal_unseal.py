"""Collecting unseal shares: progress, completion, reset and rejection."""

import pytest
from support.node.seal_managers import stream

from holdfast.cluster.seal import shamir
from holdfast.cluster.seal.shares import Share, rejected
from holdfast.cluster.seal.unseal import UnsealProgress
from holdfast.proto.errors import ShareRejected

KEY = stream("key")(32)
SET = b"\x01\x02\x03\x04"
SHARES = [Share(set_id=SET, threshold=3, core=core) for core in shamir.split(KEY, 5, 3, stream("split"))]


def verify(key: bytes) -> None:
    if key != KEY:
        raise rejected("wrong_set", "not the key")


def progress() -> UnsealProgress:
    return UnsealProgress(set_id=SET, threshold=3, verify=verify, random_bytes=stream("nonce"))


def refused(machine: UnsealProgress, share: Share) -> str:
    with pytest.raises(ShareRejected) as caught:
        machine.submit_share(share)
    return caught.value.details["kind"]


def test_threshold_reconstructs_key_and_ends_unseal() -> None:
    machine = progress()
    assert (machine.submitted, machine.nonce) == (0, "")
    assert machine.submit_share(SHARES[4]) is None
    nonce = machine.nonce
    assert len(nonce) == 32
    assert machine.submit_share(SHARES[0]) is None
    assert (machine.submitted, machine.nonce) == (2, nonce)
    assert machine.submit_share(SHARES[2]) == KEY
    assert (machine.submitted, machine.nonce) == (0, "")


def test_each_unseal_attempt_has_unique_nonce() -> None:
    machine = progress()
    machine.submit_share(SHARES[0])
    first = machine.nonce
    machine.reset()
    machine.submit_share(SHARES[0])
    assert machine.nonce not in ("", first)


def test_repeated_share_is_rejected_and_the_progress_stays() -> None:
    machine = progress()
    machine.submit_share(SHARES[0])
    machine.submit_share(SHARES[1])
    assert refused(machine, SHARES[0]) == "repeated"
    assert machine.submitted == 2
    assert machine.submit_share(SHARES[2]) == KEY


def test_share_of_another_set_is_rejected_at_once_and_the_progress_stays() -> None:
    machine = progress()
    machine.submit_share(SHARES[0])
    assert refused(machine, Share(set_id=b"old!", threshold=3, core=SHARES[1].core)) == "other_set"
    assert refused(machine, Share(set_id=SET, threshold=2, core=SHARES[1].core)) == "other_set"
    assert machine.submitted == 1


def test_rejected_first_share_does_not_start_unseal() -> None:
    machine = progress()
    assert refused(machine, Share(set_id=b"old!", threshold=3, core=SHARES[1].core)) == "other_set"
    assert machine.nonce == ""


def test_wrong_share_set_is_rejected_and_discarded() -> None:
    machine = progress()
    false = Share(set_id=SET, threshold=3, core=bytes(32) + b"\x09")
    machine.submit_share(SHARES[0])
    machine.submit_share(false)
    assert refused(machine, SHARES[1]) == "wrong_set"
    assert (machine.submitted, machine.nonce) == (0, "")
    assert [machine.submit_share(share) for share in SHARES[:3]] == [None, None, KEY]


def test_reset_discards_all_shares() -> None:
    machine = progress()
    machine.submit_share(SHARES[0])
    machine.reset()
    assert (machine.submitted, machine.nonce) == (0, "")
    assert machine.submit_share(SHARES[0]) is None


def test_threshold_of_one_unseals_with_one_share() -> None:
    machine = UnsealProgress(set_id=SET, threshold=1, verify=verify, random_bytes=stream("nonce"))
    (core,) = shamir.split(KEY, 1, 1, stream("split"))
    assert machine.submit_share(Share(set_id=SET, threshold=1, core=core)) == KEY


def test_a_repr_shows_counts_only() -> None:
    machine = progress()
    machine.submit_share(SHARES[0])
    assert repr(machine) == "<UnsealProgress 1 of 3>"
