"""The `awskms` provider: a symmetric AWS KMS key, through boto3.

The cluster id and the provider's type and name are sent as the encryption context, which KMS authenticates and records
in CloudTrail.
"""

from collections.abc import Mapping
from typing import Any

from holdfast.cluster.seal.providers.contract import (
    PROBE,
    SOCKET_TIMEOUT_S,
    Binding,
    Health,
    Parameter,
    ProviderError,
    ProviderType,
)
from holdfast.cluster.seal.providers.credentials import AwsKmsCredentials
from holdfast.cluster.seal.providers.urls import check_endpoint
from holdfast.common.insecure import url_risks
from holdfast.common.tls import configure_botocore, describe_failure

_WRONG_KEY = frozenset({"InvalidCiphertextException", "IncorrectKeyException"})
_REJECTED = frozenset(
    {
        "AccessDeniedException",
        "UnrecognizedClientException",
        "InvalidSignatureException",
        "ExpiredTokenException",
        "IncompleteSignature",
        "InvalidClientTokenId",
        "MissingAuthenticationToken",
        "OptInRequired",
    }
)
_MISCONFIGURED = frozenset(
    {
        "NotFoundException",
        "InvalidArnException",
        "InvalidKeyUsageException",
        "ValidationException",
    }
)


class AwsKmsProvider:
    """Wraps keys with one AWS KMS key."""

    def __init__(self, *, key_id: str, region: str, endpoint: str, credentials: AwsKmsCredentials) -> None:
        self._key_id = key_id
        self._region = region
        self._endpoint = endpoint
        self._credentials = credentials

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        response = self._call("encrypt", KeyId=self._key_id, Plaintext=key, EncryptionContext=binding.context)
        return bytes(response["CiphertextBlob"])

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        """Unwrap without a key id: the ciphertext identifies its key, and an alias may have moved to another key."""
        response = self._call("decrypt", CiphertextBlob=blob, EncryptionContext=binding.context)
        return bytes(response["Plaintext"])

    def is_outdated(self, blob: bytes, binding: Binding) -> bool:
        """Return whether the alias has moved. KMS itself retains all the versions of one key."""
        current = self._call("encrypt", KeyId=self._key_id, Plaintext=PROBE, EncryptionContext=binding.context)
        used = self._call("decrypt", CiphertextBlob=blob, EncryptionContext=binding.context)
        return current.get("KeyId") != used.get("KeyId")

    def unwrap_vault_key(self, ciphertext: bytes, key_id: str) -> bytes:
        """Decrypt what Vault's seal encrypted with the same key."""
        del key_id
        return bytes(self._call("decrypt", CiphertextBlob=ciphertext)["Plaintext"])

    def _call(self, operation: str, **arguments: object) -> dict[str, Any]:
        try:
            import boto3
            from botocore import exceptions
            from botocore.config import Config
        except ImportError:
            raise ProviderError(
                Health.MISCONFIGURED, "this node lacks boto3: pip install 'holdfast-secrets[aws]'"
            ) from None
        entry = self._credentials
        if not entry.endpoint and url_risks("endpoint", self._endpoint):
            raise ProviderError(
                Health.MISCONFIGURED,
                "the KMS endpoint uses plain HTTP, which is allowed only if node.yaml also names the endpoint",
            )
        configure_botocore()
        try:
            session = boto3.session.Session(profile_name=entry.profile or None)
            client = session.client(
                "kms",
                region_name=self._region or None,
                endpoint_url=entry.endpoint or self._endpoint or None,
                aws_access_key_id=entry.access_key or None,
                aws_secret_access_key=entry.secret_key or None,
                aws_session_token=entry.session_token or None,
                config=Config(
                    connect_timeout=SOCKET_TIMEOUT_S,
                    read_timeout=SOCKET_TIMEOUT_S,
                    retries={"total_max_attempts": 2, "mode": "standard"},
                ),
            )
            response: dict[str, Any] = getattr(client, operation)(**arguments)
        except exceptions.ClientError as error:
            raise _error_of(str(error.response.get("Error", {}).get("Code", ""))) from None
        except exceptions.NoCredentialsError, exceptions.PartialCredentialsError, exceptions.CredentialRetrievalError:
            raise ProviderError(
                Health.MISCONFIGURED,
                "this node has no AWS credentials: check the AWS credential chain (environment, shared files, role)",
            ) from None
        except (exceptions.HTTPClientError, exceptions.ConnectionError) as error:
            problem = f"KMS cannot be reached ({describe_failure(error)}); check the network and the endpoint"
            raise ProviderError(Health.UNREACHABLE, problem) from None
        except exceptions.BotoCoreError as error:
            raise ProviderError(
                Health.MISCONFIGURED,
                f"the AWS client cannot be used ({type(error).__name__}); check region and profile",
            ) from None
        return response


def _error_of(code: str) -> ProviderError:
    """Map a KMS error code to a ProviderError."""
    safe_code = code if code.isalnum() and len(code) <= 64 else "an error without a code"
    if code in _WRONG_KEY:
        return ProviderError(
            Health.WRONG_KEY,
            f"KMS reports that the wrapped key does not match this key and encryption context ({safe_code})",
        )
    if code in _REJECTED:
        return ProviderError(
            Health.REJECTED, f"KMS rejected this node's credentials ({safe_code}); check its IAM policy"
        )
    if code in _MISCONFIGURED:
        return ProviderError(
            Health.MISCONFIGURED, f"KMS cannot use the key for this operation ({safe_code}); check key_id and region"
        )
    return ProviderError(
        Health.UNREACHABLE, f"KMS cannot serve the request now ({safe_code}); check the key's state and quotas"
    )


def _open(parameters: Mapping[str, str], credentials: AwsKmsCredentials, spent: str) -> AwsKmsProvider:
    del spent
    return AwsKmsProvider(
        key_id=parameters["key_id"],
        region=parameters.get("region", ""),
        endpoint=parameters.get("endpoint", ""),
        credentials=credentials,
    )


AWSKMS = ProviderType(
    name="awskms",
    help="a symmetric key of AWS KMS",
    parameters=(
        Parameter("key_id", "the KMS key id, ARN or alias/NAME", required=True),
        Parameter("region", "the AWS region; defaults to the region in the node's AWS configuration"),
        Parameter("endpoint", "a custom KMS endpoint, https://HOST[:PORT]", check=check_endpoint),
    ),
    credentials=AwsKmsCredentials,
    open=_open,
    versioned=True,
)
