"""The stages of a request: admission, evaluation, commit and postprocessing."""
