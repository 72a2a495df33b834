"""Each file has a cluster with two gateways."""

import pytest
from testbed import Testbed


@pytest.fixture(scope="module")
def testbed(tmp_path_factory):
    with Testbed(tmp_path_factory.mktemp("sessions")) as testbed:
        yield testbed
