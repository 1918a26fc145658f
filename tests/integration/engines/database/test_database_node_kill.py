"""A node that is killed or paused between creating a user and storing its lease leaves no orphaned user."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from signal import SIGCONT, SIGSTOP

import psycopg
import pytest
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, eventually, running_cluster
from support.servers.postgres import ADMIN, CREATION, PASSWORD, Postgres, postgres

from holdfast.client import errors
from holdfast.client.local import LocalNode
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.side_effects import CONFIRMED_S, SIDE_EFFECT_S

UNDONE_S = CONFIRMED_S + GRACE_S + 2 * SLOT_S + 60
"""The time limit, from the request, for dropping an orphaned user.

The last term allows for elections and for a retry on a busy machine.
"""

WAIT = "SELECT pg_advisory_xact_lock(1)"
"""The role statement that `held_up` blocks."""


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


@pytest.fixture(scope="module")
def running(server: Postgres) -> Iterator[Running]:
    with running_cluster(prepare=lambda cluster: extend_election_timeouts(cluster.nodes)) as running:
        with running.client() as client:
            client.logical.write("sys/mounts/database", {"type": "database"})
            client.logical.write("database/config/postgresql", server.config)
        yield running


@contextmanager
def held_up(server: Postgres) -> Iterator[None]:
    """Block user creation at WAIT until the block ends."""
    where = {"host": "127.0.0.1", "port": server.port, "dbname": "postgres"}
    with psycopg.connect(**where, user=ADMIN, password=PASSWORD, autocommit=True) as session:
        session.execute("SELECT pg_advisory_lock(1)")
        yield


def asked(running: Running, server: Postgres, creation: str) -> tuple[LocalNode, threading.Thread, list[str]]:
    """Start a user creation that the database blocks. Return the leader, the retrying requester and the username."""
    given: list[str] = []

    def ask() -> None:
        try:
            with running.client(timeout_s=60) as client:
                given.append(client.logical.read("database/creds/slow").data["username"])
        except errors.HoldfastError:
            pass

    with running.client() as client:
        role = {"db_name": "postgresql", "creation_statements": creation, "default_ttl": "1h"}
        client.logical.write("database/roles/slow", role)
    leader = running.cluster.wait_serving()
    thread = threading.Thread(target=ask)
    thread.start()
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'"
    eventually(lambda: server.sql(waiting) != [(0,)], "the database holds the act up")
    return leader, thread, given


@pytest.mark.slow
def test_a_user_whose_node_is_killed_before_the_lease_is_confirmed_is_dropped(
    running: Running, server: Postgres
) -> None:
    with held_up(server):
        leader, thread, given = asked(running, server, f"{CREATION} COMMIT; {WAIT}")
        made = server.users()
        assert made, "the user is there, and nobody was given it"
        leader.kill()
    thread.join()
    eventually(lambda: made.isdisjoint(server.users()), "the user is dropped", UNDONE_S)
    running.restart([leader])
    eventually(lambda: server.users() == set(given), "what is left was given to somebody", UNDONE_S)


@pytest.mark.slow
def test_paused_node_creates_no_user_after_deadline(running: Running, server: Postgres) -> None:
    before = server.users()
    with held_up(server):
        leader, thread, given = asked(running, server, f"{WAIT}; {CREATION}")
        leader.signal(SIGSTOP)
    try:
        sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'holdfast' AND state <> 'idle'"
        eventually(
            lambda: server.sql(sessions) == [(0,)], "the database ends the silent session", 2 * SIDE_EFFECT_S + 10
        )
        thread.join()
    finally:
        leader.signal(SIGCONT)
    eventually(lambda: server.users() == before | set(given), "nobody is there but who was given", UNDONE_S)
