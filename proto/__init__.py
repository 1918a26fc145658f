"""Layer 0, the wire protocol: `v1/*.proto`, their generated stubs, and the error table. Imports nothing else from
Holdfast.
"""
