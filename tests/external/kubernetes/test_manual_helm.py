"""The guide and the runbooks with Helm, from the installation to an empty namespace. See reader.py."""

import pytest
from external.kubernetes.manual import steps
from external.kubernetes.reader import Reader

pytestmark = pytest.mark.in_order


@pytest.fixture(scope="module")
def reader(new_namespace, image, s3_variables):
    return Reader(new_namespace("with-helm"), image, s3_variables, new_namespace)


@pytest.mark.parametrize("step", steps("Helm"), ids=lambda step: step.heading)
def test_step(reader, step):
    """Its commands work as printed, after all that are printed before them."""
    reader.follow(step)
