"""What the command says about data that it cannot write as the user means."""

import base64
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast, run_as_vault
from support.processes.running import Running, running_cluster

from holdfast.proto.errors import InvalidArgument

pytestmark = pytest.mark.slow

SECRET = bytes(range(70))
FIRST_LINE, LAST_LINE = base64.encodebytes(SECRET).decode().split()
ENCRYPT = ("write", "transit/encrypt/orders", f"plaintext={FIRST_LINE}", LAST_LINE)
"""The arguments that a shell makes of an unquoted `plaintext=$(base64 <file)`."""


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    with running_cluster(1) as started:
        Holdfast(started)("secrets enable transit")
        Holdfast(started)("write -force transit/keys/orders")
        yield started


@pytest.fixture
def holdfast(running: Running) -> Holdfast:
    return Holdfast(running)


@pytest.mark.parametrize("output", ["table", "json"])
def test_error_names_a_split_base64_value_without_printing_it(holdfast: Holdfast, output: str) -> None:
    result = holdfast.run(f"-format={output}", *ENCRYPT)
    assert (result.code, result.out) == (1, "")
    assert "split a base64 value" in result.err
    assert LAST_LINE.rstrip("=") not in result.out + result.err


def test_holdfast_vault_rejects_a_split_base64_value(running: Running, tmp_path: Path) -> None:
    environment = {
        "VAULT_ADDR": f"https://{running.cluster.addresses[0]}",
        "VAULT_CACERT": str(running.cluster.ca_file),
        "VAULT_TOKEN": running.token,
    }
    result = run_as_vault(environment, tmp_path, *ENCRYPT)
    assert result.code == 1, result
    assert "split a base64 value" in result.err
    assert LAST_LINE.rstrip("=") not in result.out + result.err


@pytest.mark.parametrize("size", [70, 71])
def test_transit_rejects_the_last_line_as_a_parameter(running: Running, size: int) -> None:
    first, last = base64.encodebytes(bytes(range(size))).decode().split()
    name, _, padding = last.partition("=")
    with running.client() as client:
        assert client.logical.write("transit/encrypt/orders", {"plaintext": first, "ttl": ""}, ignore_unknown=True).data
        with pytest.raises(InvalidArgument, match="split plaintext") as rejection:
            client.logical.write("transit/encrypt/orders", {"plaintext": first, name: padding}, ignore_unknown=True)
    assert name not in str(rejection.value)


def test_error_names_a_split_base64_value_of_three_lines(holdfast: Holdfast) -> None:
    first, *others = base64.encodebytes(SECRET * 2).decode().split()
    assert "split a base64 value" in holdfast("write transit/encrypt/orders", f"plaintext={first}", *others, code=1)


def test_empty_parameter_after_a_full_line_of_base64_is_not_doubtful(holdfast: Holdfast) -> None:
    result = holdfast.run("write cubbyhole/digest", f"sha256={'ab' * 32}", "ttl=")
    assert (result.code, result.err) == (0, "")


@pytest.mark.parametrize("command", ["put", "patch"])
def test_required_check_and_set_names_the_flag(holdfast: Holdfast, command: str) -> None:
    holdfast(f"kv put secret/{command} a=1")
    holdfast(f"kv metadata put -cas-required=true secret/{command}")
    assert "-cas=N" in holdfast(f"kv {command} secret/{command} a=2", code=2)


def test_path_without_data_gets_a_hint_on_a_kv_mount_without_options(holdfast: Holdfast) -> None:
    holdfast("write sys/mounts/cards type=kv")
    for arguments in (("write", "cards/new", "v=1"), ("read", "cards/missing")):
        result = holdfast.run(*arguments)
        assert result.code == 2
        assert "cards/ is a KV version 2 mount" in result.err
