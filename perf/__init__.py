"""The measurements. tests/launch runs those in Python as modules."""
