"""What the clients have been told about mounts and credentials."""

import enum
from dataclasses import dataclass, field

from support.virtual.credentials_sim.servers import Server
from support.virtual.credentials_sim.sites import Site


class Status(enum.IntEnum):
    """What is promised about a credential. It only ever increases."""

    VALID = enum.auto()
    """It works until its lease expires."""
    UNCERTAIN = enum.auto()
    """A revocation failed, or its outcome is unknown."""
    QUEUED = enum.auto()
    """It must stop working eventually."""
    REVOKED = enum.auto()
    """It must not work now."""
    EXEMPT = enum.auto()
    """Its revocation was forced, or its lease was lost in a failover."""


@dataclass(eq=False)
class Mount:
    name: str
    """Unique. It is the mount's description, and a part of its users' names."""
    server: Server
    namespace: str
    """Empty, or a path with a trailing slash."""
    path: str
    """Empty once the mount is disabled."""
    last_path: str = ""
    """The path, or the one at which the mount was disabled. Empty once its namespace is deleted."""
    admin: str = ""
    """The connection's user. Empty while the mount may have no connection."""
    has_role: bool = False
    static_passwords: list[str] = field(default_factory=list)
    """The static role's passwords that clients have seen, the newest last."""
    retired_passwords: set[str] = field(default_factory=set)
    """Those that were seen to be replaced in the server. No restore may set one again."""
    was_forced: bool = False

    @property
    def username_template(self) -> str:
        return f"v-{self.name}-{{{{random 8}}}}"

    @property
    def static_user(self) -> str:
        return f"static-{self.name}"

    def rewind(self, saved: Mount | None) -> None:
        """Return to the state in a snapshot; None if the mount did not exist yet."""
        self.path = saved.path if saved else ""
        self.last_path = saved.last_path if saved else ""
        self.admin = saved.admin if saved else ""
        self.has_role = bool(saved and saved.has_role)

    def route(self, path: str) -> str:
        return f"{self.namespace}{self.path}/{path}"


@dataclass(eq=False)
class Credential:
    mount: Mount
    site: Site
    token: str
    route: str
    """The path that issued it, inside the mount."""
    lease_id: str
    username: str
    password: str
    expires_s: float
    """The earliest time at which its lease may expire."""
    status: Status = Status.VALID
    is_verified_gone: bool = False

    def __str__(self) -> str:
        return f"the {self.mount.server.name} user {self.username} ({self.mount.namespace}{self.lease_id})"

    @property
    def full_id(self) -> str:
        return self.mount.namespace + self.lease_id

    def advance(self, status: Status) -> None:
        self.status = max(self.status, status)

    def is_under(self, prefix: str) -> bool:
        """Return whether a prefix covers the lease's ID, or its route at the mount's last path."""
        return any(path.startswith(f"{prefix}/") for path in (self.lease_id, f"{self.mount.last_path}/{self.route}/"))

    def logs_in(self) -> bool:
        return self.mount.server.logs_in(self.username, self.password)


@dataclass(eq=False)
class Snapshot:
    parts: list[bytes]
    mounts: dict[Mount, Mount]
    """A copy of each mount that had been enabled."""
    expiries: dict[Credential, float]
    """The `expires_s` of each credential that had been issued."""
