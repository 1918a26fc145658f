"""`sys/policies/password`: Vault's policy syntax and password generation."""

import base64
import secrets
import string
from collections import Counter

import pytest
from support.node.core_node import CoreNode

from holdfast.core.policy.passwords import read
from holdfast.proto.errors import InvalidArgument, NotFound

TEXT = """
length = 20
rule "charset" { charset = "abcdefghijklmnopqrstuvwxyz" min-chars = 3 }
rule "charset" {
  charset   = "0123456789"
  min-chars = 5
}
"""
PATH = "sys/policies/password/team"


def test_password_meets_length_and_charset_rules() -> None:
    policy = read(TEXT)
    made = [policy.make(secrets.token_bytes) for _ in range(200)]
    assert len(set(made)) == len(made)
    for password in made:
        assert len(password) == 20
        assert sum(character in string.digits for character in password) >= 5
        assert sum(character in string.ascii_lowercase for character in password) >= 3


def test_every_character_can_occur_at_every_position() -> None:
    policy = read('length = 4 rule "charset" { charset = "ab" min-chars = 1 } rule "charset" { charset = "c" }')
    seen = Counter(policy.make(secrets.token_bytes) for _ in range(20_000))
    assert len(seen) == 3**4 - 1  # all but "cccc"


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ('rule "charset" { charset = "ab" }', 1),
        ("length = 20", 1),
        ('length = 3\nrule "charset" { charset = "ab" }', 1),
        ('length = 20\nrule "charset" { charset = "" }', 2),
        ('length = 20\nrule "charset" { charset = "a\\n" }', 2),
        ('length = 20\nrule "other" { }', 2),
        ("length = 20\nsize = 1", 2),
        ('length = 4\nrule "charset" { charset = "ab" min-chars = 5 }', 1),
    ],
)
def test_invalid_password_policy_is_rejected_with_line(text, line) -> None:
    with pytest.raises(InvalidArgument, match=f"^line {line}, "):
        read(text)


async def test_named_policies_are_stored_and_generate_passwords() -> None:
    node = await CoreNode().bootstrap()
    for given in (TEXT, base64.b64encode(TEXT.encode()).decode()):
        await node.ask("update", PATH, {"policy": given})
        assert await node.ask("read", PATH) == {"policy": TEXT}
    assert await node.ask("list", "sys/policies/password") == {"keys": ["team"]}
    assert len((await node.ask("read", f"{PATH}/generate"))["password"]) == 20
    assert "team" not in (await node.ask("list", "sys/policies/acl"))["keys"]
    await node.ask("delete", PATH)
    for path in (PATH, f"{PATH}/generate"):
        with pytest.raises(NotFound):
            await node.ask("read", path)
