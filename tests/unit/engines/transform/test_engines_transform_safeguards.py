"""Changes that would break decoding, transformations that are already unsafe, and deletion by value."""

from string import digits
from typing import Any

import pytest
from support.core_node import CoreNode
from support.node.attention import attention_items, edit_mount
from support.node.engines import mounted_node

from holdfast.core.plugin.records import save
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transform.records import Template
from holdfast.engines.transform.reversibility import decodes_alike
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

PATTERN = r"(\d{4})-(\d{4})"
VALUE = "2718-2818"
FPE = {"type": "fpe", "template": "t", "tweak_source": "internal"}


async def transform_node(settings: dict[str, Any] = FPE) -> CoreNode:
    writes = {
        "alphabet/a": {"alphabet": digits},
        "template/t": {"pattern": PATTERN, "alphabet": "a"},
        "transformation/x": {**settings, "allowed_roles": "r"},
        "role/r": {"transformations": "x"},
    }
    return await mounted_node(TransformEngine(), writes)


async def encode(node: CoreNode) -> dict[str, str]:
    return {"value": (await node.ask("update", "transform/encode/r", {"value": VALUE}))["encoded_value"]}


async def reported(node: CoreNode) -> list[tuple[str, str]]:
    return [(item["path"], item["reason"]) for item in await attention_items(node)]


@pytest.mark.parametrize(
    ("pattern", "is_alike"),
    [
        (r"^(?:No\. )?(?P<a>[0-9]{2,})[]()-]?(\p{Nd}+)$", True),
        (r"(\w{4})\x2d([[:digit:]]{4})|(\d{9})", True),
        (r"(\d{4})-(\d{3})\d", False),
        (r"(\d{4})-(\d{3})\x31?(\d?)", False),
        (r"(\d{4})-(\d{3})\061?(\d?)", False),
        (r"(\d{4})-(\d{3})\Q1\E?(\d?)", False),
        (r"([1-9]\d{3})-(\d{4})", False),
        (r"(?:(\d{2})-?)+(\d{4})", False),
    ],
)
def test_pattern_is_alike_only_if_it_encrypts_the_same_characters(pattern: str, is_alike: bool) -> None:
    assert decodes_alike(PATTERN, pattern, digits) is is_alike


@pytest.mark.parametrize("path", ["alphabet/a", "template/t"])
async def test_only_fpe_prevents_a_deletion(path: str) -> None:
    with pytest.raises(FailedPrecondition, match="transformation x needs"):
        await (await transform_node()).ask("delete", f"transform/{path}")
    await (await transform_node({"type": "masking", "template": "t"})).ask("delete", f"transform/{path}")


async def test_deletion_conflicts_with_a_new_transformation() -> None:
    node = await transform_node({"type": "tokenization"})
    node.before_write(lambda: node.ask("update", "transform/transformation/new", FPE))
    with pytest.raises(FailedPrecondition, match="transformation new needs"):
        await node.ask("delete", "transform/template/t")


async def test_force_undoes_a_change_of_alphabet() -> None:
    node = await transform_node()
    encoded = await encode(node)
    for alphabet in ("builtin/alphanumeric", "a"):
        with pytest.raises(FailedPrecondition, match="with this alphabet"):
            await node.ask("update", "transform/template/t", {"alphabet": alphabet})
        await node.ask("update", "transform/template/t", {"alphabet": alphabet, "force": True})
    assert await node.ask("update", "transform/decode/r", encoded) == {"decoded_value": VALUE}


@pytest.mark.parametrize(("pattern", "encode_format"), [(PATTERN, "$2-$1"), (r"(\d{4})-(\d{3})\d", "$1-${2}0")])
async def test_stored_unsafe_format_is_listed_and_only_decodes(pattern: str, encode_format: str) -> None:
    node = await transform_node()
    await node.ask("update", "transform/template/t", {"pattern": pattern, "force": True})
    encoded = await encode(node)
    with pytest.raises(InvalidArgument, match="would not decode"):
        await node.ask("update", "transform/template/t", {"encode_format": encode_format})
    async with edit_mount(node, "transform/") as view:
        save(view, "template/t", Template(pattern=pattern, alphabet="a", encode_format=encode_format))
    assert await reported(node) == [("transform/transformation/x", "irreversible")]
    response = await node.respond("update", "transform/decode/r", encoded)
    assert response.data == {"decoded_value": VALUE}
    assert "may differ" in response.warnings[0]
    with pytest.raises(InvalidArgument, match="another value"):
        await encode(node)
    await node.ask("update", "transform/template/t", {"encode_format": ""})
    assert await reported(node) == []


@pytest.mark.parametrize("path", ["alphabet/a", "template/t"])
async def test_missing_part_is_listed_until_it_is_written_again(path: str) -> None:
    node = await transform_node()
    encoded = await encode(node)
    original = await node.ask("read", f"transform/{path}")
    async with edit_mount(node, "transform/") as view:
        view.delete(path)
    assert await reported(node) == [("transform/transformation/x", "irreversible")]
    await node.ask("update", f"transform/{path}", original)
    assert await reported(node) == []
    assert await node.ask("update", "transform/decode/r", encoded) == {"decoded_value": VALUE}


@pytest.mark.parametrize("convergent", [False, True])
@pytest.mark.parametrize("max_ttl", [0, 3600])
async def test_deletion_by_value_removes_a_token_or_warns(convergent: bool, max_ttl: int) -> None:
    node = await transform_node({"type": "tokenization", "convergent": convergent, "max_ttl": max_ttl})
    token = await encode(node)
    for selection, is_kept in (({}, max_ttl > 0), ({"expiration": "any"}, False)):
        response = await node.respond("delete", "transform/tokenized/r", {"value": VALUE, **selection})
        assert bool(response.warnings) is is_kept
        assert await node.ask("update", "transform/validate/r", token) == {"valid": is_kept}
