mount: transit
setup:
  keys/configured: {}
  keys/configured/rotate: {}
objects:
  cache-config:
    values: {size: 50}
  keys/sample:
    values: {type: ed25519, auto_rotate_period: 7200, context: YQ==, key_size: 0}
    beside:
      convergent_encryption: {derived: true}
  keys/sample/config:
    path: keys/configured/config
    read: keys/configured
    values: {auto_rotate_period: 7200, min_decryption_version: 2, min_encryption_version: 2}
