- requests: ["* sys/generate-root/*"]
  fields: [otp_length]
  difference: A one-time password has 47 characters instead of 28.
  reason: "Security: it must be as long as the token that it encrypts, which has 256 random bits. Vault's clients read the length from this field."
- requests: [POST sys/rotate/config]
  fields: [status]
  difference: With `enabled=false`, the data key is still rotated before 2³¹ encryptions, and the write returns 200 with a warning that says so.
  reason: "Security: AES-GCM with random nonces is safe only for a limited number of encryptions under one key."
- requests: [GET sys/rotate/config]
  fields: [data.enabled]
  difference: A write that changes only `enabled` takes effect. Vault acknowledges and discards it.
  reason: "Security: an operator who turns rotation back on must not be left with a key that is not rotated."
- requests: [POST sys/storage/raft/autopilot/configuration]
  fields: [status]
  difference: "`null` for a stored `min_quorum` is rejected, as for every stored restriction."
  reason: "Safety: Vault reads it as 0, and the client may have meant to keep the value."
