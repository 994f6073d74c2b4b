"""run [TEST...]: SASL GSSAPI against MIT's KDC.

Tests are named as for unittest; the default is all but test_mixed, test_mirror and test_restarts. KIND=kafka runs
Apache Kafka in place of Millstream, which checks the tests themselves. It needs
`tests/clients/setup.sh kerberos java go kcat python`.
"""

import unittest

# unittest looks the names up in this module.
from . import test_changes, test_clients, test_cluster, test_mirror, test_mixed, test_outage  # noqa: F401
from . import test_restarts, test_startup, test_tickets  # noqa: F401

DEFAULT = "test_startup test_tickets test_clients test_cluster test_changes test_outage".split()

if __name__ == "__main__":
    unittest.main(defaultTest=DEFAULT, verbosity=2, warnings="ignore")
