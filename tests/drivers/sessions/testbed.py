"""The servers of these tests: a cluster that can be disrupted, and a PostgreSQL."""

import shutil
from contextlib import ExitStack, contextmanager

from servers import RAFTDUCK, Cluster, Postgres, call, eventually

# Enough for commits across partitions. More would make each statement dearer.
PARTITIONS = 2
# With these, tiny tables have indexes and hidden spans too, and old rows move at once.
EAGER_FLAGS = {"worker": "--compaction=eager", "control": "--spans-from=2"}
MOVING = "move_after = '1 second', move_to = 'cold'"


class Testbed(ExitStack):
    """`eager` says which processes have `EAGER_FLAGS`: none, all, or some, which is every other from the first."""

    # Despite its name, pytest must not collect it.
    __test__ = False
    moving = f"WITH ({MOVING})"

    def __init__(self, folder, workers=3, eager="none"):
        super().__init__()
        self.folder, self.workers, self.eager, self.kills = folder, workers, eager, 0
        self.layout = [f"--partitions={PARTITIONS}", f"--replication={min(workers, 3)}"]

    def __enter__(self):
        (self.folder / "backups").mkdir()
        with ExitStack() as on_failure:
            on_failure.push(self)
            self.start()
            self.sql("CREATE TABLE probe (id int PRIMARY KEY); INSERT INTO probe FROM range(100)")
            on_failure.pop_all()
        return self

    def start(self):
        data = self.folder / "cluster"
        data.mkdir()
        flags = [f"--location=backups={self.folder}/backups", "--keep-dropped=1s", "--keep-dead-files=20s"]
        self.cluster = Cluster(self, data, flags, bootstrap=self.layout, workers=self.workers, own_flags=self.own_flags)
        self.partitions = PARTITIONS
        self.ports = [gateway.port + 5 for gateway in self.cluster.gateways]
        self.await_gateways("FROM raftduck.transactions")

    def own_flags(self, role, number):
        is_eager = {"none": False, "some": number % 2 == 0, "all": True}[self.eager]
        return [f"--location=cold={self.folder}/cold", *[EAGER_FLAGS[role]] * is_eager]

    def sql(self, statement):
        return self.cluster.sql(statement)

    def await_gateways(self, statement="INSERT OR REPLACE INTO probe FROM probe"):
        """By default, waits until each partition has a leader that has applied its log."""
        for gateway in self.cluster.gateways:
            self.cluster.use(gateway)
            eventually(lambda: self.sql(statement))

    def split(self):
        self.partitions += 1
        worker = f"--worker=127.0.0.1:{self.cluster.workers[0].port}"
        secret = f"--cluster-token-file={self.folder}/cluster/secret"
        call(RAFTDUCK, "resize", f"--partitions={self.partitions}", worker, secret)
        self.await_gateways()

    def kill(self):
        for daemons in self.cluster.workers, self.cluster.gateways:
            daemons[self.kills % len(daemons)].restart()
        self.kills += 1
        self.await_gateways()

    def restore(self):
        """Replaces the cluster by one that is restored from its backup."""
        self.cluster.command("backup", "create", "--to=backups", "--backup=latest")
        self.close()
        shutil.rmtree(self.folder / "cluster")
        self.start()
        self.cluster.command("restore", "--from=backups")
        self.cluster.command("backup", "delete", "latest", "--from=backups")


@contextmanager
def fast_postgres(folder):
    server = Postgres(folder)
    server.command += ["--fsync=off", "--jit=off", "--wal_level=replica", "--max_connections=400"]
    # The oracle finds cycles itself, and must see them before the server ends one.
    server.command += ["--deadlock_timeout=1h", "--log_min_messages=fatal"]
    server.ports = [server.port]
    with server:
        server.sql("CREATE ROLE write; CREATE ROLE monitor")
        yield server
