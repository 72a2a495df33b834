"""The short form of the model test. `explore.py` runs more seeds, and replays and shrinks a printed script."""

import pytest
from campaign import Campaign
from testbed import Testbed, fast_postgres


@pytest.fixture(scope="module")
def testbed(tmp_path_factory):
    with Testbed(tmp_path_factory.mktemp("sessions"), eager="some") as testbed:
        yield testbed


@pytest.fixture(scope="module")
def postgres(tmp_path_factory):
    with fast_postgres(tmp_path_factory.mktemp("postgres")) as server:
        yield server


@pytest.fixture
def campaign(testbed, postgres):
    return Campaign(testbed, postgres, jobs=6, shrink_seconds=0)


def test_interleavings_equal_postgresql(campaign):
    campaign.interleavings(range(1, 61), seconds=25)
    assert not campaign.failed


def test_timelines_equal_their_models(campaign):
    # Two scripts of each model, which share their disruptions.
    campaign.jobs = 8
    campaign.timelines(range(1, 9), episodes=1)
    assert not campaign.failed
