"""The official Azure clients, configured to reach only a cluster on loopback."""

from typing import Any

from azure.identity import ClientSecretCredential
from support.processes.running import Running


class AzureClients:
    """An application's vault URL and identity."""

    def __init__(self, running: Running, policy: str, *, role: str = "shop") -> None:
        """policy: the application's policy, in HCL."""
        node = running.cluster.nodes[0]
        self.url = f"https://{node.api_address}"
        self.ca_file = str(running.cluster.ca_file.resolve())
        with running.client() as client:
            write = client.logical.write
            if "approle/" not in client.logical.read("sys/auth").data:
                write("sys/auth/approle", {"type": "approle"})
            write(f"sys/policies/acl/{role}", {"policy": policy})
            write(f"auth/approle/role/{role}", {"token_policies": [role]})
            role_id = client.logical.read(f"auth/approle/role/{role}/role-id").data["role_id"]
            secret_id = write(f"auth/approle/role/{role}/secret-id", {}).data["secret_id"]
        self.identity = role_id, secret_id
        self.credential = self.logged_in(role_id, secret_id)

    def logged_in(self, client_id: str, client_secret: str) -> ClientSecretCredential:
        """Return a credential that requests its tokens only from this cluster."""
        return ClientSecretCredential(
            "adfs",
            client_id,
            client_secret,
            authority=self.url,
            disable_instance_discovery=True,
            connection_verify=self.ca_file,
        )

    def make(self, client: type[Any], *more: Any, **options: Any) -> Any:
        """Create an SDK client. more: the arguments before the credential; by default, the vault URL."""
        return client(*(more or (self.url,)), self.credential, connection_verify=self.ca_file, **options)
