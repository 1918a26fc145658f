"""The changes of behavior since the last release. Each is declared once, in `CORRECTIONS` of its area's module.

A declaration gives the row in the upgrade notes, the check of `upgrade-check`, and the differences that the comparison
with the release accepts (`make compare-releases`). The modules of this package are discovered. For example:

    from holdfast.client.upgrade.corrections.declaration import Correction, Difference

    CORRECTIONS = (
        Correction(
            feature="Tokens and leases",
            area="token periods",
            change="In Vault mode, the mount's maximum TTL limits a token's period",
            action="Raise `max_lease_ttl`, or renew more often",
            reason="Vault",
            wider_access="",  # or who gains which access: "Anyone can read the CRL at a second path"
            check=find_long_periods,  # or what the change depends on: "your clients and scripts"
            differences=(
                Difference(request="POST auth/token/renew(-self)?", field="auth.lease_duration", vault_mode=True),
            ),
        ),
    )

At a release, the modules move to a subpackage, such as `from_0_6`, which `PACKAGES` then lists.
"""

import importlib
import pkgutil

from holdfast.client.upgrade.corrections.declaration import Correction

RELEASE = "0.8.0"
"""The last release that has the earlier behavior."""

PACKAGES = {RELEASE: __name__, "0.7.0": f"{__name__}.from_0_7", "0.6.0": f"{__name__}.from_0_6"}
"""The package that declares the changes between each release and the next, newest first."""


def load_corrections(release: str = RELEASE) -> tuple[Correction, ...]:
    """Return the corrections that the version after `release` makes, in the order of their modules' names."""
    package = importlib.import_module(PACKAGES[release])
    names = sorted(module.name for module in pkgutil.iter_modules(package.__path__) if not module.ispkg)
    modules = [importlib.import_module(f"{package.__name__}.{name}") for name in names if name != "declaration"]
    return tuple(correction for module in modules for correction in module.CORRECTIONS)
