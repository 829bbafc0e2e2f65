"""The `pyralog_cluster` fixture. pytest loads this module through the package's entry point."""

import pytest

import pyralog


def pytest_configure(config):
    config.addinivalue_line("markers", "pyralog(**options): configures pyralog_cluster")


@pytest.fixture
def pyralog_cluster(request):
    """A new cluster for one test. The `pyralog` marker takes the arguments of `pyralog.start`."""
    marker = request.node.get_closest_marker("pyralog")
    with pyralog.start(*marker.args, **marker.kwargs) if marker else pyralog.start() as cluster:
        yield cluster
