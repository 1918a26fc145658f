"""Layer 5: the client-facing APIs. All calls pass through one interceptor; each protocol has a subpackage that
translates its requests.
"""
