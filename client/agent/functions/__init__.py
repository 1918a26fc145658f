"""The functions of the agent's templates that do no I/O. A piped value is the last argument."""
