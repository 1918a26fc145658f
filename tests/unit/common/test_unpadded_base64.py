"""Base64 without padding, in both alphabets."""

import pytest

from holdfast.common.unpadded_base64 import STANDARD, URL_SAFE, decode_unpadded, encode_unpadded


@pytest.mark.parametrize(
    ("data", "alphabet", "text"),
    [(b"", URL_SAFE, ""), (b"f", URL_SAFE, "Zg"), (b"\xfb\xff", URL_SAFE, "-_8"), (b"\xfb\xff", STANDARD, "+/8")],
)
def test_known_encodings(data: bytes, alphabet: bytes, text: str) -> None:
    assert encode_unpadded(data, alphabet) == text
    assert decode_unpadded(text, alphabet) == data


def test_padding_is_accepted() -> None:
    assert decode_unpadded("Zg==") == b"f"


@pytest.mark.parametrize("text", ["Z g", "Zg\n", "Z--g"])
def test_only_strict_decoding_rejects_other_characters(text: str) -> None:
    assert decode_unpadded(text, STANDARD, strict=False) == b"f"
    with pytest.raises(ValueError, match="base64"):
        decode_unpadded(text, STANDARD)
