"""An import sets the parameters that make an object behave as in Vault."""

from support.inputs.generated_snapshots import translate

from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault


def test_only_a_local_auth_mount_gets_local_aliases() -> None:
    vault = GeneratedVault()
    vault.mount("site/", "userpass", table="auth", local=True)
    vault.mount("shared/", "userpass", table="auth")
    vault.mount("keys/", "transit", local=True)
    _, steps = translate(vault)
    mounts = {step.names[0]: step.data for step in steps if step.kind == "mount"}
    assert mounts["auth/site/"]["local"]
    assert [name for name, data in mounts.items() if data.get("local_aliases")] == ["auth/site/"]
