"""Reads every name that a list returns, in the states of an area's script and after their objects have ended.

The lists come from the router. No background job runs, so an object that has ended is still stored.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from support.virtual.races.script import Recording, record
from support.virtual.races.steps import Step, listing, read, write
from support.virtual.races.world import World

from holdfast.core.mounts.router import MountedEngine
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.request import Operation
from holdfast.proto.errors import HoldfastError, NotFound

DELAYS_S = (0, 2 * 3600, 400 * 86_400)
"""How long after a request its lists are read."""

_MANAGED_CERTIFICATE = ("certificates/<key>/latest", "pending/<key>", "deleted/<key>")

READERS: Mapping[str, Sequence[Step]] = {
    "auth/token/accessors": [write("lookup-accessor", accessor="<key>")],
    "sys/leases/lookup/{prefix...}": [write("lookup", lease_id="<rest><key>")],
    "sys/control-group/pending": [write("request", accessor="<key>")],
    "auth/approle/role/{role_name}/secret-id": [write("<list>-accessor/lookup", secret_id_accessor="<key>")],
    "auth/aws/config/certificates": [read("config/certificate/<key>")],
    "auth/aws/roles": [read("role/<key>")],
    "auth/gcp/roles": [read("role/<key>")],
    **{f"gcp/{kind}s": [read(f"{kind}/<key>")] for kind in ("roleset", "static-account", "impersonated-account")},
    **{f"pki/{route}": [read("cert/<key>")] for route in ("certs", "certs/detailed", "certs/revoked")},
    "pki/eab": [],
    "pki/issuers": [read("issuer/<key>")],
    "pki/keys": [read("key/<key>")],
    "pki/managed/certificates": [read(f"managed/{path}") for path in _MANAGED_CERTIFICATE],
    "ssh/issuers": [read("issuer/<key>")],
    "transform/transformations": [read("transformation/<key>")],
    "transit/versions": [read("keys/<key>")],
}
"""By route, the requests of which one must succeed, relative to the mount. The default is `<list>/<key>`.

An EAB key has no read."""


class ListRoute(NamedTuple):
    mount: MountedEngine
    pattern: str

    @property
    def name(self) -> str:
        """The route in a mount that is named after its type."""
        prefix = {"system": self.mount.path, "auth": f"auth/{self.mount.engine.type}/"}
        return (prefix.get(self.mount.kind, f"{self.mount.engine.type}/") + self.pattern).removesuffix("/")

    def paths(self, script_paths: Sequence[str]) -> set[str]:
        """Return the route's paths in its mount, with the names that the script uses."""
        pattern = re.sub(r"/?{\w+\.\.\.}$", "", self.pattern)
        named, brace, rest = pattern.rpartition("}")
        if not brace:
            return {pattern}
        expression = re.escape(self.mount.path) + "(" + re.sub(r"{\w+}", "[^/]+", named + brace) + ")"
        return {found[1] + rest for path in script_paths if (found := re.match(expression, path))}


def list_routes(mounts: Sequence[MountedEngine]) -> Iterator[ListRoute]:
    """Yield the routes that have a list."""
    for mount in mounts:
        yield from (ListRoute(mount, spec.pattern) for spec in mount.specs if Operation.LIST in spec.operations)


class ListReader:
    """Collects its findings over any number of scripts."""

    def __init__(self) -> None:
        self.declared: set[str] = set()
        """The list routes of all mounts."""
        self.sampled: set[str] = set()
        """The list routes that have returned a name."""
        self.unreadable: dict[str, str] = {}
        """By list route, the first name that could not be read."""

    async def run(self, world: World, script: Sequence[Step]) -> None:
        recordings = await record(world, script)
        for one in recordings:
            assert one.step.may_fail or not isinstance(one.outcome, HoldfastError), f"{one.step}: {one.outcome}"
        script_paths = [one.step.path for one in recordings]
        core = world.leader.running_node().requests.core
        for recording in (one for one in recordings if one.written or one.step.path.startswith("sys/join")):
            for delay_s in DELAYS_S:
                await world.restore(replace(recording.after, now_s=recording.after.now_s + delay_s))
                for route in list_routes(core._router.mounted(await mount_table(core.transaction(), ROOT), ROOT)):
                    self.declared.add(route.name)
                    for path in route.paths(script_paths) if _may_change(recording, route) else ():
                        await self._read_list(world, route, path, "")

    async def _read_list(self, world: World, route: ListRoute, path: str, rest: str) -> None:
        folder = f"{path}/{rest}".strip("/")
        listed = await world.send(listing((route.mount.path + folder).rstrip("/")), world.leader)
        if isinstance(listed, HoldfastError):
            if rest or not isinstance(listed, NotFound):
                self.unreadable.setdefault(route.name, f"{folder}: {listed}")
            return
        for key in (listed.data or {}).get("keys") or ():
            self.sampled.add(route.name)
            if key.endswith("/") and route.pattern.endswith("...}"):
                await self._read_list(world, route, path, rest + key)
                continue
            values = {"<list>": folder, "<rest>": rest, "<key>": key}
            steps = [step.resolve(values) for step in READERS.get(route.name, [read("<list>/<key>")])]
            steps = [replace(step, path=route.mount.path + step.path.strip("/")) for step in steps]
            outcomes = [await world.send(step, world.leader) for step in steps]
            if steps and all(isinstance(outcome, HoldfastError) or not outcome.data for outcome in outcomes):
                self.unreadable.setdefault(route.name, f"{steps[0]}: {outcomes[0]}")


def _may_change(recording: Recording, route: ListRoute) -> bool:
    """Any request may create or end a token or a lease. Other lists are read after a write to their mount."""
    is_shared = route.mount.path in ("auth/token/", "sys/leases/", "sys/control-group/")
    return is_shared or f"{recording.step.path}/".startswith(route.mount.path)
