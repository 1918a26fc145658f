"""`holdfastd diagnose`: finds problems that keep a node from starting or serving, whether or not it is running.

A check is a read-only function that takes the context and yields findings. Each group of checks has its own module;
`report` lists the groups and formats the results.
"""
