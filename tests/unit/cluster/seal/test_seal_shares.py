"""The text format of a share: encoding, error detection and redaction."""

import base64
import copy
import hashlib
import pickle
import string

import pytest

from holdfast.cluster.seal.shares import Share, Shares, decode, payload_of
from holdfast.proto.errors import ShareRejected

SHARE = Share(set_id=b"\x01\x02\x03\x04", threshold=3, core=bytes(range(32)) + b"\x07")
TEXT = SHARE.encode()


def kind(text: str) -> str:
    with pytest.raises(ShareRejected) as caught:
        decode(text)
    assert len(text.strip()) < 5 or text.strip() not in str(caught.value)
    return caught.value.details["kind"]


def forged(body: bytes) -> str:
    checksum = hashlib.sha256(b"holdfast/seal/share/1" + body).digest()[:4]
    return "hfs1." + base64.urlsafe_b64encode(body + checksum).decode()


def test_share_text_matches_golden_vector() -> None:
    assert TEXT == "hfs1.AQIDBAMAAQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHwfbImfr"


def test_a_share_is_one_line_of_61_characters_that_need_no_quoting() -> None:
    assert len(TEXT) == 61
    assert set(TEXT) <= set(string.ascii_letters + string.digits + ".-_")


def test_share_parsing_ignores_surrounding_whitespace() -> None:
    read = decode(f"  {TEXT}\r\n")
    assert (read.set_id, read.threshold, read.core, read.x) == (SHARE.set_id, 3, SHARE.core, 7)


def test_every_replaced_character_is_reported() -> None:
    alphabet = string.ascii_letters + string.digits + "-_+/=.ä \n"
    for at in range(len("hfs1."), len(TEXT)):
        for other in alphabet:
            if other != TEXT[at]:
                assert kind(TEXT[:at] + other + TEXT[at + 1 :]) == "mistyped"


def test_alternate_base64_alphabet_is_reported() -> None:
    text = Share(set_id=b"\xff\xef\xbe\xfb", threshold=3, core=b"\xff" * 33).encode()
    assert {"-", "_"} <= set(text)
    assert kind(text.replace("-", "+")) == "mistyped"
    assert kind(text.replace("_", "/")) == "mistyped"


def test_transposed_characters_are_detected() -> None:
    for at in range(len("hfs1."), len(TEXT) - 1):
        if TEXT[at] != TEXT[at + 1]:
            assert kind(TEXT[:at] + TEXT[at + 1] + TEXT[at] + TEXT[at + 2 :]) == "mistyped"


@pytest.mark.parametrize("share", [SHARE, Share(b"\xfb\xef\xff\xff", 1, b"\xff" * 33)])
def test_a_bare_payload_is_accepted_in_hexadecimal_and_base64(share: Share) -> None:
    payload = payload_of(share.encode())
    assert payload is not None
    for text in (payload.hex(), payload.hex().upper(), base64.b64encode(payload).decode()):
        assert decode(f"{text}\n").encode() == share.encode()
        assert kind(f"0{text[1:]}" if text[0] != "0" else f"1{text[1:]}") == "mistyped"


def test_a_lost_or_added_character_is_reported_with_the_counts() -> None:
    with pytest.raises(ShareRejected, match="60 characters instead of 61"):
        decode(TEXT[:-1])
    assert kind(TEXT + "A") == "mistyped"
    assert kind("hfs1.") == "mistyped"


@pytest.mark.parametrize("text", ["", "   ", "hello", TEXT[6:], "HFS1." + TEXT[5:], "hfs", "s.token", "\0" * 61])
def test_non_share_text_is_reported(text: str) -> None:
    assert kind(text) == "not_a_share"


def test_a_share_of_a_later_format_is_reported() -> None:
    assert kind("hfs2." + TEXT[5:]) == "unknown_version"


def test_invalid_numbers_are_rejected_despite_valid_checksum() -> None:
    assert kind(forged(b"\x01\x02\x03\x04" + b"\x00" + SHARE.core)) == "not_a_share"
    assert kind(forged(b"\x01\x02\x03\x04" + b"\x03" + bytes(33))) == "not_a_share"


def test_error_never_echoes_input() -> None:
    planted = "hfs1.MARKERMARKERMARKER"
    for text in (planted, planted.ljust(61, "M"), "MARKER" * 10, "hfs9.MARKER"):
        with pytest.raises(ShareRejected) as caught:
            decode(text)
        assert "MARKER" not in f"{caught.value!r} {caught.value.message} {caught.value.details}"


def test_no_repr_or_copy_shows_a_share() -> None:
    shares = Shares(set_id=SHARE.set_id, threshold=3, texts=(TEXT,))
    assert repr(SHARE) == "<Share 7 of set 01020304>"
    assert repr(shares) == "<Shares 1, threshold 3, set 01020304>"
    assert f"{[SHARE, shares]}" == f"[{SHARE!r}, {shares!r}]"
    for thing in (SHARE, shares):
        with pytest.raises(TypeError, match="never copied"):
            pickle.dumps(thing)
        with pytest.raises(TypeError, match="never copied"):
            copy.copy(thing)
