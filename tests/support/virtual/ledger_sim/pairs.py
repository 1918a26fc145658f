"""Pairs of changes to the same objects on both sides of a failover, and what must hold after `unsent apply`."""

import random
from functools import partial

from support.virtual.ledger_sim import objects
from support.virtual.ledger_sim.interruptions import run_command
from support.virtual.ledger_sim.ledger import World
from support.virtual.replication_sim.environment import Violation
from support.virtual.restored_sites import read
from support.virtual.simulated_sites import DR, Site

_UNSENT = f"{DR}/unsent"
_NEW_POLICY = "sys/policies/acl/new"

Facts = dict[tuple[objects.SharedObject, str], object]


class Pairs:
    """Call `create` before the fork, `change` at each side, and `check_and_force` after a plain `unsent apply`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(repr(world.rng.getstate()))  # so that the other steps of a seed stay the same
        self._password = objects.Password(world.accounts)
        self._objects = [
            *(objects.Secret(f"pair{number}") for number in range(4)),
            objects.PlainSecret(),
            objects.Policy(),
            objects.Identity("entity"),
            objects.Identity("group"),
            self._password,
        ]
        self._changed: dict[str, Facts] = {}
        """The facts that each side has changed, by the cluster's name."""

    async def create(self, london: Site) -> None:
        await london.write("secret/rotators/default", type="password")
        for one in self._objects:
            await one.create(london)

    async def change(self, site: Site) -> None:
        before = await self._observe(site)
        for one in self._objects:
            if self._rng.random() < (0.3 if one is self._password else 0.8):
                name, change = self._rng.choice(list(one.list_changes(site).items()))
                self._world.trace.add(f"{site.cluster}: {name} {one.path}")
                self._world.counts["changes in pairs"] += 1
                await change(site)
        after = await self._observe(site)
        self._changed[site.cluster.name] = {fact: value for fact, value in after.items() if before[fact] != value}
        if site.cluster.name == "london":
            await site.write(_NEW_POLICY, policy="# new")

    async def check_and_force(self, london: Site, paris: Site) -> None:
        facts = await self._observe(paris)
        for (one, name), value in self._changed["paris"].items():
            if facts[one, name] != value:
                raise Violation(f"undone: without -force, '{name}' of {one.path} is no longer the new primary's")
        if await objects.find(paris, _NEW_POLICY):
            raise Violation("revived: a plain `unsent apply` has added a policy")
        await self._check_in_effect_or_listed(london, facts)
        for path in ("secret", "plain", "identity", "sys/policies"):
            await run_command(
                self._world, partial(london.write, _UNSENT, path=path, force=True, confirm=True), paris, london
            )
        await self._check_in_effect_or_listed(london, await self._observe(paris))
        if not await self._password.works(paris):
            raise Violation("lost: the password that the secret serves does not work")
        if findings := (await read(paris, "sys/diagnostics"))["findings"]:
            raise Violation(f"inconsistent: {findings}")

    async def _check_in_effect_or_listed(self, london: Site, facts: Facts) -> None:
        listed = {change["path"] for change in (await read(london, _UNSENT))["changes"]}
        for (one, name), value in self._changed["london"].items():
            if facts[one, name] != value and one.path not in listed:
                raise Violation(f"unlisted: '{name}' of {one.path} is neither applied nor listed")
        for (one, name), value in facts.items():
            if (name, value) in (("is indexed", False), ("value", {"value": "untested"})):
                raise Violation(f"inconsistent: '{name}' of {one.path} is {value}")

    async def _observe(self, site: Site) -> Facts:
        return {(one, name): value for one in self._objects for name, value in (await one.observe(site)).items()}
