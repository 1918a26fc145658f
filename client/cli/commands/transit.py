"""`holdfast transit`: imports keys into a transit engine (BYOK). Keys are wrapped locally before they are sent."""

import base64
import binascii
import secrets
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.local_errors import LocalError
from holdfast.common.padded_base64 import decode_padded

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient


@click.group("transit", cls=Group, context_settings=SETTINGS)
def transit() -> None:
    """Import your own keys into a transit engine (BYOK).

    \b
    Example:
      holdfast transit import transit/keys/orders @aes.b64
    """


_path = click.argument("path")
_key = click.argument("key", metavar="KEY|@FILE|-")
_data = click.argument("data", nargs=-1)


@transit.command("import", cls=Command, context_settings=SETTINGS)
@_path
@_key
@_data
@pass_app
def import_(app: App, path: str, key: str, data: tuple[str, ...]) -> None:
    """Import an external key as a new transit key.

    KEY is base64: the raw key for AES, ChaCha20 and HMAC, and PKCS #8 DER for other types. A file can also contain PEM.
    Settings for the new key can follow as NAME=VALUE.

    \b
    Examples:
      holdfast transit import transit/keys/orders @aes.b64
      holdfast transit import transit/keys/signer @key.pem type=rsa-2048 allow_rotation=true
    """
    _import_key(app, path, "import", key, data)


@transit.command("import-version", cls=Command, context_settings=SETTINGS)
@_path
@_key
@_data
@pass_app
def import_version(app: App, path: str, key: str, data: tuple[str, ...]) -> None:
    """Import a new version of an imported key.

    KEY has the same format as for `import`.

    \b
    Example:
      holdfast transit import-version transit/keys/orders @aes-2.b64
    """
    _import_key(app, path, "import_version", key, data)


def _import_key(app: App, path: str, operation: str, key: str, data: tuple[str, ...]) -> None:
    mount, keys, name = path.strip("/").rpartition("/keys/")
    if not keys or "/" in name:
        raise LocalError("the path must name a key, such as transit/keys/orders.", field="path")
    secret = _read(str(app.data((f"key={key}",)).fields["key"]))
    if not secret:
        raise LocalError("the key is empty.", field="key")
    parameters = app.data(data).fields
    with app.client() as client:
        wrapped = _wrap_key(client, mount, secret)
        client.logical.write(f"{mount}/keys/{name}/{operation}", {**parameters, "ciphertext": wrapped})
    app.show({}, lambda: "Success!" if app.follows(Difference.OUTPUT) else "Imported.")


def _wrap_key(client: ApiClient, mount: str, secret: bytes) -> str:
    """Wrap the key with a fresh AES key, which is itself encrypted to the mount's RSA wrapping key."""
    library = _Cryptography()
    hashes, padding = library.hashes, library.padding
    pem = str((client.logical.read(f"{mount}/wrapping_key").data or {})["public_key"])
    aes_key = secrets.token_bytes(32)
    oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), label=None)
    sealed = library.serialization.load_pem_public_key(pem.encode()).encrypt(aes_key, oaep)
    return base64.b64encode(sealed + library.keywrap.aes_key_wrap_with_padding(aes_key, secret)).decode()


class _Cryptography:
    """Lazy imports from `cryptography`, which the client does not otherwise need."""

    def __init__(self) -> None:
        try:
            from cryptography.hazmat.primitives import hashes, keywrap, serialization
            from cryptography.hazmat.primitives.asymmetric import padding
        except ImportError:
            raise LocalError("importing keys requires the cryptography package: pip install cryptography.") from None
        self.hashes: Any = hashes
        self.keywrap: Any = keywrap
        self.serialization: Any = serialization
        self.padding: Any = padding


def _read(text: str) -> bytes:
    """Decode a PEM or base64 key into the bytes to wrap. Raises LocalError, which never contains the key."""
    if "-----BEGIN" in text:
        serialization = _Cryptography().serialization
        try:
            loaded = serialization.load_pem_private_key(text.encode(), None)
        except ValueError, TypeError:
            raise LocalError("the key is not an unencrypted PEM private key.", field="key") from None
        der: bytes = loaded.private_bytes(
            serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return der
    try:
        return decode_padded("".join(text.split()))
    except ValueError, binascii.Error:
        raise LocalError("the key is neither base64 nor PEM.", field="key") from None
