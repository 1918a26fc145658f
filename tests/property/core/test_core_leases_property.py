"""Leases against a reference model, under any order of issuing, renewal, revocation and expiry.

Despite leader changes and engine failures, the live leases match the model within the documented bound.
"""

import asyncio
from dataclasses import dataclass
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.node.engines import engine_node
from support.node.leases import issue_lease, live_credentials, mount_lease_engine
from support.pytest_plugins.examples import examples

from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound

ROLES = {"short": (60, 300), "long": (600, 3600)}


@dataclass
class Held:
    """A lease in the model."""

    lease_id: str
    role: str
    token: int
    issued: float
    expires: float
    revoked: bool = False


class Leases(RuleBasedStateMachine):
    """Time only passes by `advance`; after each rule the leader does all that is due."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.rig = engine_node(LeaseEngine())
        self.held: dict[str, Held] = {}
        self.tokens: list[tuple[str, int | None, bool]] = []
        self.run(self.begin())

    def run(self, work: Any) -> Any:
        return self.loop.run_until_complete(work)

    async def begin(self) -> None:
        await mount_lease_engine(self.rig)
        for role, (ttl, longest) in ROLES.items():
            await self.rig.ask("update", f"lease/config/{role}", {"ttl": ttl, "max_ttl": longest})
        self.tokens.append((self.rig.token, None, True))

    def teardown(self) -> None:
        """Check each remaining lease just before and after its expiry, which random rules would rarely hit."""
        try:
            self.to_the_end()
        finally:
            self.run(self.rig.jobs.expiration.stop())
            self.loop.close()

    def to_the_end(self) -> None:
        while lives := [held for held in self.held.values() if self.must_live(held)]:
            self.to_the_end_of(min(lives, key=lambda held: held.expires), over=False)
            self.live_leases_match_model()
            self.to_the_end_of(min(lives, key=lambda held: held.expires), over=True)
            self.live_leases_match_model()

    def to_the_end_of(self, held: Held, *, over: bool) -> None:
        left = held.expires - self.rig.time
        self.rig.jobs.advance(left + SLOT_S if over else max(0.0, left - 0.5))

    # --- the model

    def valid(self, number: int) -> bool:
        _, parent, alive = self.tokens[number]
        return alive and (parent is None or self.valid(parent))

    def may_live(self, held: Held) -> bool:
        return not held.revoked and self.valid(held.token) and self.rig.time < held.expires + SLOT_S

    def must_live(self, held: Held) -> bool:
        return not held.revoked and self.valid(held.token) and self.rig.time < held.expires

    def one_of(self, data: st.DataObject, leases: list[Held]) -> Held:
        """Choose a lease by issue order. Names are random, so draws must not depend on them."""
        return leases[data.draw(st.integers(0, len(leases) - 1))]

    # --- rules

    @initialize()
    def give_some(self) -> None:
        for role in sorted(ROLES):
            self.give_one(role, 0)

    def give_one(self, role: str, number: int) -> None:
        answer = self.run(issue_lease(self.rig, token=self.tokens[number][0], role=role))
        now = self.rig.time
        self.held[answer.data["number"]] = Held(answer.lease_id, role, number, now, now + ROLES[role][0])

    @rule(role=st.sampled_from(sorted(ROLES)), data=st.data())
    def give(self, role: str, data: st.DataObject) -> None:
        number = data.draw(st.integers(0, len(self.tokens) - 1))
        if self.valid(number):
            self.give_one(role, number)

    @rule(data=st.data())
    def make_token(self, data: st.DataObject) -> None:
        number = data.draw(st.integers(0, len(self.tokens) - 1))
        if self.valid(number) and len(self.tokens) < 8:
            made = self.run(
                self.rig.respond("update", "auth/token/create", {"policies": ["root"]}, token=self.tokens[number][0])
            )
            self.tokens.append((made.auth["client_token"], number, True))

    @rule(data=st.data())
    def revoke_token(self, data: st.DataObject) -> None:
        if len(self.tokens) > 1:
            number = data.draw(st.integers(1, len(self.tokens) - 1))
            token, parent, _ = self.tokens[number]
            if self.valid(number):
                self.run(self.rig.ask("update", "auth/token/revoke", {"token": token}))
                self.tokens[number] = (token, parent, False)

    @rule(data=st.data(), increment=st.integers(0, 1000))
    def renew(self, data: st.DataObject, increment: int) -> None:
        if not self.held:
            return
        held = self.one_of(data, list(self.held.values()))
        try:
            answer = self.run(
                self.rig.respond("update", "sys/leases/renew", {"lease_id": held.lease_id, "increment": increment})
            )
        except NotFound, FailedPrecondition:
            ended = self.rig.time >= held.issued + ROLES[held.role][1]
            assert ended or not self.must_live(held), "a lease that lives was not renewed"
            return
        assert self.may_live(held), "a lease was renewed that had ended"
        ttl, longest = ROLES[held.role]
        expected = max(1, min(increment or ttl, int(longest - (self.rig.time - held.issued))))
        assert answer.lease_duration_s == expected
        held.expires = self.rig.time + expected

    @rule(data=st.data(), sync=st.booleans())
    def revoke(self, data: st.DataObject, sync: bool) -> None:
        if self.held:
            held = self.one_of(data, list(self.held.values()))
            self.run(self.rig.ask("update", "sys/leases/revoke", {"lease_id": held.lease_id, "sync": sync}))
            held.revoked = True

    @rule(role=st.sampled_from(sorted(ROLES)))
    def revoke_prefix(self, role: str) -> None:
        self.run(self.rig.ask("update", f"sys/leases/revoke-prefix/lease/creds/{role}"))
        for held in self.held.values():
            held.revoked = held.revoked or held.role == role

    @rule(seconds=st.integers(1, 200))
    def advance(self, seconds: int) -> None:
        self.rig.jobs.advance(seconds)

    @rule(data=st.data(), over=st.booleans())
    def advance_to_expiry(self, data: st.DataObject, over: bool) -> None:
        """Advance to the last moment at which a lease must be valid, or the first at which it must be revoked."""
        lives = [held for held in self.held.values() if self.must_live(held)]
        if lives:
            self.to_the_end_of(self.one_of(data, lives), over=over)

    @rule()
    def another_leader(self) -> None:
        self.run(self.rig.jobs.expire_leases())
        self.rig.jobs.restart_expiration()
        self.run(self.rig.jobs.expire_leases())
        self.rig.jobs.advance(GRACE_S)

    @rule()
    def tidy(self) -> None:
        self.run(self.rig.ask("update", "sys/leases/tidy"))

    # --- invariants

    @invariant()
    def live_leases_match_model(self) -> None:
        try:
            self.run(self.rig.jobs.expire_leases())
        except HoldfastError as problem:
            raise AssertionError("the keeper failed") from problem
        live = self.run(live_credentials(self.rig))
        assert {number for number, held in self.held.items() if self.must_live(held)} <= live
        assert live <= {number for number, held in self.held.items() if self.may_live(held)}
        count = self.run(self.rig.ask("read", "sys/leases/count", {"type": "all"}))["lease_count"]
        assert count == len(live)


TestLeases = Leases.TestCase
TestLeases.settings = settings(max_examples=examples(40), stateful_step_count=30, deadline=None)
