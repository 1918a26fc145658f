"""Terraform's `vault_managed_keys` registers a key that `vault_mount` grants, without drift."""

import secrets
from pathlib import Path

import pytest
from support.node.managed_keys import ECDSA, KEYS, with_hsm
from support.processes.running import Running, running_cluster
from support.servers.softhsm import make_softhsm
from support.terraform.workspace import Workspace

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("terraform", "terraform-provider-vault")]


def open_workspace(running: Running, folder: Path) -> Workspace:
    environment = {
        "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
        "VAULT_CACERT": str(running.cluster.ca_file.resolve()),
        "VAULT_TOKEN": running.token,
    }
    return Workspace(folder / "terraform", environment)


def test_keys_are_applied_changed_and_destroyed(tmp_path: Path) -> None:
    softhsm = make_softhsm(tmp_path / "hsm")
    common = {"library": "softhsm", "pin": "unused", "token_label": softhsm.token, "allow_generate_key": True}
    keys = [
        {**common, "name": "ec", "key_label": "ec", "key_id": "ec-1", "mechanism": "0x1041", "curve": "P384"},
        {**common, "name": "rsa", "key_label": "rsa", "mechanism": "0x0001", "key_bits": "2048", "slot": "1"},
    ]

    with running_cluster(1, with_hsm(softhsm)) as running, running.client() as client:
        workspace = open_workspace(running, tmp_path)
        mount = {"path": "ca", "type": "pki", "allowed_managed_keys": ["ec"]}
        workspace.add("vault_mount.ca", {**mount, "depends_on": ["vault_managed_keys.all"]})
        for count, any_mount in ((1, False), (2, True)):  # the provider notices a change only if the names change too
            blocks = [{**key, "any_mount": any_mount} for key in keys[:count]]
            workspace.add("vault_managed_keys.all", {"pkcs": blocks})
            assert workspace.apply() == {}
            assert workspace.plan() == {}
            stored = client.logical.read(f"{KEYS}/ec").data
            assert (stored["granted_mounts"], stored["any_mount"]) == (["ca/"], any_mount)
        assert workspace.destroy() == {}
    assert softhsm.locked_keys("ec") == softhsm.locked_keys("rsa") == [True]


def test_mount_that_precedes_its_key_is_granted_only_by_adding_name_again(tmp_path: Path) -> None:
    with running_cluster(1, with_hsm(make_softhsm(tmp_path / "hsm"))) as running, running.client() as client:
        workspace = open_workspace(running, tmp_path)

        def apply(names: list[str], description: str = "") -> None:
            mount = {"path": "ca", "type": "pki", "allowed_managed_keys": names, "description": description}
            workspace.add("vault_mount.ca", mount)
            assert workspace.apply() == {}

        apply(["ec"])
        client.logical.write(f"{KEYS}/ec", {"key_label": "ec", "allow_generate_key": True, **ECDSA})
        for names, granted in ((["ec", "other"], []), ([], []), (["ec"], ["ca/"]), (["ec"], ["ca/"]), ([], [])):
            apply(names, description=secrets.token_hex(4))
            assert client.logical.read(f"{KEYS}/ec").data["granted_mounts"] == granted, names
