"""Corrections of the commands and screens for whole KV folders."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="KV secrets",
        area="recursive deletion",
        change="`kv delete -recursive` and the UI's folder deletion need `delete` on each secret's `data/` path, as"
        " `kv delete` does. `update` on `delete/` no longer suffices, so a rule on `data/` protects a secret",
        action="Grant `delete` on `data/` to tokens that delete folders",
        reason="safety",
        wider_access="",
        check="the policies of those who delete folders",
    ),
)
