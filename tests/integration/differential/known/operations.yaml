- requests: ["* sys/generate-root/*"]
  fields: [otp_length]
  difference: A one-time password has 47 characters instead of 28.
  reason: "Security: it must be as long as the token that it encrypts, which has 256 random bits. Vault's clients read the length from this field."
