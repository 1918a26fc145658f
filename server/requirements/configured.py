"""The libraries that a node's configuration and environment need."""

from collections.abc import Iterator, Mapping, Sequence

from holdfast.cluster.seal.providers import credentials
from holdfast.core.plugin.helpers.credentials.node_identity import needs_google_sdk
from holdfast.core.plugin.internal.needs import Library
from holdfast.server.config import NodeConfig
from holdfast.server.requirements.host import Unmet, check_library

_BOTO3 = Library("boto3", "aws")
_PKCS11 = Library("pkcs11", "pkcs11")

PROVIDER_LIBRARIES: Mapping[type, Sequence[Library]] = {
    credentials.AgeCredentials: [Library("pyrage", "age")],
    credentials.AwsKmsCredentials: [_BOTO3],
    credentials.AzureKeyVaultCredentials: [Library("azure.identity", "azure"), Library("azure.keyvault.keys", "azure")],
    credentials.GcpCkmsCredentials: [Library("google.cloud.kms_v1", "gcp")],
    credentials.Pkcs11Credentials: [_PKCS11],
    credentials.TransitCredentials: [],
}


def find_missing_libraries(config: NodeConfig) -> list[tuple[str, Unmet]]:
    """Return each setting whose library cannot be imported, with the reason. Blocks."""
    return [(setting, unmet) for setting, library in _libraries(config) if (unmet := check_library(library))]


def _libraries(config: NodeConfig) -> Iterator[tuple[str, Library]]:
    for name, provider in config.seal.providers.items():
        for library in PROVIDER_LIBRARIES[type(provider)]:
            yield f"seal.providers.{name}", library
    if config.hsm is not None:
        yield "hsm", _PKCS11
    if config.snapshots is not None and config.snapshots.bucket is not None:
        yield "snapshots.target", _BOTO3
    if needs_google_sdk():
        yield "the Google credentials file", Library("google.auth", "gcp")
