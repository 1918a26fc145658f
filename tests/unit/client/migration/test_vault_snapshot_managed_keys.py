"""An import names each of Vault's managed keys, with the steps that make its CA sign again."""

from support.inputs.generated_snapshots import translate

from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault


def test_report_names_each_managed_key() -> None:
    vault = GeneratedVault()
    pki = vault.mount("pki/", "pki", config={"allowed_managed_keys": ["root-ca"]})
    vault.put(f"logical/{pki['uuid']}/config/key/k1", {"id": "k1", "private_key_type": "ManagedPrivateKey"})
    ssh = vault.mount("ssh/", "ssh")
    vault.put(f"logical/{ssh['uuid']}/config/ca_managed_key", {"key_name": "ssh-ca"})
    report, accepted = translate(vault)
    reasons = {finding.name: finding.reason for finding in report.findings}
    assert "managed key root-ca stays in the HSM" in reasons["pki/"]
    assert "keys/generate/kms" in reasons["pki/k1"]
    assert "managed_key_name to config/ca" in reasons["ssh/config/ca"]
    assert not [step.path for step in accepted if step.path.startswith(("pki/import/keys", "ssh/import"))]
