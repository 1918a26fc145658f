"""The key management API of both clients: rekey, root token generation and key rotation."""

from collections.abc import Sequence
from datetime import timedelta

from holdfast.client.api import Run
from holdfast.client.api_aio import RunAsync, awaited
from holdfast.client.calls import keys
from holdfast.client.key_results import KeyStatus, NewShares, RekeyStatus, RootStatus


class Keys:
    """Key management.

    Submitting key shares, `rekey_status` and the `root_*` methods need no token. All other methods need a token with
    `sudo`.
    """

    def __init__(self, run: Run) -> None:
        self._run = run

    def rekey_init(
        self,
        *,
        shares: int = 0,
        threshold: int = 0,
        verify: bool = True,
        pgp_keys: Sequence[str] = (),
        age_recipients: Sequence[str] = (),
        rotate_root_key: bool = False,
        backup: bool = False,
    ) -> RekeyStatus:
        """Start a rekey, which generates new key shares.

        verify: require a threshold of the new shares to be submitted before they become active.
        pgp_keys, age_recipients: public keys to encrypt the new shares to, one per share.
        rotate_root_key: also replace the root key, which invalidates all batch tokens. Implies `verify`.
        backup: also store the shares, encrypted to `pgp_keys`, at sys/rekey/backup.

        Raises FailedPrecondition if a rekey is already in progress, or if the root key cannot be rotated.

            nonce = client.keys.rekey_init(shares=5, threshold=3).nonce
        """
        return self._run(
            keys.rekey_init(
                shares,
                threshold,
                verify=verify,
                pgp_keys=pgp_keys,
                age_recipients=age_recipients,
                rotate_root_key=rotate_root_key,
                backup=backup,
            )
        )

    def rekey_status(self) -> RekeyStatus:
        """Return the status of any rekey in progress, and the ID of the active set of shares.

        print(client.keys.rekey_status().set_id)
        """
        return self._run(keys.rekey_status())

    def rekey_update(self, share: str, nonce: str) -> RekeyStatus | NewShares:
        """Submit a current key share.

        The call that reaches the threshold returns the only copy of the new shares. Raises ShareRejected or
        FailedPrecondition.

            step = client.keys.rekey_update(share, nonce)
        """
        return self._run(keys.rekey_update(share, nonce))

    def rekey_verify(self, share: str, nonce: str) -> tuple[RekeyStatus, bool]:
        """Submit a new key share with the verification nonce. Return the status, and whether the new shares are active.

        status, done = client.keys.rekey_verify(new_share, made.verification_nonce)
        """
        return self._run(keys.rekey_verify(share, nonce))

    def rekey_cancel(self, *, verification: bool = False) -> RekeyStatus:
        """Cancel a rekey, leaving the current shares valid. With `verification`, only restart the verification.

        client.keys.rekey_cancel()
        """
        return self._run(keys.rekey_cancel(verification=verification))

    def rekey_recover(self, nonce: str, provider: str) -> NewShares:
        """Generate the new shares of the rekey in progress when the current shares are lost.

        The named auto-unseal provider unwraps the root key instead.

            made = client.keys.rekey_recover(nonce, "kms")
        """
        return self._run(keys.rekey_recover(nonce, provider))

    def root_init(self, *, otp: str = "", pgp_key: str = "") -> RootStatus:
        """Start root token generation. If `otp` is empty, a one-time password is generated and returned.

        began = client.keys.root_init()
        """
        return self._run(keys.root_init(otp, pgp_key))

    def root_status(self) -> RootStatus:
        """Return the status of any root token generation in progress.

        print(client.keys.root_status().progress)
        """
        return self._run(keys.root_status())

    def root_update(self, share: str, nonce: str) -> RootStatus:
        """Submit a key share. The call that reaches the threshold returns the only copy of the encoded token.

        done = client.keys.root_update(share, began.nonce)
        """
        return self._run(keys.root_update(share, nonce))

    def root_cancel(self, nonce: str = "") -> RootStatus:
        """Cancel root token generation. For the first ten minutes, that requires its nonce.

        client.keys.root_cancel()
        """
        return self._run(keys.root_cancel(nonce))

    def rotate(self) -> KeyStatus:
        """Rotate the data encryption key. New writes use the new key term.

        print(client.keys.rotate().term)
        """
        return self._run(keys.rotate())

    def status(self) -> KeyStatus:
        """Return the active key term, its encryption count, and the progress of re-encryption.

        print(client.keys.status().encryptions)
        """
        return self._run(keys.key_status())

    def configure_rotation(
        self,
        *,
        interval: timedelta | None = None,
        max_encryptions: int | None = None,
        reencrypt: bool | None = None,
        rate: int | None = None,
        keep_terms: int | None = None,
    ) -> KeyStatus:
        """Configure automatic key rotation. None leaves a setting unchanged; an `interval` of 0 disables rotation by
        age.

            client.keys.configure_rotation(interval=timedelta(days=90))
        """
        return self._run(
            keys.configure_rotation(
                interval=interval,
                max_encryptions=max_encryptions,
                reencrypt=reencrypt,
                rate=rate,
                keep_terms=keep_terms,
            )
        )


class AsyncKeys:
    """The asyncio version of `Keys`."""

    def __init__(self, run: RunAsync) -> None:
        self._run = run

    rekey_init = awaited(Keys.rekey_init)
    rekey_status = awaited(Keys.rekey_status)
    rekey_update = awaited(Keys.rekey_update)
    rekey_verify = awaited(Keys.rekey_verify)
    rekey_cancel = awaited(Keys.rekey_cancel)
    rekey_recover = awaited(Keys.rekey_recover)
    root_init = awaited(Keys.root_init)
    root_status = awaited(Keys.root_status)
    root_update = awaited(Keys.root_update)
    root_cancel = awaited(Keys.root_cancel)
    rotate = awaited(Keys.rotate)
    status = awaited(Keys.status)
    configure_rotation = awaited(Keys.configure_rotation)
