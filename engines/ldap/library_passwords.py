"""Changes the passwords of library accounts in order, and remembers in memory which changes failed."""

import asyncio
import itertools
from collections.abc import Sequence
from weakref import WeakValueDictionary

from holdfast.core.outbound.threads import Slot
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.ldap.client import LdapClient
from holdfast.engines.ldap.records import Config


class LibraryPasswords:
    """One node's password changes for check-outs, check-ins and revocations, by mount and account."""

    def __init__(self, directory: LdapClient) -> None:
        self._directory = directory
        self._locks = WeakValueDictionary[tuple[str, str], asyncio.Lock]()
        self._failure_numbers = itertools.count(1)
        self._last_failures: dict[tuple[str, str], int] = {}

    async def change(self, mount_uuid: str, config: Config, account: str, password: str, until: Deadline) -> None:
        """Set a password after the account's earlier changes have ended. Raises NothingDone or a HoldfastError.

        Two requests can end one check-out. The slower one would otherwise replace the next borrower's password.
        """
        key = (mount_uuid, account)
        lock = self._locks.setdefault(key, asyncio.Lock())
        slot = Slot()
        await lock.acquire()
        try:
            async with slot:
                await slot.run(self._directory.set_password, config, account, "", password, until)
        except NothingDone:
            self._last_failures[key] = next(self._failure_numbers)
            raise
        finally:
            slot.after_thread(lock.release)
        self._last_failures.pop(key, None)

    def sort_failed_last(self, mount_uuid: str, accounts: Sequence[str]) -> list[str]:
        """Return the accounts in the order to try them, so that one which rejects passwords blocks no other."""
        return sorted(accounts, key=lambda account: self._last_failures.get((mount_uuid, account), 0))
