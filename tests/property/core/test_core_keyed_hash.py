"""The HMAC for single-use keys equals the standard library's."""

import hmac

import hypothesis.strategies as st
from hypothesis import example, given

from holdfast.core.plugin.helpers.crypto.keyed_hash import hmac_sha256


@example(key=b"k" * 64, message=b"")
@example(key=b"k" * 65, message=b"m")
@given(key=st.binary(max_size=200), message=st.binary(max_size=200))
def test_the_hmac_equals_that_of_the_standard_library(key: bytes, message: bytes) -> None:
    assert hmac_sha256(key, message) == hmac.digest(key, message, "sha256")
