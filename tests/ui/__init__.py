"""The browser tests. They are a package so that pytest stops Playwright after the last of them.

Playwright runs an event loop in the test thread, which would make every later asynchronous test fail.
"""
