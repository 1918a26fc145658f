"""The objects that commands act on. Each case gets its own, which exists, is missing, or has ended."""

import enum
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from support.vault.vault_snapshots import Api

POLICY = 'path "kv2/*" {\n  capabilities = ["read"]\n}\n'
PASSWORD = "long-enough"
_UNKNOWN = "A" * 24


class State(enum.StrEnum):
    """The state of an object before the command runs."""

    EXISTS = "exists"
    MISSING = "missing"
    ENDED = "ended"


class Place(NamedTuple):
    """Where an object is created."""

    api: Api
    name: str
    directory: Path


Variables = dict[str, str]


class Kind(NamedTuple):
    """A kind of object. Paths may have the variables that `create` returns, and $NAME."""

    create: Callable[[Place], Variables]
    end: Callable[[Api, Variables], object] | None = None
    probes: tuple[str, ...] = ()
    """The requests that show its state: a path to read, or a path and one parameter to write."""
    missing: Mapping[str, str] = {}
    """The variables of an object that never existed."""


def prepare(api: Api) -> None:
    """Create what all cases share."""
    api.write("sys/mounts/kv1", type="kv", options={"version": "1"})
    api.write("sys/mounts/kv2", type="kv", options={"version": "2"})
    api.write("sys/mounts/transit", type="transit")
    api.write("sys/mounts/ssh", type="ssh")
    api.write("ssh/roles/otp", key_type="otp", default_user="deploy", cidr_list="127.0.0.0/8")
    api.write("sys/auth/userpass", type="userpass")
    api.write("sys/policies/acl/reader", policy=POLICY)
    api.write("auth/token/roles/aliases", allowed_entity_aliases=["*"], allowed_policies=["reader"])


def _writing(path: str, **body: object) -> Callable[[Place], Variables]:
    def create(place: Place) -> Variables:
        place.api.write(path.replace("$NAME", place.name), **body)
        return {}

    return create


def _deleting(path: str) -> Callable[[Api, Variables], object]:
    return lambda api, variables: api.call("DELETE", path.replace("$NAME", variables["NAME"]))


def _secret(place: Place) -> Variables:
    for value in ("first", "second"):
        data = {"a": value, "list": ["x", 1], "map": {"k": None}, "ttl": 3600, "empty": ""}
        place.api.write(f"kv2/data/{place.name}/db", data=data)
    return {}


def _token(place: Place) -> Variables:
    auth = place.api.write("auth/token/create", policies=["reader"], ttl="1h", meta={"team": "web"})["auth"]
    return {"TOKEN": auth["client_token"], "ACCESSOR": auth["accessor"]}


def _wrapped(place: Place) -> Variables:
    response = place.api.call("POST", "sys/wrapping/wrap", {"a": "b"}, headers={"X-Vault-Wrap-TTL": "1h"})
    return {"TOKEN": response["wrap_info"]["token"]}


def _lease(place: Place) -> Variables:
    role = {"key_type": "otp", "default_user": "deploy", "cidr_list": "127.0.0.0/8"}
    place.api.write(f"ssh/roles/{place.name}", **role)
    return {"LEASE": place.api.write(f"ssh/creds/{place.name}", ip="127.0.0.1")["lease_id"]}


def _device(place: Place) -> Variables:
    place.api.write(f"sys/audit/{place.name}", type="file", options={"file_path": str(place.directory / "audit")})
    return {}


def _revoke(api: Api, variables: Variables) -> object:
    return api.write("auth/token/revoke", token=variables["TOKEN"])


KINDS = {
    "nothing": Kind(lambda _: {}),
    "secret": Kind(_secret, _deleting("kv2/data/$NAME/db"), ("kv2/data/$NAME/db", "kv2/metadata/$NAME/db")),
    "plain secret": Kind(_writing("kv1/$NAME/db", a="b", n=1), _deleting("kv1/$NAME/db"), ("kv1/$NAME/db",)),
    "entity": Kind(
        _writing("identity/entity/name/$NAME", policies=["reader"]),
        _deleting("identity/entity/name/$NAME"),
        ("identity/entity/name/$NAME",),
    ),
    "token": Kind(
        _token, _revoke, ("auth/token/lookup token=$TOKEN",), {"TOKEN": f"hvs.{_UNKNOWN}", "ACCESSOR": _UNKNOWN}
    ),
    "wrapping token": Kind(
        _wrapped,
        lambda api, variables: api.write("sys/wrapping/unwrap", token=variables["TOKEN"]),
        ("sys/wrapping/lookup token=$TOKEN",),
        {"TOKEN": f"hvs.{_UNKNOWN}"},
    ),
    "lease": Kind(
        _lease,
        lambda api, variables: api.write("sys/leases/revoke", lease_id=variables["LEASE"], sync=True),
        ("sys/leases/lookup lease_id=$LEASE",),
        {"LEASE": f"ssh/creds/otp/{_UNKNOWN}"},
    ),
    "policy": Kind(
        _writing("sys/policies/acl/$NAME", policy=POLICY),
        _deleting("sys/policies/acl/$NAME"),
        ("sys/policies/acl/$NAME",),
    ),
    "engine": Kind(
        _writing("sys/mounts/$NAME", type="kv"),
        _deleting("sys/mounts/$NAME"),
        ("sys/mounts/$NAME", "sys/mounts/$NAME-moved"),
    ),
    "auth method": Kind(
        _writing("sys/auth/$NAME", type="userpass"),
        _deleting("sys/auth/$NAME"),
        ("sys/auth/$NAME", "sys/auth/$NAME-moved"),
    ),
    "user": Kind(
        _writing("auth/userpass/users/$NAME", password=PASSWORD, token_policies=["reader"]),
        _deleting("auth/userpass/users/$NAME"),
    ),
    "audit device": Kind(_device, _deleting("sys/audit/$NAME"), ("sys/audit",)),
}


def create(kind: Kind, state: State, place: Place) -> Variables:
    """Bring an object into a state, and return the variables that name it."""
    variables = {"NAME": place.name, **(kind.missing if state is State.MISSING else kind.create(place))}
    if state is State.ENDED:
        assert kind.end is not None
        kind.end(place.api, variables)
    return variables


def remove(place: Place) -> None:
    """Remove what a case may have left in the lists of mounts, devices and policies, which later cases print."""
    for table in ("mounts", "auth", "audit", "policies/acl"):
        for name in (place.name, f"{place.name}-moved"):
            place.api.request("DELETE", f"sys/{table}/{name}")
