"""Each file has a cluster. Its admin uses the first gateway, and users the second."""

from contextlib import ExitStack

import issuer
import pytest
from users import PASSWORD, User

from servers import SECRET, Cluster


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("cluster")


@pytest.fixture(scope="module")
def cluster(folder):
    (folder / "tokens").write_text(f"{SECRET} admin\ntoken-of-a-line write name=line\n")
    (folder / "files").mkdir()
    flags = [f"--location=disk={folder}/files", f"--token-file={folder}/tokens", f"--oidc-issuer={issuer.URL}"]
    with ExitStack() as stack:
        yield Cluster(stack, folder, flags)


@pytest.fixture
def new_user(cluster):
    """Creates users, and drops them afterwards."""
    with ExitStack() as stack:

        def create(name, options=""):
            cluster.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}' {options}")
            stack.callback(cluster.sql, f"REASSIGN OWNED BY {name} TO admin; DROP USER {name}")
            return stack.enter_context(User(cluster, name))

        yield create
