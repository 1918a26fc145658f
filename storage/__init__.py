"""Layer 1, data at rest: stores, the AEAD envelope, the keyring, encrypted names, the barrier and transactions."""
