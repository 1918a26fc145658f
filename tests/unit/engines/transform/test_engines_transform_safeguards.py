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


@pytest.mark.parametrize(
    ("before", "after", "value"),
    [
        (r"(\d{4})-(\d{4})-\d{4}", r"(\d{4})[- ]?(\d{4})[- ]?\d{4}", "2718-2818-2845"),
        (r"\d{2}(\d{6})\d{4}", r"(?:#|no\. )?[0-9][0-9]([0-9]{6,9})\d{4}", "271828182845"),
        (r"([1-9]\d{3})-(\d{4})", r"([1-9]\d{3})[-/](\d{4,6})", VALUE),
        (r"([1-4]{1,2})-([5-9]{1,5})", r"([1-4]{1,3})[- ]([5-9]+)", "2-78896"),
        (r"(\d+)-\d+", r"^(\d+)-\d+$", "271828-18"),
    ],
)
async def test_harmless_change_of_a_partial_pattern_is_accepted(before: str, after: str, value: str) -> None:
    node = await transform_node()
    await node.ask("update", "transform/template/t", {"pattern": before, "force": True})
    encoded = await node.ask("update", "transform/encode/r", {"value": value})
    await node.ask("update", "transform/template/t", {"pattern": after})
    decoded = await node.ask("update", "transform/decode/r", {"value": encoded["encoded_value"]})
    assert decoded == {"decoded_value": value}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (r"(\d+)\d{4}", r"(\d+)\d{3}"),
        (r"(\d+)-\d+", r"(\d+)\d*-\d"),
        (r"\w{2}(\d+)", r"X\w{2}(\d+)"),
        (r"([1-4]{1,2}[5-9]+)", r"([1-4]{1,3}[5-9]+)"),
        (r"(\d{6})(\d)?\d", r"(\d{6})\d(?:\d)?"),
    ],
)
def test_partial_patterns_that_encrypt_differently_are_not_alike(before: str, after: str) -> None:
    assert not decodes_alike(before, after, digits)


async def test_format_that_reorders_groups_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="would not decode"):
        await (await transform_node()).ask("update", "transform/template/t", {"encode_format": "$2-$1"})


async def test_format_replaces_any_separator_but_no_data() -> None:
    node = await transform_node({"type": "masking", "template": "t"})
    await node.ask("update", "transform/template/t", {"pattern": r"(\d{4}).(\d{4})", "encode_format": "$1-$2"})
    await node.ask("delete", "transform/transformation/x")
    await node.ask("update", "transform/transformation/x", {**FPE, "allowed_roles": "r"})
    assert await node.ask("update", "transform/decode/r", await encode(node)) == {"decoded_value": VALUE}
    with pytest.raises(InvalidArgument, match="another value"):
        await node.ask("update", "transform/encode/r", {"value": "271802818"})


async def test_masking_template_can_gain_a_group_that_its_format_lacks() -> None:
    node = await transform_node({"type": "masking", "template": "t"})
    await node.ask("update", "transform/template/t", {"encode_format": "$1-$2"})
    await node.ask("update", "transform/template/t", {"pattern": r"(\d{4})-(\d)\d(\d{2})"})
    assert await encode(node) == {"value": "****-*8**"}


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
