"""Padded base64 is decoded as in earlier releases, whatever the version of Python."""

import itertools
import re

import pytest

from holdfast.common.padded_base64 import decode_padded
from holdfast.common.unpadded_base64 import decode_unpadded

VALID = re.compile(r"(QQQQ)*(QQ==|QQQ=)?|(QQQQ)+=+")


@pytest.mark.parametrize("convert", [str, str.encode])
def test_exactly_the_valid_arrangements_of_padding_are_accepted(convert) -> None:
    for text in ("".join(each) for length in range(10) for each in itertools.product("Q=", repeat=length)):
        if VALID.fullmatch(text):
            assert decode_padded(convert(text)) == (b"A\x04\x10" * 2)[: text.count("Q") * 6 // 8], text
        else:
            with pytest.raises(ValueError, match=r"(?i)padding|base64"):
                decode_padded(convert(text))


@pytest.mark.parametrize("text", ["YW j=", "YW-j==", "YWJj\n="])
def test_excess_padding_does_not_admit_other_characters(text: str) -> None:
    with pytest.raises(ValueError, match=r"(?i)padding|base64"):
        decode_padded(text)


def test_unpadded_text_may_have_excess_padding_too() -> None:
    assert decode_unpadded("YW-j==") == decode_unpadded("YW-j") == b"ao\xa3"
