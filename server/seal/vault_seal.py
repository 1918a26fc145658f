"""`holdfastd unwrap-vault-key`: decrypts a value with the auto-unseal key of a Vault, for the import of its snapshot.

`holdfast migrate vault-snapshot` runs this hidden command, because the client does not include the seal providers.
Standard input is JSON with `ciphertext` in base64 and `key_id`. Standard output is the plaintext.
"""

import sys
from pathlib import Path

import click

from holdfast.proto.errors import FailedPrecondition, InvalidArgument


@click.command("unwrap-vault-key", hidden=True)
@click.option("--config", required=True, type=click.Path(path_type=Path), help="Vault's configuration file or folder.")
@click.option("--type", "seal_type", required=True, help="The type of the seal stanza to use.")
def unwrap_vault_key(config: Path, seal_type: str) -> None:
    """Decrypt standard input with the key that a seal stanza in Vault's configuration names."""
    import msgspec

    from holdfast.cluster.seal.providers.catalogue import TYPES
    from holdfast.cluster.seal.providers.contract import ProviderError, VaultKeyProvider
    from holdfast.cluster.seal.providers.process_hardening import guard_memory, own_output
    from holdfast.cluster.seal.providers.references import with_references_resolved
    from holdfast.server.config_file import load_vault_seal

    class Request(msgspec.Struct):
        ciphertext: bytes
        key_id: str

    guard_memory()
    try:
        request = msgspec.json.decode(sys.stdin.buffer.read(), type=Request)
    except msgspec.MsgspecError:
        raise InvalidArgument("standard input must be JSON with ciphertext and key_id") from None
    parameters, credentials = load_vault_seal(config, seal_type)
    with own_output() as output:
        try:
            provider = TYPES[seal_type].open(
                TYPES[seal_type].checked(parameters), with_references_resolved(credentials), ""
            )
            if not isinstance(provider, VaultKeyProvider):
                raise InvalidArgument(f"a Vault snapshot cannot be decrypted with a {seal_type} seal")
            output.write(provider.unwrap_vault_key(request.ciphertext, request.key_id))
        except ProviderError as error:
            raise FailedPrecondition(error.message) from None
