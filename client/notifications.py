"""Manages notification subscriptions, for `holdfast notification` and for programs."""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.client.sync import Client
from holdfast.proto.errors import InvalidArgument, NotFound

_CONFIG = "sys/notifications/config"
_SUBSCRIPTIONS = "sys/notifications/subscriptions"


class Notifications:
    """The subscriptions of a client's namespace. Each method raises HoldfastError.

    secret = Notifications(client).write("deploy", url=url, paths=["secret/shop/*"])
    """

    def __init__(self, client: Client) -> None:
        self._logical = client.logical

    def allow(
        self, hosts: Sequence[str], networks: Sequence[str] = (), *, proxied_hosts: Sequence[str] = ()
    ) -> dict[str, Any]:
        """Replace the allowed destinations of all namespaces, and return them.

        proxied_hosts: further allowed hosts, without patterns, that are reached through the nodes' outbound proxy.
        """
        data = {"allowed_hosts": [*hosts, *proxied_hosts], "allowed_networks": networks, "proxied_hosts": proxied_hosts}
        return dict(self._logical.write(_CONFIG, data).data or {})

    def read_destinations(self) -> dict[str, Any]:
        """Return `allowed_hosts`, `allowed_networks` and `proxied_hosts`."""
        return dict(self._logical.read(_CONFIG).data or {})

    def write(
        self,
        name: str,
        *,
        url: str | None = None,
        ca_cert: str | None = None,
        authorization: str | None = None,
        remove_authorization: bool = False,
        message_format: str | None = None,
        types: Sequence[str] | None = None,
        paths: Sequence[str] | None = None,
        paused: bool | None = None,
    ) -> str | None:
        """Create a subscription and return its signing secret, or change the given settings and return None."""
        given = {
            "url": url,
            "ca_cert": ca_cert,
            "authorization": authorization,
            "remove_authorization": remove_authorization or None,
            "format": message_format,
            "types": types,
            "paths": paths,
            "paused": paused,
        }
        data = {field: value for field, value in given.items() if value is not None}
        secret: str | None = (self._logical.write(_path_of(name), data).data or {}).get("signing_secret")
        return secret

    def read(self, name: str) -> dict[str, Any]:
        """Return a subscription's settings and state, without its URL, its Authorization header and its secret."""
        return dict(self._logical.read(_path_of(name)).data or {})

    def list(self) -> Mapping[str, Mapping[str, Any]]:
        """Return what `read` does for each subscription, by name."""
        try:
            return dict((self._logical.list(_SUBSCRIPTIONS).data or {}).get("key_info", {}))
        except NotFound as error:
            if error.details.get("missing") == "route":  # a missing namespace
                raise
            return {}

    def delete(self, name: str) -> None:
        """Delete a subscription and its waiting messages, if it exists."""
        self._logical.delete(_path_of(name))

    def rotate(self, name: str, *, overlap: str | int | None = None) -> str:
        """Return a new signing secret. overlap: how long the previous one also signs, such as "1h"; a day if None."""
        data = {} if overlap is None else {"overlap": overlap}
        return str((self._logical.write(f"{_path_of(name)}/rotate", data).data or {})["signing_secret"])

    def skip(self, name: str) -> None:
        """Replace the first waiting message, which keeps failing, with a gap."""
        self._logical.write(f"{_path_of(name)}/skip")

    def test(self, name: str) -> dict[str, Any]:
        """Send a test message, and return `delivered` and `error`."""
        return dict(self._logical.write(f"{_path_of(name)}/test").data or {})


def _path_of(name: str) -> str:
    if not name or "/" in name:
        raise InvalidArgument('the name of a subscription must not be empty or contain "/"', field="name")
    return f"{_SUBSCRIPTIONS}/{name}"
