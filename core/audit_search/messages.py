"""The query and the result of an audit search, as they pass between nodes and to the scanner process.

Times are strings in the audit log's format, which sort chronologically. None of these objects is stored.
"""

import enum
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

SUCCESS, DENIED, ERROR, UNKNOWN = OUTCOMES = "success", "denied", "error", "unknown"

OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN"
"""The error of a request that may or may not have taken effect."""

HASH_PREFIX = "hmac-sha256:"

STARTS_LATER = "the log starts later: the node was not running, or its older files were lost"

GROUPS_MAX = 20_000
"""The maximum number of groups that one node counts for one grouping."""


class _Message(msgspec.Struct, kw_only=True):
    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"  # the fields contain paths


class SecretReads(_Message, kw_only=True, forbid_unknown_fields=True):
    """Selects the requests that returned the value of a KV secret whose name is in a range.

    mount: the mount's path, with its namespace. accessor: finds the entries from before the mount was moved, too.
    routes: what may stand between the mount and a name, such as "data/".
    prefix: the text with which the names begin.
    after, last: the range is after < name <= last. Either may be "" for no limit.
    """

    mount: str
    accessor: str
    routes: tuple[str, ...]
    prefix: str
    after: str
    last: str

    def find_name(self, path: str, mount_point: str) -> str | None:
        """Return the name in a logged path with its namespace, if it is selected. mount_point: "" if not logged."""
        mount = mount_point or self.mount
        for route in self.routes:
            if path.startswith(mount + route):
                name = path[len(mount) + len(route) :]
                return name if self.selects(name) else None
        return None

    def selects(self, name: str) -> bool:
        """Return whether a name is in the range."""
        return name > self.after and (not self.last or name <= self.last) and name.startswith(self.prefix)


class Filter(_Message, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The conditions that an entry must meet. An empty field matches every entry.

    A node rejects a filter with a field that it does not know, instead of returning entries that do not match.

    namespace, namespace_id: the path and the ID of the namespace that is searched.
    recursive: match the entries of its descendants too.
    type: "request", "response", "event" or "any". "response" includes each request that has no response.
    path: an exact path, or a prefix followed by "*".
    other_paths: other spellings of `path`, which match too.
    below: an exact path also matches everything below it.
    child, child_paths: the full path of the namespace with which `path` begins, and the spellings of the rest.
    merged_ids: the entities that were merged into that of `entity_id`, which match too.
    accessor, token: hashes.
    network: a CIDR block.
    policy: the name of a policy that the caller had, or was limited by.
    reads: also excludes the requests that were only held for approval. The result then has only `readings`.
    """

    namespace: str = ""
    namespace_id: str = ""
    recursive: bool = True
    type: str = "response"
    path: str = ""
    other_paths: tuple[str, ...] = ()
    below: bool = False
    child: str = ""
    child_paths: tuple[str, ...] = ()
    operation: str = ""
    outcome: str = ""
    request_id: str = ""
    entity_id: str = ""
    merged_ids: tuple[str, ...] = ()
    display_name: str = ""
    accessor: str = ""
    token: str = ""
    network: str = ""
    policy: str = ""
    reads: SecretReads | None = None


class Query(_Message, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A search of the period from `start` up to, but not including, `end`.

    before: the time and the ID of an entry. Only older entries match.
    limit: the number of newest entries to return.
    full: return each entry's whole log line too.
    interval_s: the width of the histogram's buckets; 0 for no histogram.
    groupings: for each grouping, the fields by which entries are counted (`lines.GROUP_FIELDS`).
    """

    filter: Filter
    start: str
    end: str
    before: tuple[str, str] | None = None
    limit: int = 0
    full: bool = False
    interval_s: int = 0
    groupings: tuple[tuple[str, ...], ...] = ()

    @property
    def counts(self) -> bool:
        """Whether the whole period must be scanned, because the matching entries are counted."""
        return bool(self.interval_s or self.groupings or self.filter.reads)


class Entry(_Message, kw_only=True):
    """The summary of a log line. id: orders entries with equal times. line: the whole line, if requested."""

    id: str
    time: str
    type: str
    node: str
    request_id: str
    namespace: str
    operation: str
    path: str
    outcome: str
    error: str
    display_name: str
    entity_id: str
    accessor: str
    policies: tuple[str, ...]
    remote_address: str
    effects: list[dict[str, str]]
    line: bytes = b""


class Group(_Message, kw_only=True, array_like=True):
    """The number of entries with equal values in a grouping's fields, and the times of the first and the last."""

    key: tuple[Any, ...]
    count: int
    first: str
    last: str


class Readings(_Message, kw_only=True):
    """Who read which secrets on one node. Groups would repeat each path and each reader, and not fit one message.

    readers: the entity ID, the display name and the policies of each.
    secrets: by name, each reader's position in `readers`, its number of reads and the time of its last.
    """

    readers: list[tuple[str, str, tuple[str, ...]]] = []
    secrets: dict[str, list[tuple[int, int, str]]] = {}


class GapReason(enum.StrEnum):
    """Why a result may lack entries."""

    UNREACHABLE = "unreachable"
    SEALED = "sealed"
    OLDER_RELEASE = "older_release"
    BUSY = "busy"
    NO_FILE_DEVICE = "no_file_device"
    NOT_ENABLED = "not_enabled"
    MISSING_ENTRIES = "missing_entries"
    DEVICE_FAILED = "device_failed"
    UNREADABLE = "unreadable"
    TIME_LIMIT = "time_limit"
    TOO_MANY_READERS = "too_many_readers"
    OTHER_CLUSTERS = "other_clusters"
    REMOVED = "removed"
    RESTORED = "restored"
    NOT_RECORDED = "not_recorded"


class Gap(_Message, kw_only=True):
    """A period for which a result may lack entries. node: "" for all nodes. reason: a `GapReason`."""

    node: str = ""
    start: str
    end: str
    reason: str
    message: str


class Result(_Message, kw_only=True):
    """What a search found on one node, or on several.

    nodes: the nodes whose logs were searched.
    entries: the newest matching entries, newest first.
    total: the number of matching entries, if the query counts.
    buckets: the count for each of OUTCOMES, by the Unix time at which the bucket starts.
    groups: the groups of each of the query's groupings.
    readings: those of each node, if the filter has `reads`.
    groups_truncated: some entries are in no group or in no reading, because there were too many.
    stopped_at: if time ran out, the time since which all entries were examined; otherwise "".
    has_unanswered: requests without a response were searched too. False from a node that runs 0.3.
    first_test: the time of the test entry with which a node's log begins, if the search reached one. That is a gap
        unless the device was enabled then, which the scanner does not know.
    """

    nodes: list[str] = []
    entries: list[Entry] = []
    total: int = 0
    buckets: dict[int, list[int]] = {}
    groups: list[list[Group]] = []
    readings: list[Readings] = []
    groups_truncated: bool = False
    stopped_at: str = ""
    has_unanswered: bool = False
    first_test: str = ""
    gaps: list[Gap] = []


class ScanJob(_Message, kw_only=True):
    """The input of the scanner process. file: the node's current log file. deadline: on the monotonic clock."""

    file: str
    query: Query
    deadline: float


def format_time(moment: datetime) -> str:
    """Format a time as the audit log does."""
    return moment.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="microseconds") + "000Z"


def shift(time: str, seconds: float) -> str:
    """Return a time that is some seconds later, or earlier if `seconds` is negative."""
    return format_time(datetime.fromisoformat(time) + timedelta(seconds=seconds))
