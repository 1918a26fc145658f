mount: totp
objects:
  keys/sample:
    write_once: true
    base: {generate: true, issuer: Example, account_name: user}
    values:
      algorithm: SHA256
      digits: 8
      key: JBSWY3DPEHPK3PXP
      key_size: 32
      qr_size: 300
      skew: 0
      url: otpauth://totp/Other:name?secret=JBSWY3DPEHPK3PXP&digits=8
    beside:
      key: {generate: false}
      url: {generate: false, issuer: null, account_name: null}
