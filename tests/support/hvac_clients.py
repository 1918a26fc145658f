"""hvac, the usual Python client of Vault, for a cluster whose leader a busy machine may change at any time."""

import itertools
import secrets

import hvac
import requests
from support.running import Running

from holdfast.client.local_node import LocalNode


class Once(requests.auth.AuthBase):
    """Has each request take effect once: what is under way while the leader changes is carried over, and not answered
    with 504 (docs/reference/vault-api.md)."""

    def __init__(self) -> None:
        self._client, self._numbers = secrets.token_hex(16), itertools.count(1)

    def __call__(self, request: requests.PreparedRequest) -> requests.PreparedRequest:
        request.headers["X-Holdfast-Request-Id"] = f"{self._client}-{next(self._numbers)}"
        return request


def hvac_client(running: Running, node: LocalNode) -> hvac.Client:
    """A client of this node, with the root token."""
    session = requests.Session()
    session.auth, session.verify = Once(), str(running.cluster.ca_file.resolve())
    return hvac.Client(f"https://{node.api_address}", running.token, session=session)
