"""SOPS protects its data keys with the transit engine."""

import pytest
from support.programs.workstation import Workstation

DOCUMENT = "password: correct-horse\n"


@pytest.mark.both_modes
def test_file_is_encrypted_rotated_and_published(workstation: Workstation) -> None:
    api = workstation.api
    api.write("sys/mounts/transit", type="transit")
    api.write("transit/keys/sops")
    workstation.grant(
        {"transit/encrypt/sops": "update", "transit/decrypt/sops": "update", "secret/data/sops/*": "create read"}
    )
    file = workstation.home / "app.yaml"
    file.write_text(DOCUMENT)
    workstation.run("sops encrypt -i --hc-vault-transit $VAULT_ADDR/v1/transit/keys/sops app.yaml")
    assert "correct-horse" not in file.read_text()

    api.write("transit/keys/sops/rotate")
    workstation.run("cp app.yaml old.yaml; sops rotate -i app.yaml")
    api.write("transit/keys/sops/config", min_decryption_version=2)
    assert workstation.run("sops decrypt app.yaml") == DOCUMENT
    assert "Code: 400" in " ".join(workstation.run_failing("sops decrypt old.yaml").split())

    (workstation.home / ".sops.yaml").write_text("destination_rules: [{vault_path: sops/, path_regex: app}]")
    workstation.run("sops publish --yes app.yaml")
    assert api.read("secret/data/sops/app.yaml")["data"] == {"password": "correct-horse"}
