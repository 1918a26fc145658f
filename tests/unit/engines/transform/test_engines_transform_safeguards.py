"""Changes that would break decoding, transformations that are already unsafe, and deletion by value."""

from contextlib import nullcontext
from string import digits
from typing import Any

import pytest
from support.node.attention import attention_items, edit_mount
from support.node.core_node import CoreNode
from support.node.engines import mounted_node

from holdfast.core.plugin.records import save
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transform.records import Template
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument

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


async def encode(node: CoreNode, value: str = VALUE) -> dict[str, str]:
    return {"value": (await node.ask("update", "transform/encode/r", {"value": value}))["encoded_value"]}


async def reported(node: CoreNode) -> list[tuple[str, str]]:
    return [(item["path"], item["reason"]) for item in await attention_items(node)]


@pytest.mark.parametrize(
    ("before", "after", "value"),
    [
        (r"(\d{4})-(\d{4})-\d{4}", r"(\d{4})[- ]?(\d{4})[- ]?\d{4}", "2718-2818-2845"),
        (r"\d{2}(\d{6})\d{4}", r"(?:#|no\. )?[0-9][0-9]([0-9]{6,9})\d{4}", "271828182845"),
        (r"([1-9]\d{3})-(\d{4})", r"([1-9]\d{3})[-/](\d{4,6})", VALUE),
        (r"([1-8]{1,2})-([2-9]{1,5})", r"([1-8]{1,3})[- ]([2-9]+)", "2-78896"),
        (r"(\d+)-\d+", r"^(\d+)-\d+$", "271828-18"),
        (r"id(\d{8})", r"(?i)id(\d{8})", "id27182818"),
        (r"(\d{6})-\d{2}", r"(\d{6})-\d{2}|#\d(\d{7})", "271828-18"),
        (r"(\d+)-\d+", r"(\d+)-\d+(?: ext\. .*)?", "271828-18"),
    ],
)
async def test_harmless_change_of_a_partial_pattern_is_accepted(before: str, after: str, value: str) -> None:
    node = await transform_node()
    await node.ask("update", "transform/template/t", {"pattern": before, "force": True})
    encoded = await node.ask("update", "transform/encode/r", {"value": value})
    await node.ask("update", "transform/template/t", {"pattern": after})
    decoded = await node.ask("update", "transform/decode/r", {"value": encoded["encoded_value"]})
    assert decoded == {"decoded_value": value}


@pytest.mark.parametrize("detour", [PATTERN, r"#(\d{9})"])
@pytest.mark.parametrize("pattern", [r"(\d{4})-(\d{3})\d", r"([1-5]\d{3})-(\d{4})", r"(?:(\d{2})-?)+(\d{4})"])
async def test_pattern_that_conflicts_with_any_earlier_one_is_rejected(pattern: str, detour: str) -> None:
    node = await transform_node()
    await node.ask("update", "transform/template/t", {"pattern": detour})
    with pytest.raises(FailedPrecondition, match="with this pattern"):
        await node.ask("update", "transform/template/t", {"pattern": pattern})


async def test_rare_conflict_is_rejected_for_its_value_until_the_edit_is_undone() -> None:
    node = await transform_node()
    original = {"pattern": r"(\d{16})"}
    card = "2718281828459045"
    await node.ask("update", "transform/template/t", original)
    encoded = (await node.ask("update", "transform/encode/r", {"value": card}))["encoded_value"]
    for value, route in ((encoded, "decode"), (card, "encode")):
        await node.ask("update", "transform/template/t", {"pattern": rf"\Q{value[:9]}\E(\d{{7}})"})
        with pytest.raises(InvalidArgument, match="ambiguous"):
            await node.ask("update", f"transform/{route}/r", {"value": value})
    await node.ask("update", "transform/template/t", original)
    assert await node.ask("update", "transform/decode/r", {"value": encoded}) == {"decoded_value": card}


async def test_format_that_cannot_produce_another_value_is_accepted() -> None:
    node = await transform_node({"type": "masking", "template": "t"})
    await node.ask("update", "transform/template/t", {"encode_format": "$2-$1"})
    await node.ask("update", "transform/template/new", {"pattern": PATTERN, "encode_format": "XXXX-$2"})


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


@pytest.mark.parametrize(
    ("path", "other"), [("alphabet/a", {"alphabet": digits[::-1]}), ("template/t", {"pattern": r"\d(\d+)-(\d+)"})]
)
async def test_deleted_part_can_differ_only_after_its_transformation_is_deleted(path: str, other: Any) -> None:
    node = await transform_node({**FPE, "deletion_allowed": True})
    await node.ask("delete", f"transform/{path}")
    with pytest.raises(FailedPrecondition, match="transformation x would"):
        await node.ask("update", f"transform/{path}", other)
    async with edit_mount(node, "transform/") as view:  # as 0.6.0 does, which leaves the history
        view.delete("transformation/x")
        view.delete("key/x")
    await node.ask("update", f"transform/{path}", other)
    await node.ask("update", "transform/transformation/x", {**FPE, "allowed_roles": "r"})
    assert await node.ask("update", "transform/decode/r", await encode(node)) == {"decoded_value": VALUE}


async def test_deletion_is_recorded_for_a_concurrent_new_transformation() -> None:
    node = await transform_node({"type": "tokenization"})
    node.before_write(lambda: node.ask("update", "transform/transformation/new", FPE))
    await node.ask("delete", "transform/template/t")
    with pytest.raises(FailedPrecondition, match="transformation new would"):
        await node.ask("update", "transform/template/t", {"pattern": r"\d(\d+)-(\d+)"})


async def test_force_undoes_a_change_of_alphabet() -> None:
    node = await transform_node()
    encoded = await encode(node)
    await node.ask("update", "transform/alphabet/b", {"alphabet": digits[::-1]})
    for alphabet in ("b", "a"):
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
    await node.ask("delete", f"transform/{path}")
    assert await reported(node) == [("transform/transformation/x", "irreversible")]
    await node.ask("update", f"transform/{path}", original)
    assert await reported(node) == []
    assert await node.ask("update", "transform/decode/r", encoded) == {"decoded_value": VALUE}


@pytest.mark.parametrize("convergent", [False, True])
@pytest.mark.parametrize("max_ttl", [0, 3600])
async def test_deletion_by_value_removes_a_token_or_fails(convergent: bool, max_ttl: int) -> None:
    node = await transform_node({"type": "tokenization", "convergent": convergent, "max_ttl": max_ttl})
    token = await encode(node)
    for selection, is_kept in (({}, max_ttl > 0), ({"expiration": "any"}, False)):
        with pytest.raises(HoldfastError, match="were not deleted") if is_kept else nullcontext():
            await node.ask("delete", "transform/tokenized/r", {"value": VALUE, **selection})
        assert await node.ask("update", "transform/validate/r", token) == {"valid": is_kept}


async def test_new_template_that_reorders_groups_masks_but_does_not_encrypt() -> None:
    node = await transform_node({"type": "masking", "template": "t"})
    template = {"pattern": r"(\d{12})-(\d{12})", "encode_format": "$2-$1"}
    value = "271828182845-904523536028"  # short groups could be equal after encryption
    await node.ask("update", "transform/template/new", template)
    await node.ask("update", "transform/transformation/x", {"template": "new"})
    assert await encode(node, value) == {"value": "************-************"}
    await node.ask("delete", "transform/transformation/x")
    settings = {**FPE, "template": "new", "allowed_roles": "r"}
    await node.ask("update", "transform/transformation/x", settings)
    assert await reported(node) == [("transform/transformation/x", "irreversible")]
    with pytest.raises(InvalidArgument, match="another value"):
        await encode(node, value)


async def test_deleted_template_that_reorders_groups_can_be_written_again() -> None:
    node = await transform_node()
    encoded = await encode(node)
    original = {"pattern": PATTERN, "alphabet": "a", "encode_format": "$2-$1"}
    await node.ask("update", "transform/template/t", {**original, "force": True})
    await node.ask("delete", "transform/template/t")
    await node.ask("update", "transform/template/t", original)
    assert await node.ask("update", "transform/decode/r", encoded) == {"decoded_value": VALUE}
