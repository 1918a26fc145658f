"""How `holdfast kv` prints secrets and their metadata."""

from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.output.formats import pairs, section, table, timestamp
from holdfast.client.cli.output.names import with_name
from holdfast.client.cli.output.responses import envelope
from holdfast.client.durations import format_duration
from holdfast.proto.errors import NotFound

if TYPE_CHECKING:
    from holdfast.client.logical_response import LogicalResponse
    from holdfast.client.results import KvAuthor, KvMetadata, KvSecret, KvVersion


def show_secret(app: App, secret: KvSecret) -> None:
    """Print a version of a secret with its metadata. Then raise NotFound if it is deleted or destroyed."""
    value = envelope(None, {"data": secret.data, "metadata": _secret_metadata(secret)})
    app.show(value, lambda: _secret_text(secret))
    if secret.data is None:
        raise NotFound(explain_missing_data(secret))


def show_unversioned(app: App, response: LogicalResponse) -> None:
    """Print a secret of a KV version 1 mount."""
    data = response.data or {}
    text = pairs(data)
    heading = section("Data", max(len(line) for line in text.splitlines()))
    app.show(envelope(response, data), lambda: f"{heading}\n{text}")


def show_metadata(app: App, stored: KvMetadata, field: str) -> None:
    """Print a secret's metadata, or one field of it."""
    facts = _metadata_facts(stored)
    if field:
        app.show_field(facts, field)
    else:
        app.show(envelope(None, facts), lambda: _metadata_text(facts))


def _secret_metadata(secret: KvSecret) -> dict[str, Any]:
    """Return a secret's metadata as it appears in JSON output."""
    return {
        "created_time": timestamp(secret.created_time),
        "custom_metadata": dict(secret.custom_metadata) or None,
        "deletion_time": timestamp(secret.deletion_time) or "",
        "destroyed": secret.destroyed,
        "version": secret.version,
    }


def show_version(app: App, written: KvVersion, field: str) -> None:
    """Print the version that was written, or one field of it."""
    facts = {
        "created_time": timestamp(written.created_time),
        "deletion_time": timestamp(written.deletion_time) or "",
        "destroyed": written.destroyed,
        "version": written.version,
    }
    if field:
        app.show_field(facts, field)
    else:
        app.show(envelope(None, facts), lambda: pairs(facts | {"deletion_time": written.deletion_time}))


def explain_missing_data(secret: KvSecret) -> str:
    """Explain why a version has no data, and whether it can be restored."""
    if secret.destroyed:
        return f"version {secret.version} is destroyed and cannot be restored."
    return f"version {secret.version} is deleted; restore it with `holdfast kv undelete -versions={secret.version}`."


def _secret_text(secret: KvSecret) -> str:
    facts = pairs({key: value for key, value in _secret_metadata(secret).items() if value not in (None, "")})
    parts = [("Metadata", facts)]
    if secret.data is not None:
        parts.append(("Data", pairs(secret.data)))
    width = max(len(line) for line in facts.splitlines())
    return "\n\n".join(f"{section(title, width)}\n{text}" for title, text in parts)


def _metadata_facts(stored: KvMetadata) -> dict[str, Any]:
    return {
        "cas_required": stored.cas_required,
        "created_time": timestamp(stored.created_time),
        "current_version": stored.current_version,
        "custom_metadata": dict(stored.custom_metadata) or None,
        "delete_version_after": format_duration(stored.delete_version_after),
        "last_updated_by": _author(stored.last_updated_by),
        "max_versions": stored.max_versions,
        "oldest_version": stored.oldest_version,
        **({"readable_names": dict(stored.readable_names)} if stored.readable_names else {}),
        "updated_time": timestamp(stored.updated_time),
        "versions": {
            str(version.version): {
                "created_time": timestamp(version.created_time),
                "deletion_time": timestamp(version.deletion_time) or "",
                "destroyed": version.destroyed,
                "created_by": _author(version.created_by),
                "deleted_by": _author(version.deleted_by),
            }
            for version in stored.versions
        },
    }


def _metadata_text(facts: dict[str, Any]) -> str:
    names = facts.get("readable_names", {})
    facts = facts | {"last_updated_by": _actor(facts["last_updated_by"], names), "readable_names": None}
    general = pairs({key: value for key, value in facts.items() if key != "versions" and value is not None})
    headings = ["Version", "Created", "Deleted", "Destroyed", "Created By", "Deleted By"]
    rows = [
        [
            number,
            facts_of["created_time"],
            facts_of["deletion_time"] or None,
            facts_of["destroyed"],
            _actor(facts_of["created_by"], names),
            _actor(facts_of["deleted_by"], names),
        ]
        for number, facts_of in facts["versions"].items()
    ]
    width = max(len(line) for line in general.splitlines())
    parts = [("Metadata", general), ("Versions", table(headings, rows))]
    return "\n\n".join(f"{section(title, width)}\n{text}" for title, text in parts)


def _author(author: KvAuthor | None) -> dict[str, str] | None:
    return None if author is None else {name: value for name, value in vars(author).items() if value}


def _actor(author: dict[str, str] | None, names: dict[str, str]) -> str | None:
    """Name an author. The importer of a version did not write it."""
    if author is None:
        return None
    entity_id = author.get("entity_id", "")
    name = with_name(author.get("actor") or entity_id, names.get(entity_id)) or None
    return f"imported by {name}" if author.get("operation") == "import" else name
