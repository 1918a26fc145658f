"""A slip in a setting of vault.hcl is not ignored: it takes effect, or stops the node."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.inputs import slips
from support.inputs.slips import Slip

from holdfast.server.config import ConfigError, NodeConfig
from holdfast.server.config_file import parse
from holdfast.server.vault_config.reader import Block

BLOCKS = {
    "storage": 'storage "raft" {{\npath = "/data"\n{}\n}}',
    "listener": 'listener "tcp" {{\ntls_cert_file = "c.pem"\ntls_key_file = "k.pem"\n{}\n}}',
    "seal": 'seal "transit" {{\naddress = "https://a"\nkey_name = "k"\nmount_path = "t"\ntoken = "t"\n{}\n}}',
    "": 'api_addr = "https://127.0.0.1:8200"\n{}',
}
"""A valid file, with a place for one more setting in each block."""


def load(block: str, setting: str) -> NodeConfig | None:
    """Load the file with a setting in one block. Return None if that fails."""
    text = "\n".join(form.format(setting if name == block else "") for name, form in BLOCKS.items())
    try:
        return parse(text, Path("/etc/vault/vault.hcl"), warn=lambda _: None)
    except ConfigError:
        return None


def find_settings() -> list[tuple[str, str]]:
    """Return the block and the name of each setting that the translation reads."""
    found = set()
    read = Block.value

    def record(block: Block, key: str) -> Any:
        found.add((block.name, key))
        return read(block, key)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Block, "value", record)
        assert load("", "") is not None
    return sorted(setting for setting in found if setting[0] in BLOCKS)


@pytest.mark.parametrize(
    ("samples", "typed"),
    [((True, False), slips.BOOLEANS), ((3, 10), slips.INTEGERS), (("2h", "90m"), slips.DURATIONS)],
    ids=["boolean", "integer", "duration"],
)
def test_slip_is_never_read_as_an_omitted_setting(samples: tuple[Any, ...], typed: tuple[Slip, ...]) -> None:
    omitted = load("", "")
    checked, wrong = 0, []
    for block, key in find_settings():

        def load_value(value: Any, block: str = block, key: str = key) -> NodeConfig | None:
            return load(block, f"{key} = {json.dumps(value)}")

        if all(load_value(sample) in (None, omitted) for sample in samples):
            continue  # the setting has another type
        checked += 1
        wrong += [
            f"{key} = {slip.typed!r}"
            for slip in typed
            if load_value(slip.typed) == omitted and (slip.meant is None or load_value(slip.meant) != omitted)
        ]
    assert checked > 5
    assert not wrong
