"""Bugs in the schedule of the agent's inputs."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_SCHEDULE = "client/renewal/schedule.py"
_TESTS = ("tests/property/client/test_agent_schedule.py::test_broken_input_affects_no_other",)

SHARED_OUTAGE = Mutant(
    "agent_takes_one_outage_for_the_clusters",
    "one unreachable database stops the requests of all later secrets, whose credentials then expire",
    Edit(
        _SCHEDULE,
        "Graph.fail",
        "source.fail(error, now_s)",
        "source.fail(error, now_s)\n"
        "if isinstance(error, Unavailable):\n"
        "    for later in list(self.inputs.values())[list(self.inputs).index(key) + 1 :]:\n"
        "        later.postpone(source.due_s + 60)",
    ),
    _TESTS,
)

MUTANTS = (
    SHARED_OUTAGE,
    Mutant(
        "agent_renders_a_denied_lease",
        "a leased secret is written again after access to it was denied",
        Edit(_SCHEDULE, "Graph.fail", "if isinstance(error, _DENIALS): ...\nelse: ...", "if False: ...\nelse: ..."),
        _TESTS,
    ),
    Mutant(
        "agent_renders_an_expired_lease",
        "a password is written again after its lease has ended",
        Edit(_SCHEDULE, "Input.succeed", "self.usable_until_s = value.expires_s", "self.usable_until_s = math.inf"),
        _TESTS,
    ),
)
