from __future__ import annotations

from collections.abc import Iterator

import pytest
from couch_cluster import Client, CouchCluster, couch_cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CouchCluster]:
    with couch_cluster(tmp_path_factory.mktemp("couchdb")) as running:
        yield running


@pytest.fixture
def server(cluster: CouchCluster) -> Client:
    return cluster.client()


@pytest.fixture
def db(server: Client) -> Client:
    return server.new_database()
