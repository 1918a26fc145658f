"""The program of `holdfast run` reaches the cluster and the namespace that the command's flags select."""

from pathlib import Path
from typing import Any

from holdfast.client.cli.app import App
from holdfast.client.cli.commands.run_environment import program_environment


def environment_of(home: Path, variables: dict[str, str], **flags: Any) -> dict[str, str]:
    return program_environment(App(environment=variables, home=home, settings=flags))


def test_without_flags_nothing_changes(tmp_path: Path) -> None:
    variables = {"HOLDFAST_NAMESPACE": "team", "VAULT_CAPATH": "cas"}
    assert environment_of(tmp_path, variables) == variables


def test_flags_replace_every_variable_that_could_override_them(tmp_path: Path) -> None:
    variables = {"HOLDFAST_NAMESPACE": "other", "BAO_ADDR": "https://other", "HOLDFAST_CACERT_BYTES": "other"}
    flags = {"namespace": "team", "addresses": "node", "ca_file": "ca.crt", "tls_skip_verify": True}
    assert environment_of(tmp_path, variables, **flags) == {
        "HOLDFAST_NAMESPACE": "team",
        "VAULT_NAMESPACE": "team",
        "BAO_ADDR": "https://node:8200",
        "VAULT_ADDR": "https://node:8200",
        "VAULT_CACERT": str(Path.cwd() / "ca.crt"),
    }


def test_vaults_clients_get_the_first_of_several_addresses(tmp_path: Path) -> None:
    assert environment_of(tmp_path, {}, addresses="a:1,http://b:2") == {
        "VAULT_ADDR": "https://a:1",
        "HOLDFAST_ADDR": "https://a:1,http://b:2",
    }
