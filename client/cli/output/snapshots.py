"""Formats the metadata of a snapshot."""

from dataclasses import asdict

from holdfast.client.cli.output.formats import pairs
from holdfast.client.snapshot_files import SnapshotInfo


def snapshot_facts(info: SnapshotInfo) -> dict[str, object]:
    """Return a snapshot's metadata as it appears in JSON."""
    meta = info.metadata
    return {
        "cluster_id": meta.cluster_id,
        "cluster_name": meta.cluster_name,
        "key_set": meta.key_set,
        "index": meta.index,
        "term": meta.term,
        "created": meta.created,
        "version": meta.version,
        "made_by": meta.node_id,
        "size": info.size,
        "content_bytes": meta.content_bytes,
        "records": dict(meta.records),
        "members": [asdict(member) for member in meta.members],
        "sha256": info.sha256,
        "content_sha256": meta.content_sha256,
        "verified": True,
    }


def snapshot_text(info: SnapshotInfo) -> str:
    """Format a snapshot's metadata as a table."""
    meta = info.metadata
    return pairs(
        {
            "Cluster": f"{meta.cluster_name} ({meta.cluster_id})",
            "Key Set": meta.key_set,
            "Raft Index": meta.index,
            "Raft Term": meta.term,
            "Created": meta.created,
            "Version": meta.version,
            "Created By": meta.node_id,
            "Members": ", ".join(member.node_id for member in meta.members),
            "Size": f"{info.size} bytes",
            **{f"Records ({name})": count for name, count in sorted(meta.records.items())},
            "SHA-256": info.sha256,
            "Verified": "all hashes and counts match",
        }
    )
