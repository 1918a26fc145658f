"""The command's own doubtful spellings: those that can be deliberate, but that an empty variable also produces."""

import enum
from dataclasses import replace
from typing import TYPE_CHECKING

from holdfast.client.config import has_tls_pipe
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


class OnStrict(enum.Enum):
    """What happens to a command with a doubtful spelling if the cluster has `strict_requests` on."""

    WARN = enum.auto()
    """It continues, as a revocation must."""
    CONFIRM = enum.auto()
    """It stops, unless a person confirms at a prompt. -yes does not count: a script with an empty variable has it."""
    REJECT = enum.auto()


def report_doubtful(app: App, problem: str, advice: str, *, on_strict: OnStrict = OnStrict.REJECT) -> None:
    """Warn of a doubtful spelling on standard error. Under `strict_requests`, raise LocalError or Declined instead.

    problem: the spelling and its effect. advice: the unambiguous spelling. Neither has a final period.
    `holdfast-vault` is never stopped, nor is a command that only prints its request.
    """
    text = f"{problem}. {advice[:1].upper()}{advice[1:]}."
    may_stop = on_strict is not OnStrict.WARN and not app.vault_name and not app.shows_requests
    if not (may_stop and ask_strict_requests(app)):
        app.caution(text)
    elif on_strict is OnStrict.CONFIRM and app.interactive:
        app.caution(text)
        app.confirm("The cluster has strict_requests on. Is this what you mean?", yes=False)
    else:
        raise LocalError(f"{text} The cluster has strict_requests on. Nothing was done.")


def ask_strict_requests(app: App) -> bool:
    """Return whether the cluster reports that the setting is on. This needs no token."""
    from holdfast.client.cli.requests.cluster_settings import ask_setting
    from holdfast.client.transport.dialer import STRICT_REQUESTS_HEADER

    config = app.config()
    verify = not app.skips_verification()
    if has_tls_pipe(vars(config)):  # only the command's own connection may read it, and this request has no secret
        config = replace(config, ca_file=None, client_cert_file=None, client_key_file=None)
        verify = False
    return bool(ask_setting(STRICT_REQUESTS_HEADER, config, verify=verify))
