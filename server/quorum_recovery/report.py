"""Formats recovery reports and plans, as text and as JSON data."""

from collections.abc import Sequence
from typing import Any

from holdfast.cluster.raft.recovery import Plan, Survivor, SurvivorComparison
from holdfast.server.quorum_recovery.data_folders import Recovered

_GAP = "   "


def survivor_data(survivor: Survivor) -> dict[str, Any]:
    """Return a survivor as JSON data, without the digests that only the comparison needs."""
    return {
        "node_id": survivor.node_id,
        "cluster_name": survivor.cluster_name,
        "term": survivor.term,
        "last_term": survivor.last.term,
        "last_index": survivor.last.index,
        "last_digest": survivor.last.digest,
        "first_index": survivor.base.index + 1,
        "committed_index": survivor.committed,
        "applied_index": survivor.applied.index,
        "configuration_index": survivor.configuration_index,
        "members": [{"node_id": m.node_id, "voter": m.voter} for m in survivor.members],
        "vouched": survivor.log_complete,
        "recoveries": len(survivor.lineage) // 16,
        "restores_to_carry_out": [sha256 for _, sha256 in survivor.restores],
        "snapshot_files": list(survivor.files),
    }


def plan_data(plan: Plan) -> dict[str, Any]:
    """Return a plan as JSON data."""
    undecided = plan.undecided
    return {
        "cluster_name": plan.best.cluster_name,
        "recover_from": plan.best.node_id,
        "new_term": plan.term,
        "voters": plan.voters,
        "committed_index": plan.committed,
        "kept_to_index": plan.last_retained_index,
        "restore_given_up_index": plan.given_up_from or None,
        "undecided": None if undecided is None else {"first_index": undecided[0], "last_index": undecided[1]},
        "may_lose_acknowledged": plan.may_lose,
        "lacking_snapshot_files": [{"sha256": sha256, "held_by": list(held)} for sha256, held in plan.lacking],
        "given_up": [{"node_id": m.node_id, "cluster_address": m.cluster_address} for m in plan.lost],
        "survivors": [
            {
                **survivor_data(comparison.survivor),
                "role": comparison.role,
                "same_up_to_index": comparison.shared_to,
                "missing_entries": comparison.missing,
                "dropped_entries": comparison.dropped,
            }
            for comparison in plan.comparisons
        ],
    }


def recovered_data(done: Recovered) -> dict[str, Any]:
    """Return the result of a recovery as JSON data."""
    return {**plan_data(done.plan), "data_dir": str(done.data_dir), "configuration_index": done.index}


def survivor_text(survivor: Survivor) -> str:
    """Format a survivor as a table."""
    rows: list[tuple[str, object]] = [
        ("Cluster", survivor.cluster_name),
        ("Node", survivor.node_id),
        ("Log", f"to index {survivor.last.index}, term {survivor.last.term}"),
        ("Committed", f"at least to index {survivor.committed}"),
        ("Members", ", ".join(m.node_id + ("" if m.voter else " (learner)") for m in survivor.members) or "none"),
    ]
    if not survivor.log_complete:
        rows.append(("Note", "a new disk that has not caught up; it does not vote"))
    return _columns(rows)


def plan_text(plan: Plan) -> str:
    """Format a plan as a table and a summary."""
    voters = sum(comparison.role == "voter" for comparison in plan.comparisons)
    best = plan.best
    headings = ("Node", "Role", "Log Ends At", "Term", "Committed", "Missing", "Dropped", "")
    rows = [headings, tuple("-" * len(heading) for heading in headings), *map(_row, plan.comparisons)]
    facts: list[tuple[str, object]] = [
        ("Recover from", f"{best.node_id}: its log is the most complete"),
        ("Abandoned", ", ".join(member.node_id for member in plan.lost) or "nobody"),
        ("Kept", f"everything up to index {plan.committed}: it is known to be committed"),
    ]
    if plan.undecided is not None:
        first, last = plan.undecided
        facts.append(
            ("Also kept", f"index {first} to {last}: the survivors cannot tell whether these entries were acknowledged")
        )
    if any(comparison.dropped for comparison in plan.comparisons):
        facts.append(("Dropped", "entries that only other survivors have: those were never acknowledged"))
    for sha256, holders in plan.lacking:
        facts.append(
            (
                "Needed first",
                f"the snapshot file of a restore that {best.node_id} has not applied, SHA-256 {sha256}; "
                + (f"{', '.join(holders)} has it" if holders else "no survivor has it"),
            )
        )
    if plan.given_up_from:
        facts.append(("Lost", _restore_given_up(plan)))
    facts.append(("Possibly lost", _possibly_lost(plan)))
    return (
        f"Cluster {best.cluster_name}: {voters} of {plan.voters} voters survive, {plan.voters // 2 + 1} are"
        f" needed.\n\n{_columns(rows)}\n\n{_columns(facts)}"
    )


def _row(comparison: SurvivorComparison) -> tuple[object, ...]:
    survivor = comparison.survivor
    note = "" if survivor.log_complete else "a new disk that has not caught up"
    return (
        survivor.node_id,
        comparison.role,
        survivor.last.index,
        survivor.last.term,
        survivor.committed,
        comparison.missing,
        comparison.dropped,
        note,
    )


def _restore_given_up(plan: Plan) -> str:
    sha256 = dict(plan.best.restores)[plan.given_up_from]
    return (
        f"the restore at index {plan.given_up_from} (of the snapshot with SHA-256 {sha256}) and everything"
        f" written after it, to index {plan.best.last.index}, whether it was acknowledged or not. The data"
        " returns to its state before the restore"
    )


def _possibly_lost(plan: Plan) -> str:
    if not plan.may_lose:
        return "nothing that was acknowledged, unless members were added or removed since that log's end"
    return (
        f"writes that were acknowledged after index {plan.best.last.index}. A majority of the voters is"
        " abandoned, and the survivors cannot tell which entries only those voters had"
    )


def question(plan: Plan) -> str:
    """Return the warning that precedes the confirmation prompt."""
    restore = f"Permanently discarded: {_restore_given_up(plan)}. " if plan.given_up_from else ""
    return (
        f"{restore}{plan.best.node_id} becomes the only member of {plan.best.cluster_name}. This cannot be"
        " undone. The abandoned members must never run again with their data: move their data directories"
        " aside, or keep them switched off."
    )


def recovered_text(done: Recovered) -> str:
    """Format the operator's next steps after a recovery."""
    best = done.plan.best.node_id
    others = [
        comparison.survivor.node_id for comparison in done.plan.comparisons if comparison.survivor is not done.plan.best
    ]
    steps: list[str] = [
        f"Start {best} with its existing configuration, and unseal it. It becomes the leader automatically.",
        *(
            f"On {node}: move the data folder away, set initial_members: [] in node.yaml, start the node, and"
            f" run against {best}: holdfast operator raft join {node} CLUSTER_ADDRESS API_ADDRESS"
            for node in others
        ),
        ("Replace the abandoned members with new machines in the same way. Unseal each node once it has caught up."),
        (
            "Move the data directories of the abandoned members aside, or keep those machines switched off. They may"
            " hold writes that no survivor has."
        ),
    ]
    numbered = "\n".join(f"{number}. {step}" for number, step in enumerate(steps, 1))
    return f"{best} is the only member now (index {done.index}, term {done.plan.term}).\n\n{numbered}"


def _columns(rows: Sequence[Sequence[object]]) -> str:
    texts = [[str(cell) for cell in row] for row in rows]
    widths = [max(len(row[column]) for row in texts) for column in range(len(texts[0]))]
    return "\n".join(
        _GAP.join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in texts
    )
