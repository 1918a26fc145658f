"""An hvac client that tolerates the leader changes that a busy machine may cause."""

import itertools
import secrets

import hvac
import requests
from support.processes.running import Running

from holdfast.client.local.node import LocalNode


class Once(requests.auth.AuthBase):
    """Makes requests idempotent, so that one in flight during a leader change is retried instead of returning 504.

    See docs/reference/vault-api.md.
    """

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
