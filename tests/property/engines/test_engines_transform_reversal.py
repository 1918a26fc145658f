"""After any accepted change, an encoded value decodes to its original or to an error."""

import re
from string import digits
from typing import Any

import pytest
from support.histories.dice import Dice
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.reversals import SEEDS, attempt

from holdfast.engines.transform import TransformEngine

ALPHABETS = (digits, digits[::-1], digits + "X")
HEADS = (r"(\d{4})", r"(\w{4})", r"(?P<head>[0-9X]{2,4})", r"([1-5]\d{3})", r"\d(\d{3})", r"(\d){4}", r"(?:(\d{4})|N)")
SEPARATORS = ("-", "-?", "[- ]?", r"\W*", ".?")
TAILS = (r"(\d{6})", r"(\w+)", r"([[:digit:]]{6,8})", r"(\d{5})\d", r"(\d{5}[0-4])", r"(\d{3})(\d{3})")
FORMATS = ("", "$1-$2", "$1$2", "$2$1", "$1-$2$3", "$1-$3$2", "$1-$1", "$1-${2}0")


def draw_pattern(dice: Dice) -> str:
    return dice.choice(HEADS) + dice.choice(SEPARATORS) + dice.choice(TAILS)


def draw_change(dice: Dice) -> list[tuple[str, str, dict[str, Any]]]:
    name = dice.choice("ab")
    template = dice.some(0.5, pattern=[draw_pattern(dice)], alphabet=("a", "b"), encode_format=FORMATS)
    settings = dice.some(0.2, tweak_source=("supplied", "generated", "internal"), convergent=(True, False))
    path, data = dice.choice(
        [
            (f"alphabet/{name}", {"alphabet": dice.choice(ALPHABETS)}),
            (f"template/{name}", template),
            (f"template/{name}", {"pattern": draw_pattern(dice), **template}),
            ("transformation/t", {"template": name, **settings}),
        ]
    )
    return [("delete", path, {})] * dice.chance(0.3) + [("update", path, data)]


async def decode_digits(node: CoreNode, request: dict[str, str]) -> str | None:
    """Return a decoded value without its separator, which an encode_format may change."""
    result = await attempt(node, "update", "transform/decode/r", **request)
    return None if result is None else re.sub("[- ]", "", result["decoded_value"])


@pytest.mark.parametrize("seed", SEEDS)
async def test_value_decodes_to_its_original_or_an_error(seed: int) -> None:
    dice = Dice(seed)
    kind = "tokenization" if seed % 6 == 0 else "fpe"
    source = dice.choice(("supplied", "generated", "internal"))
    settings = {"type": kind, "template": "a", "tweak_source": source, "convergent": dice.chance(0.5)}
    writes = {
        **{f"alphabet/{name}": {"alphabet": dice.choice(ALPHABETS)} for name in "ab"},
        **{f"template/{name}": {"pattern": draw_pattern(dice), "alphabet": name} for name in "ab"},
        "transformation/t": {**settings, "allowed_roles": "r"},
        "role/r": {"transformations": "t"},
    }
    node = await mounted_node(TransformEngine(), writes)
    outputs = []
    for _ in range(25):
        value = "".join(dice.choices("1234", k=10))
        tweak = {"tweak": "AQIDBAUGBw=="} if source == "supplied" else {}
        if encoded := await attempt(node, "update", "transform/encode/r", value=f"{value[:4]}-{value[4:]}", **tweak):
            request = {"value": encoded.pop("encoded_value"), **tweak, **encoded}
            assert await decode_digits(node, request) == value
            assert await decode_digits(node, {"value": request["value"]}) in (value, None)
            outputs.append((value, request))
        for operation, path, data in draw_change(dice):
            await attempt(node, operation, f"transform/{path}", **data)
        for value, request in dice.sample(outputs, min(3, len(outputs))):
            assert await decode_digits(node, request) in (value, None)
    assert outputs
