"""cosign signs with a transit key, without a transparency log."""

import pytest
from support.programs.workstation import Workstation

KEY = "hashivault://release"


@pytest.mark.both_modes
def test_signature_verifies_remotely_and_with_the_public_key(workstation: Workstation) -> None:
    workstation.api.write("sys/mounts/transit", type="transit")
    workstation.grant(
        {
            "transit/keys/release": "create read update",
            "transit/sign/release/*": "update",
            "transit/verify/release/*": "update",
        }
    )
    workstation.run(f"cosign generate-key-pair --kms {KEY}; echo original > artifact; echo changed > forgery")
    offline = "--use-signing-config=false --new-bundle-format=false --tlog-upload=false"
    workstation.run(f"cosign sign-blob --yes --key {KEY} {offline} --output-signature signature artifact")
    for key in (KEY, "cosign.pub"):
        verify = f"cosign verify-blob --insecure-ignore-tlog --key {key} --signature signature"
        workstation.run(f"{verify} artifact")
        workstation.run_failing(f"{verify} forgery")
    workstation.run("openssl dgst -sha256 -verify cosign.pub -signature <(base64 -d signature) artifact")
