"""Keys that never leave a hardware security module (HSM)."""
