"""Each operation described as data: the request, where it may be sent, whether it can be retried, and how to convert
the response.

The blocking and the asyncio client both execute these descriptions. This package does no I/O and reads no clock.
"""
