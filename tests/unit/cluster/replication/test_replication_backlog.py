"""Position lookup in the primary's replication backlog."""

from holdfast.cluster.raft.entries import Entry, Kind, Position
from holdfast.cluster.replication.backlog import Backlog


def entry(index: int, digest: bytes) -> Entry:
    return Entry(index, 1, 0, Kind.NOOP, b"", digest)


def test_backlog_position_needs_digest_and_index() -> None:
    backlog = Backlog(Position(index=4, digest=b"four"), count_max=2)
    assert backlog.knows(4, b"four")
    assert not backlog.knows(4, b"another log's")
    backlog.add([entry(5, b"five"), entry(6, b"six")], [(), ()])
    assert backlog.knows(5, b"five")
    assert not backlog.knows(5, b"another log's")
    assert not backlog.knows(7, b"seven")
    backlog.add([entry(7, b"seven")], [()])
    assert not backlog.knows(4, b"four"), "what follows it is forgotten in part"
    assert backlog.knows(5, b"five")
