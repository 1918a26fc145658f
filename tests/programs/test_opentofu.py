"""OpenTofu encrypts its state with a transit key, and manages resources with the Vault provider."""

import pytest
from support.programs.workstation import SOURCES, Workstation
from support.pytest_plugins.prerequisites import require


@pytest.mark.both_modes
def test_encrypted_state_survives_a_rotation_without_drift(workstation: Workstation) -> None:
    api = workstation.api
    api.write("sys/mounts/transit", type="transit")
    api.write("transit/keys/state")
    workstation.grant(
        {
            "transit/datakey/plaintext/state": "update",
            "transit/decrypt/state": "update",
            "auth/token/create": "update",
            "secret/+/tofu": "create read update delete",
        }
    )
    for name in ("ADDR", "CACERT", "TOKEN"):
        workstation.environment[f"BAO_{name}"] = workstation.environment[f"VAULT_{name}"]
    workstation.run(f"cp {SOURCES}/opentofu.tf .; tofu init -plugin-dir={require('terraform-provider-vault')}")
    workstation.run("tofu apply -auto-approve -var password=correct-horse")
    assert "correct-horse" not in (workstation.home / "terraform.tfstate").read_text()

    api.write("transit/keys/state/rotate")
    workstation.run("tofu apply -auto-approve -var password=battery-staple")
    assert api.read("secret/data/tofu")["data"] == {"password": "battery-staple"}
    api.write("transit/keys/state/config", min_decryption_version=2)
    workstation.run("tofu plan -detailed-exitcode -var password=battery-staple")
