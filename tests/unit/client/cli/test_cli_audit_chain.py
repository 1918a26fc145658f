"""`holdfast audit verify` detects tampering, whatever the order in which a receiver stored the lines."""

import itertools
from pathlib import Path

import pytest

from holdfast.client.cli.commands.audit_chain import Chains, verify_files
from holdfast.core.plugin.internal.audit_device import Chain, chain_mac


def test_field_appended_after_mac_is_detected(tmp_path: Path) -> None:
    line = Chain(chain_mac(b"k" * 32)).line(b'{"request":{"path":"a"}}')
    file = tmp_path / "audit.log"
    for text, problems in ((line, 0), (line[:-1] + b',"request":{"path":"b"}}', 1), (line + b" ", 1)):
        file.write_bytes(text + b"\n")
        chain = Chains()
        chain.read(file)
        assert len(chain.problems) == problems


def test_infinite_sequence_number_is_reported(tmp_path: Path) -> None:
    line = Chain(chain_mac(b"k" * 32)).line(b'{"time":"2027-01-01T00:00:00Z"}').replace(b'"seq":1', b'"seq":1e999')
    assert verify_lines(tmp_path, [line + b"\n"]).problems == [f"{tmp_path}/messages:1: not an audit log line"]
    assert not Chain(chain_mac(b"k" * 32)).resume(line)


def named_lines(count: int) -> list[bytes]:
    chain = Chain(chain_mac(b"k" * 32), "node-1/device/time")
    chain.name_lines()
    return chain.written([b'{"path":"a"}'] * count).splitlines(keepends=True)


def verify_lines(directory: Path, lines: list[bytes]) -> Chains:
    file = directory / "messages"
    file.write_bytes(b"".join(lines))
    return verify_files([file])


@pytest.mark.parametrize("is_changed", [False, True])
def test_stalled_receiver_may_store_a_later_connection_first(tmp_path: Path, is_changed: bool) -> None:
    lines = named_lines(5000)
    first_connection = lines[:200]
    second_connection = lines[100:]
    if is_changed:
        first_connection[-1] = first_connection[-1].replace(b'"a"', b'"b"')
    chains = verify_lines(tmp_path, second_connection + first_connection)
    assert len(chains.problems) == is_changed
    assert chains.complete_from_start


def test_order_of_lines_hides_no_loss_or_change(tmp_path: Path) -> None:
    lines = named_lines(4)
    for order in map(list, itertools.permutations(lines)):
        assert verify_lines(tmp_path, order + order).problems == []
        assert len(verify_lines(tmp_path, [line for line in order if line != lines[1]]).problems) == 1
        for target in lines:
            changed = [line.replace(b'"a"', b'"b"') if line == target else line for line in order]
            chains = verify_lines(tmp_path, changed)
            assert len(chains.problems) == (target != lines[-1])
            assert [where for _, _, where in chains.signed_checkpoints] == [
                f"{tmp_path}/messages:{order.index(lines[-1]) + 1}"
            ]
