"""Self-initialization bugs: a cluster is founded, or serves, without the evidence for it."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_TESTS = "tests/unit/server/initialization/test_founding.py::test_"

MUTANTS = (
    Mutant(
        "founding_ignores_contact",
        "a node that lost its volume founds a second cluster beside its peers",
        Edit("server/assembly/machine.py", "_accepts", "later.leader.survey.contacts.note(node_id)", "pass"),
        (f"{_TESTS}contact_prevents_self_initialization_across_restarts_but_not_manual_init",),
    ),
    Mutant(
        "founding_without_voters",
        "a new cluster acknowledges writes that only its founder can serve",
        Edit("server/initialization/voters.py", "expect_voters", "len(node_ids) > 1", "False"),
        (f"{_TESTS}restarted_founder_still_waits_for_its_voters",),
    ),
    Mutant(
        "founding_with_unusable_target",
        "a share that is not mounted counts as having no backups",
        Edit("server/initialization/backups.py", "_inspect", "target.check_writable()", "pass"),
        (f"{_TESTS}target_that_cannot_be_created_prevents_founding",),
    ),
)
