"""The LDAP engine's routes, compatible with Vault's.

The LDAP client is in `client.py`, static roles in `static_creds.py` and service account check-out in `library.py`.
"""

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.common import insecure
from holdfast.core.leases.repointing import Repointing
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    NewLease,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
    obligations,
)
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.diagnostics import Finding, risk_findings, stored_records
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.credentials.root_settings import NO_SCHEDULED_ROTATION
from holdfast.core.plugin.helpers.credentials.rotation import RootRotation
from holdfast.core.plugin.helpers.due_index import DUE, do_first_due
from holdfast.core.plugin.helpers.ldap import (
    updated_endpoint,
)
from holdfast.core.plugin.helpers.ldap_probe import try_servers
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.internal.needs import LDAP3
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext, RenewalRejected, limit_renewal
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import (
    ROTATION_FIELDS,
    UNCONFIRMED,
    EnginePresentation,
    Format,
    masked,
    unmasked,
)
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import Deadline, NothingDone, SideEffectContext, Threads
from holdfast.engines.ldap import ldif, revocation
from holdfast.engines.ldap.client import LdapClient
from holdfast.engines.ldap.library import Libraries
from holdfast.engines.ldap.records import (
    CONFIG,
    LENT,
    ROLES,
    ROOT,
    STATIC,
    Config,
    Role,
    load_config,
    new_password,
)
from holdfast.engines.ldap.static_creds import StaticRoles
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound

TEMPLATE = "v_{{.DisplayName}}_{{.RoleName}}_{{random 10}}_{{unix_time}}"
"""Vault's default username template."""

_UNDELETED_ENTRIES_WARNING = (
    "deletion_ldif does not delete every dn that creation_ldif adds: those entries remain after their lease expires"
)

_NAME = "The name of the role. It may contain slashes."

_IMPORTED_LEASE: Mapping[str, Field] = {
    "service_account_name": Text("For a check-out: the name of the account."),
    "deletion_ldif": Text(
        "For a dynamic account: the LDIF template that deletes it.", bytes_max=4 * 1024, value_format=Format.MULTILINE
    ),
    "template_data": Object(
        "The values of the template's variables, such as Username.", values=Text("A value."), default={}, secret=True
    ),
}


class LdapEngine:
    """The LDAP secrets engine. All persistent state is in the storage view."""

    type = "ldap"
    layout = Layout(
        ObjectKind("role", "role/"),
        ObjectKind("role", "static-role/"),
        ObjectKind("configuration", "config/root", "config"),
    )
    help = "Dynamic LDAP accounts and password rotation, compatible with Vault's LDAP engine."
    presentation = EnginePresentation(
        response_fields=(
            *unmasked("username service_account_name"),
            *masked("password last_password"),
            *unmasked("dn distinguished_names check_ins"),
            *unmasked("ttl", Format.DURATION),
            *ROTATION_FIELDS,
        ),
        main_list="role",
    )
    sole_routes = (
        "config",
        "creds/{name...}",
        "library/manage/{name...}/check-in",
        "library/{name...}",
        "library/{name...}/check-in",
        "library/{name...}/check-out",
        "library/{name...}/status",
        "role/{name...}",
        "rotate-role/{name...}",
        "rotate-root",
        "static-cred/{name...}",
        "static-role/{name...}",
    )
    period_s = 10
    work_folders = (DUE,)
    imported_lease_fields = _IMPORTED_LEASE

    def __init__(self, directory: LdapClient | None = None) -> None:
        self._directory = directory or LdapClient()
        self._threads = Threads()
        self._root = RootRotation(CONFIG, Config, self._set_root, self._check_login)
        self._roles = Folder(ROLES, Role, name=_NAME, tree=True)
        self._static = StaticRoles(self._directory, self._threads, _NAME)
        self.connection_probe = Probe(parameters(Config), self._probe)
        root = self._root.rotated_records(lambda config: config.binddn, CONFIG)
        self.external_state = ExternalState(
            rotated=(root, self._static.rotated_records), find_server=_find_server, lease_folders=(LENT,)
        )
        self._revoker = revocation.AccountRevoker(self._directory, self._threads)
        self.removals = self._revoker.removals
        self.attention = (
            *self.removals.attention(),
            self._static.attention,
            self._root.attention(CONFIG),
            check_trusted(f"{CONFIG}/{ROOT}", Config, lambda config: config.certificate, CONFIG),
        )
        self._libraries = Libraries(self._directory, self._threads)

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                "config",
                {
                    Operation.READ: OperationSpec(self.read_config, "Read the configuration, without the password."),
                    Operation.UPDATE: OperationSpec(
                        self.write_config,
                        "Create or update the configuration. Omitted parameters keep their values.",
                        parameters(Config),
                    ),
                    Operation.DELETE: OperationSpec(self.delete_config, "Delete the connection to the directory."),
                },
                "The connection to the directory.",
                null_clears=True,
            ),
            PathSpec(
                "rotate-root",
                {
                    Operation.UPDATE: OperationSpec(
                        self.rotate_root, "Rotate the password. The new password is never returned."
                    )
                },
                "Rotates the password of binddn.",
            ),
            *self._roles.record_paths(
                OperationSpec(
                    self.write_role,
                    "Create or update the role. Omitted parameters keep their values.",
                    parameters(Role),
                ),
                "A role: how dynamic accounts are created.",
            ),
            PathSpec(
                "creds/{name...}",
                {
                    Operation.READ: OperationSpec(
                        self.creds, "Create a dynamic account.", writes=True, serialize=False, presentation=UNCONFIRMED
                    )
                },
                "Generates dynamic LDAP credentials.",
                captures=self._roles.captures,
            ),
            *self._static.paths(),
            *self._libraries.paths(),
        )

    # --- configuration

    async def read_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the configuration in Vault's format, without the password."""
        config = await find(view, f"{CONFIG}/{ROOT}", Config)
        if config is None:
            raise NotFound("the engine is not configured")
        userattr = "" if config.is_userattr_cleared and ctx.vault_api else config.attribute
        return Response(data={**NO_SCHEDULED_ROTATION, **response(config), "userattr": userattr})

    async def write_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update the configuration. Changing `url` or `binddn` requires `bindpass`, so that the stored
        password is never sent to another server.
        """
        before = await find(view, f"{CONFIG}/{ROOT}", Config)
        config = updated_endpoint(ctx, before or Config)
        same_login = before is not None and (before.url, before.binddn) == (config.url, config.binddn)
        password = ctx.data["bindpass"] or (before.password if before is not None and same_login else "")
        if not password:
            raise InvalidArgument("bindpass is missing: send it whenever url or binddn changes", field="bindpass")
        if not config.url:
            raise InvalidArgument("url is missing", field="url")
        config = msgspec.structs.replace(
            config,
            password=password,
            next_password=config.next_password if same_login else "",  # it may already be in effect
        )
        if ctx.data["userattr"] is not None:
            config = msgspec.structs.replace(config, is_userattr_cleared=not config.userattr)
        warnings = insecure.accept(config.risks())
        if before is not None and before.url != config.url:
            repointing = Repointing(previous=before.url, account_fields=(("account",), ("steps", -1, "dn")))
            warnings += await repointing.warn(view)
            await repointing.save(view)
        save(view, f"{CONFIG}/{ROOT}", config)
        return Response(warnings=warnings)

    async def _check_login(self, config: Config, until: Deadline) -> None:
        await self._threads(self._directory.run, config, (), until)  # without steps, it only binds

    async def _probe(self, ctx: HandlerContext, view: StorageView, until: Deadline) -> None:
        await self.write_config(ctx, view)
        config = await find(view, f"{CONFIG}/{ROOT}", Config)
        assert config is not None
        await self._threads(try_servers, config, config.bind_name, config.password, until)

    @property
    def inventory(self) -> Inventory:
        """The configuration, the dynamic roles, and the LDAP library."""
        return Inventory(
            StoredObjects("config", Config, stored_at=f"{CONFIG}/{ROOT}"),
            StoredObjects(f"{ROLES}/", Role),
            needs=[LDAP3],
        )

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings and retained connections."""
        async for finding in deleted_connections.diagnose(view):
            yield finding
        config = await find(view, f"{CONFIG}/{ROOT}", Config)
        for finding in risk_findings("config", config.risks() if config else ()):
            yield finding
        async for name, role in stored_records(view, ROLES, Role):
            for finding in risk_findings(f"{ROLES}/{name}", usernames.risks(role.username_template)):
                yield finding

    async def delete_config(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Delete the configuration. Its leases can still be revoked."""
        await deleted_connections.retain(view, f"{CONFIG}/{ROOT}")
        view.delete(f"{CONFIG}/{ROOT}")
        return Response()

    async def rotate_root(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the password of binddn."""
        config = await load_config(view)
        return await self._root.begin(ctx, view, ROOT, config, await new_password(ctx, config))

    async def _set_root(self, config: Config, password: str, until: Deadline) -> None:
        await self._threads(self._directory.set_own_password, config, password, until)

    # --- roles

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role. Omitted parameters keep their values."""
        role = updated(await self._roles.find(ctx, view) or Role, ctx.data)
        values, dns = msgspec.structs.asdict(role), dict[str, set[str]]()
        for parameter in ("creation_ldif", "deletion_ldif", "rollback_ldif"):
            values[parameter] = ldif.decode_if_base64(values[parameter])
            if not values[parameter] and parameter != "rollback_ldif":
                raise InvalidArgument(f"{parameter} has only white space: check for an unset variable", field=parameter)
            if values[parameter]:
                entries = ldif.parse(values[parameter], parameter)
                steps = ldif.render(entries, _template_data(ctx, "role", "user", "password", ctx.now), parameter)
                dns[parameter] = {ldif.normalize_dn(step.dn) for step in steps if step.how in ("add", "delete")}
        warnings = insecure.accept(usernames.risks(values["username_template"]))
        self._roles.save(ctx, view, Role(**values))
        undeleted = dns.get("creation_ldif", set()) - dns.get("deletion_ldif", set())
        return Response(warnings=warnings + ((_UNDELETED_ENTRIES_WARNING,) if undeleted else ()))

    # --- accounts

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create a dynamic account for a role."""
        role_name = ctx.fields["name"]
        role = await self._roles.existing(ctx, view)
        config = await load_config(view)
        template_data = usernames.TemplateData(ctx.caller.display_name or "token", role_name, ctx.now, ctx.random_bytes)
        name = usernames.generate(role.username_template or TEMPLATE, template_data)
        password = await new_password(ctx, config)

        def steps(text: str, field: str, expires_at: datetime) -> tuple[ldif.Step, ...]:
            return ldif.render(
                ldif.parse(text, field), _template_data(ctx, role_name, name, password, expires_at), field
            )

        id_filters: dict[str, str] = {}

        async def make(context: SideEffectContext) -> None:
            expires_at = context.lease_expires_at or ctx.now
            creation = steps(role.creation_ldif, "creation_ldif", expires_at)
            rollback = steps(role.rollback_ldif, "rollback_ldif", expires_at) if role.rollback_ldif else ()
            found = await self._threads(_create_account, self._directory, config, creation, rollback, context.until)
            id_filters.update(found)

        removal = steps(role.deletion_ldif, "deletion_ldif", ctx.now)
        ttl_s, max_ttl_s = config.lease_ttls(role.default_ttl, role.max_ttl)
        dns = [step.dn for step in steps(role.creation_ldif, "creation_ldif", ctx.now) if step.how == "add"]
        private = revocation.lease_data(config, dns, removal) | await deleted_connections.lease_data(view)
        return Response(
            data={"username": name, "password": password, "distinguished_names": dns},
            lease=NewLease(ttl_s=ttl_s, max_ttl_s=max_ttl_s, private=private),
            act=SideEffect(do=make, lease_private=lambda: private | {revocation.ID_FILTERS: id_filters}),
        )

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:
        """Return the private data of the imported lease of a check-out or a dynamic account."""
        if lease.data["service_account_name"]:
            return await self._libraries.import_lease(lease, view)
        variables = dict(lease.data["template_data"])
        names = variables.pop("DisplayName", ""), variables.pop("RoleName", "")
        template_data = usernames.TemplateData(*names, lease.issued, lease.random_bytes, variables)
        steps = ldif.render(ldif.parse(lease.data["deletion_ldif"], "deletion_ldif"), template_data, "deletion_ldif")
        return {"steps": [msgspec.to_builtins(step) for step in steps]}

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Apply the current TTLs of the lease's role or library."""
        if "lent" in context.private:
            return await self._libraries.renew(context, view)
        role = await find(view, f"{ROLES}/{context.path.removeprefix('creds/')}", Role)
        if role is None:
            raise RenewalRejected("the lease cannot be renewed because its role has been deleted")
        return limit_renewal(context, *(await load_config(view)).lease_ttls(role.default_ttl, role.max_ttl))

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete a dynamic account, or check in a library account."""
        if "lent" in context.private:
            await self._libraries.revoke(context, view)
            return
        await self._revoker.revoke(context, view)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Perform the next due password rotation or obligation."""
        steps = {STATIC: self._static.run_step, CONFIG: self._root.run_step, obligations.FOLDER: self.removals.run_step}
        return await do_first_due(context, view, steps) or await self._static.expedite(context, view)


async def _find_server(context: LeaseContext, view: StorageView) -> str | None:
    return await deleted_connections.find_address(context, view, f"{CONFIG}/{ROOT}", Config, lambda config: config.url)


def _create_account(
    directory: LdapClient, config: Config, steps: Sequence[ldif.Step], back: Sequence[ldif.Step], until: Deadline
) -> dict[str, str]:
    try:
        return directory.run(config, steps, until)
    except NothingDone:
        raise
    except HoldfastError:
        if back:
            with contextlib.suppress(HoldfastError, NothingDone):
                directory.undo(config, back, until)
        raise


def _template_data(
    ctx: HandlerContext, role: str, name: str, password: str, expires_at: datetime
) -> usernames.TemplateData:
    """Return the template data for an LDIF. Every value except the password is safe to use in a DN without escaping."""
    variables = {
        "Username": name,
        ldif.PASSWORD: password,
        "IssueTime": ctx.now.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "IssueTimeSeconds": str(int(ctx.now.timestamp())),
        "ExpirationTime": expires_at.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "ExpirationTimeSeconds": str(int(expires_at.timestamp())),
    }
    display_name = usernames.plain(ctx.caller.display_name or "token")
    return usernames.TemplateData(display_name, usernames.plain(role), ctx.now, ctx.random_bytes, variables)
