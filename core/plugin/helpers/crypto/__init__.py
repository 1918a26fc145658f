"""Keys and cryptographic operations that several plug-ins use."""
