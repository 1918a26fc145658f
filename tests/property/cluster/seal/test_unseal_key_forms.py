"""Unseal keys are found in everything that Holdfast writes them to."""

import json

from hypothesis import given
from hypothesis import strategies as st

from holdfast.cluster.seal.shares import Share, decode, find_all
from holdfast.server.sys.key_answers import encode_shares

TOKEN = "hfs.S5dYWyIBQjPGSOHhWeCc4pmvc6cGDZakFNmKZdnj_-8"
DOCUMENTS = [
    "\r\n".join,
    lambda keys: json.dumps({"keys": keys, "root_token": TOKEN}),
    lambda keys: json.dumps({"recovery_keys_base64": keys}).replace("/", "\\/"),
    lambda keys: "".join(f"Unseal Key {n}: {key}\n" for n, key in enumerate(keys, 1)) + f"Root Token: {TOKEN}",
]


@given(
    secrets=st.lists(st.binary(min_size=32, max_size=32), min_size=1, max_size=4),
    vault_api=st.booleans(),
    field=st.sampled_from(["keys", "keys_base64"]),
    document=st.sampled_from(DOCUMENTS),
)
def test_every_form_gives_the_same_keys(secrets, vault_api, field, document) -> None:
    keys = [Share(b"set1", 2, secret + bytes([x])).encode() for x, secret in enumerate(secrets, 1)]
    written = encode_shares(keys, vault_api=vault_api)[field]
    assert find_all(document(written)) == keys
    assert decode(f"Unseal Key 1: {written[0]}\n").encode() == keys[0]
