"""An application of Azure's Python SDKs. See tests/support/clients/azure_applications.py for its input and output."""

import os
import sys

from azure.identity import EnvironmentCredential, ManagedIdentityCredential
from azure.keyvault.certificates import CertificateClient
from azure.keyvault.keys import KeyClient
from azure.keyvault.secrets import SecretClient

url = os.environ["VAULT_URL"]
credential = EnvironmentCredential()
secrets = SecretClient(url, credential)
keys = KeyClient(url, credential)
certificates = CertificateClient(url, credential)
wrapping = keys.get_cryptography_client("wrapping")
managed = SecretClient(url, ManagedIdentityCredential())

for line in sys.stdin:
    name, wrapped = line.split()
    secrets.set_secret(name, name)
    keys.create_rsa_key(name)
    secret = secrets.get_secret("db")
    unwrapped = wrapping.unwrap_key("RSA-OAEP-256", bytes.fromhex(wrapped)).key.decode()
    certificate = certificates.get_certificate("web").cer.hex()
    fields = (secret.value, secret.properties.version, unwrapped, certificate, managed.get_secret(name).value)
    sys.stdout.write(" ".join(fields) + "\n")
    sys.stdout.flush()
