"""After any accepted change, an output reverses unless its version was retired, and never to another value."""

from dataclasses import replace

import pytest
from support.histories.dice import Dice
from support.histories.transit_operations import Reversal, draw_key_change, draw_operation
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.reversals import SEEDS, attempt

from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.key_types import TYPES

KINDS = sorted(TYPES.keys() - {"rsa-3072", "rsa-4096"}, reverse=True)
"""The larger RSA keys differ only in being slow to generate."""


async def check_reversal(node: CoreNode, dice: Dice, reversal: Reversal, oldest: int) -> None:
    path = f"transit/{reversal.route}/k"
    result = await attempt(node, "update", path, **reversal.parameters)
    assert result == (reversal.expected if reversal.version >= oldest else None)
    omitted = dice.choice(list(reversal.parameters))
    variants = [{name: value for name, value in reversal.parameters.items() if name != omitted}]
    if reversal.route == "decrypt":
        variants.append(reversal.parameters | {"padding_scheme": "pkcs1v15"})
    for parameters in variants:
        assert await attempt(node, "update", path, **parameters) in (result, None, {"valid": False})


async def rewrap(node: CoreNode, dice: Dice, reversal: Reversal) -> list[Reversal]:
    """Rewrap a ciphertext, possibly with the wrong padding."""
    kept = {name: value for name, value in reversal.parameters.items() if name in ("ciphertext", "context")}
    padding = dice.some(0.4, decrypt_padding_scheme=["pkcs1v15"])
    result = await attempt(node, "update", "transit/rewrap/k", **kept, **padding)
    if result is None:
        return []
    return [replace(reversal, parameters=kept | {"ciphertext": result["ciphertext"]}, version=result["key_version"])]


@pytest.mark.parametrize("seed", SEEDS)
async def test_output_reverses_to_its_input_or_an_error(seed: int) -> None:
    dice = Dice(seed)
    kind = TYPES[KINDS[(2 - seed) % len(KINDS)]]
    derived = kind.derives and dice.chance(0.6)
    settings = {
        "type": kind.name,
        "key_size": dice.randint(32, 512) if kind.name == "hmac" else 0,
        "derived": derived,
        "convergent_encryption": derived and kind.encrypts and dice.chance(0.5),
        "exportable": True,
        "allow_plaintext_backup": True,
    }
    node = await mounted_node(TransitEngine(), {"keys/k": settings})
    key = await node.ask("read", "transit/keys/k")
    reversals = []
    for _ in range(10):
        operation = draw_operation(dice, settings)
        result = await node.ask("update", f"transit/{operation.route}/k", operation.parameters)
        reversals.append(operation.reversal(result))
        route, change = draw_key_change(dice, key["latest_version"])
        key = await attempt(node, "update", f"transit/keys/k/{route}", **change) or key
        if "ciphertext" in result:
            reversals += await rewrap(node, dice, reversals[-1])
        if dice.chance(0.3):
            await node.ask("update", "transit/restore/k", await node.ask("read", "transit/backup/k") | {"force": True})
        for reversal in (reversals[-1], *dice.choices(reversals, k=2)):
            await check_reversal(node, dice, reversal, key["min_decryption_version"])
