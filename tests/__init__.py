"""The test suites. `launch` runs those in Python as modules, and `harness` has what they share."""
