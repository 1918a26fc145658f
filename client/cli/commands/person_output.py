"""Formats the responses of `sys/person-removal` as text."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.client.cli.commands.audit_search import log_table, short_time

_Data = Mapping[str, Any]

_UNKNOWN_OWNER = {
    "orphan_token": "orphan token",
    "access_key": "access key",
    "secret_id": "secret ID",
    "rotation": "rotation",
    "batch_token_lease": "batch token lease",
}


def title_of(person: _Data) -> str:
    """Return a person's readable name beside their ID."""
    namespace = f" in {person['namespace']}" if person["namespace"] else ""
    return f"{person['readable_name'] or 'the entity'} ({person['id']}{namespace})"


def is_removed(person: _Data) -> bool:
    """Return whether a person's removal is in effect. The previous release's nodes report only `disabled`."""
    return bool(person.get("removed", person["disabled"]))


def format_matches(matches: Sequence[_Data]) -> str:
    """Format the entities that have the same name."""
    rows = [
        [
            one["id"],
            one["readable_name"] or one["name"],
            one["namespace"] or "/",
            " ".join(one["auth_methods"]),
            one["matched_by"],
            _describe_state(one),
        ]
        for one in matches
    ]
    return log_table(["ID", "Name", "Namespace", "Auth Methods", "Matched By", "State"], rows)


def _describe_state(person: _Data) -> str:
    if person.get("removed"):
        return "removed"
    return "deleted" if person.get("deleted") else "disabled" if person["disabled"] else "active"


def format_remaining(remaining: Sequence[_Data]) -> str:
    """Format entities, accounts and creations that still have access."""
    rows = [
        [
            one["kind"].replace("_", " "),
            one["id"],
            one["name"],
            "" if one["path"] == one["id"] else one["path"],
            short_time(one["expire_time"]) if one["expire_time"] else "",
            one["cluster"],
        ]
        for one in remaining
    ]
    return log_table(["Kind", "ID", "Name", "Path", "Expires", "Cluster"], rows)


def format_preview(preview: _Data, *, revokes_created: bool) -> str:
    """Format what a removal would revoke, and what it would leave."""
    person = preview["person"]
    totals = preview["totals"]
    methods = ", ".join(person["auth_methods"]) or "no auth method"
    summary = (
        f"Person: {title_of(person)}, with {methods}; {_describe_state(person)}\n"
        f"A removal rejects their logins, revokes {_count(totals['tokens'], 'token')} with their children and"
        f" {_count(totals['leases'], 'lease')}, and deletes {_count(totals['subscriptions'], 'subscription')}."
    )
    sections = [summary]
    if tokens := preview["tokens"]:
        rows = [[one["path"], one["accessor"], _expiry(one)] for one in tokens]
        sections.append(log_table(["Token From", "Accessor", "Expires"], rows))
    if leases := preview["leases"]:
        sections.append(log_table(["Lease", "Expires"], [[one["lease_id"], _expiry(one)] for one in leases]))
    if subscriptions := preview["subscriptions"]:
        sections.append(log_table(["Subscription"], [[path] for path in subscriptions]))
    sections += [
        _format_similar(preview),
        _format_created(preview, revokes_created=revokes_created),
        _format_not_recalled(preview.get("not_recalled") or ()),
        *_format_exposure(preview),
    ]
    return "\n\n".join(filter(None, sections))


def _format_exposure(preview: _Data) -> list[str]:
    """Return the sections on what a person may have copied, and on what cannot be known."""
    return [
        _format_batch_tokens(preview),
        _format_secrets(preview),
        _format_certificates(preview),
        "\n".join(f"Not known: {doubt}." for doubt in _list_doubts(preview)),
    ]


def format_progress(status: _Data) -> str:
    """Format what a removal is doing, in one line."""
    revoked = status["revoked"]
    match status["state"]:
        case "scanning":
            return f"Searching for their tokens and leases: {status['scanned']:,} records so far"
        case "revoking":
            return f"Revoking: {_count(revoked['tokens'], 'token')} so far"
        case "waiting_for_leases":
            failing = sum(bool(lease["failed_attempts"]) for lease in status["pending_leases"])
            return "Waiting for their leases to be revoked" + (
                f": {failing} failed, and will be retried" * bool(failing)
            )
        case "waiting_for_clusters":
            return f"Waiting for {', '.join(status['unconfirmed_clusters'])}"
        case "incomplete" if not status["unreadable"]:
            return "Some access may still be theirs"
        case "incomplete":
            return (
                f"{_count(status['unreadable'], 'record')} could not be read: see `holdfast operator diagnose`, and"
                " repeat the removal after the repair"
            )
    return str(status["state"])


def format_status(status: _Data, preview: _Data | None = None) -> str:
    """Format the result of a removal, or how far it has come. preview: from after the removal."""
    not_recalled = [*status.get("not_recalled", ()), *((preview or {}).get("not_recalled") or ())]
    sections = [_format_summary(status)]
    if remaining := status["remaining"]:
        sections.append(
            "These KEEP their access. Remove each entity, delete each account, and add -revoke-created for the rest;"
            f" or name an ID in -keep. Then repeat `holdfast person remove`:\n{format_remaining(remaining)}"
        )
    sections += [_format_not_recalled(not_recalled), *(_format_exposure(preview) if preview else ())]
    return "\n\n".join(filter(None, sections))


def _format_summary(status: _Data) -> str:
    person = status["person"]
    revoked = status["revoked"]
    if not is_removed(person):
        summary = f"{title_of(person)} was restored after their removal."
    elif status["state"] == "complete":
        summary = f"Removed {title_of(person)}."
    else:
        summary = (
            f"Locked out {title_of(person)}, but the removal is not complete. {format_progress(status)}.\n"
            f"Follow it with `holdfast person status {person['id']}`."
        )
    counts = [_count(revoked["tokens"], "token"), _count(revoked["leases"], "lease")]
    if status["revoke_created"]:
        counts.append(f"{revoked['created']:,} of the objects that they created")
    verb = "Revoked" if status["state"] in ("complete", "incomplete", "waiting_for_clusters") else "Revoked or queued"
    lines = [summary, f"{verb} in this cluster: {', '.join(counts)}."]
    if person.get("deleted"):
        lines.append("Their entity had been deleted, which also revokes its tokens and leases.")
    if kept := status.get("kept"):
        lines.append(f"Kept: {', '.join(kept)}.")
    lines += [f"Deleted the subscription {path}." for path in status["deleted_subscriptions"]]
    if clusters := status["unconfirmed_clusters"]:
        lines.append(f"Not confirmed by {', '.join(clusters)}: see `holdfast operator replication status`.")
    if leases := status["pending_leases"]:
        rows = [[one["lease_id"], one["failed_attempts"], one["error"]] for one in leases]
        lines += ["", log_table(["Pending Lease", "Failed Attempts", "Last Error"], rows)]
    return "\n".join(lines)


def _format_similar(preview: _Data) -> str:
    sections = []
    if similar := preview["similar_entities"]:
        advice = "Check whose each is, and remove theirs by its ID"
        sections.append(f"Entities with a similar name, which KEEP their access. {advice}:\n{format_matches(similar)}")
    if accounts := preview.get("similar_accounts"):
        table = log_table(["Account"], [[path] for path in accounts])
        sections.append(f"Unused accounts with a similar name, which KEEP their access. Delete theirs:\n{table}")
    return "\n\n".join(sections)


def _format_not_recalled(items: Sequence[_Data]) -> str:
    if not items:
        return ""
    lines = [f"- {one['what']} from {one['path']}, {_describe_end(one)}. Remedy: {one['remedy']}." for one in items]
    return "Holdfast CANNOT RECALL these, which they may still have:\n" + "\n".join(lines)


def _format_created(preview: _Data, *, revokes_created: bool) -> str:
    if not preview["created"]:
        return "Created by them: none found."
    advice = (
        "will be revoked too"
        if revokes_created
        else "may serve an application, and stay unless you add -revoke-created"
    )
    rows = [[one["kind"].replace("_", " "), one["path"], one["accessor"], _expiry(one)] for one in preview["created"]]
    return f"Created by them. These {advice}:\n" + log_table(["Kind", "Path", "Accessor", "Expires"], rows)


def _format_batch_tokens(preview: _Data) -> str:
    tokens = [one for one in preview["orphan_batch_tokens"] or () if not one.get("revocable")]
    if not tokens:
        return ""
    rows = [
        [one["path"], short_time(one["creation_time"]), _expiry(one) if one["expire_time"] else "unknown"]
        for one in tokens
    ]
    return (
        "Orphan batch tokens that they created, and that do not record it. These work until they expire, unless you"
        " end all batch tokens with"
        " `holdfast operator rekey -init -rotate-root-key`. Either way, you must revoke their leases yourself:\n"
        + log_table(["Path", "Created", "Expires"], rows)
    )


def _format_secrets(preview: _Data) -> str:
    if not preview["secrets_read"]:
        return f"Static secrets that they read: {_describe_absence(preview, 'secrets_read')}."
    rows = [[one["namespace"] + one["path"], one["count"], short_time(one["last"])] for one in preview["secrets_read"]]
    return "Static secrets that they read. Change these:\n" + log_table(["Path", "Reads", "Last"], rows)


def _format_certificates(preview: _Data) -> str:
    if not preview["certificates"]:
        return f"Certificates that they obtained: {_describe_absence(preview, 'certificates')}."
    rows = [
        [one["namespace"] + one["path"], one["count"], short_time(one["last"]), " ".join(one["serial_numbers"])]
        for one in preview["certificates"]
    ]
    table = log_table(["Path", "Count", "Last", "Serial Numbers"], rows)
    return f"Certificates that they obtained. These stay valid unless they have a lease:\n{table}"


def _describe_absence(preview: _Data, name: str) -> str:
    audit = preview["audit"]
    if preview[name] is None:
        return "UNKNOWN, because no audit log was searched"
    if not audit["complete"]:
        return "none in the part of the audit log that was searched"
    return f"none since {short_time(audit['start'])}"


def _list_doubts(preview: _Data) -> Iterator[str]:
    scan = preview["scan"]
    if not scan["finished"]:
        yield f"the search stopped after {scan['scanned']:,} records, so the lists are incomplete; a removal reads all"
    if scan["unreadable"]:
        yield f"the owner of {_count(scan['unreadable'], 'unreadable record')}: see `holdfast operator diagnose`"
    for name, total in preview["totals"].items():
        if total > len(preview[name]):
            yield f"{total - len(preview[name]):,} more entries of the list '{name}' than are shown"
    if unknown := preview["unknown_owner"]:
        counts = ", ".join(_count(count, _UNKNOWN_OWNER.get(kind, kind)) for kind, count in unknown.items())
        yield f"whether any of these is theirs, because they are imported or too old to record it: {counts}"
    if preview["orphan_batch_tokens"] is None:
        yield "their SSH certificates, identity and cloud tokens, and older batch tokens, because there is no audit log"
    for gap in preview["audit"]["gaps"]:
        period = f"from {short_time(gap['start'])} to {short_time(gap['end'])}"
        yield f"their requests to {gap['node'] or 'all nodes'} {period}: {gap['message']}"
    if preview["audit"]["truncated"]:
        yield "some of their requests, because there are too many: shorten the period with -start and -end"
    if clusters := preview["other_clusters"]:
        yield f"what they created and read at {', '.join(clusters)}: repeat the command there with -dry-run"


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _describe_end(item: _Data) -> str:
    return f"until {short_time(item['expire_time'])}" if item["expire_time"] else "without an expiry"


def _expiry(item: _Data) -> str:
    return short_time(item["expire_time"]) if item["expire_time"] else "never"
