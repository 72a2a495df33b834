"""Sources from Kafka."""

import itertools
import json
import struct
import time
from base64 import b64encode
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import uuid4

import psycopg
import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

import servers
import stand_ins
from servers import CONNECT, KAFKA, KAFKA_TLS, MINIO, REGISTRY, SECRET, call, eventually

CLIENT = {"bootstrap.servers": f"127.0.0.1:{KAFKA}", "enable.metrics.push": False, "log_level": 0}
LOGIN_SECONDS = 3


@pytest.fixture(scope="module", autouse=True)
def broker(tmp_path_factory, certificate):
    server = servers.kafka(tmp_path_factory.mktemp("kafka"), certificate)
    with (server.folder / "config").open("a") as config:
        config.write(f"\nconnections.max.reauth.ms={LOGIN_SECONDS}000\n")
    with server:
        yield server


def administer(action, item):
    admin = AdminClient(CLIENT)
    for future in getattr(admin, action)([item]).values():
        future.result()


def produce(topic, values, codec="none", **fields):
    producer, errors = Producer(CLIENT | {"compression.type": codec, "enable.idempotence": True}), []
    for value in values:
        encoded = json.dumps(value) if isinstance(value, dict) else value
        producer.produce(topic, encoded, on_delivery=lambda error, _: errors.append(error), **fields)
    assert producer.flush(120) == 0 and not any(errors)


def follow(cluster, name, columns, clauses="", tail="", partitions=3):
    """Creates a topic, a table and a source of one name."""
    administer("create_topics", NewTopic(name, partitions))
    cluster.sql(f"CREATE TABLE {name} ({columns})")
    # The partitions may have no leader yet.
    eventually(
        lambda: cluster.sql(f"CREATE SOURCE {name} FROM KAFKA bus (TOPIC '{name}') {clauses} INTO {name} {tail}"), 30
    )


def test_codecs_transactions_and_new_partitions(cluster):
    follow(
        cluster, "events", "word text, k text, o bigint, t timestamp", "INCLUDE KEY AS k, OFFSET AS o, TIMESTAMP AS t"
    )
    codecs = ["gzip", "lz4", "none", "snappy", "zstd"]
    for codec in codecs:
        produce("events", [{"word": codec}] * 100 + [""], codec)
    producer = Producer(CLIENT | {"transactional.id": "events"})
    producer.init_transactions(120)
    for word, end in [("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)] * 2:
        producer.begin_transaction()
        producer.produce("events", json.dumps({"word": word}), partition=0)
        producer.flush(120)
        end(120)
    counts = [("committed", 2), *((codec, 100) for codec in codecs)]
    cluster.expect("SELECT word, count(*) FROM events GROUP BY 1 ORDER BY 1", counts)
    administer("create_partitions", NewPartitions("events", 4))
    now = int(datetime.now(UTC).timestamp() * 1000)
    eventually(lambda: produce("events", [{"word": "late"}], key="é", partition=3, timestamp=now))
    cluster.expect("SELECT k, o, epoch_ms(t) FROM events WHERE word = 'late'", [("é", 0, now)])
    cluster.expect("SELECT gateway LIKE '%, %', records FROM raftduck.sources", [(True, 503)])


def test_upserts_and_a_select(cluster):
    follow(cluster, "users", "id int PRIMARY KEY, n int", "ENVELOPE UPSERT")
    cluster.sql("""CREATE TABLE large (id int PRIMARY KEY, twice int);
        CREATE SOURCE large FROM KAFKA bus (TOPIC 'users') ENVELOPE UPSERT INTO large
        AS SELECT key AS id, 2 * value.n::int AS twice FROM records WHERE twice > 2""")
    for key in "123":
        produce("users", [{"n": 1}, None, {"n": 2}], key=key)
    cluster.expect("FROM large ORDER BY 1", [(1, 4), (2, 4), (3, 4)])
    produce("users", [None], key="1")
    produce("users", [{"ID": 7, "n": 1}], key="2")
    cluster.expect("FROM users ORDER BY 1", [(2, 1), (3, 2)])
    cluster.expect("FROM large", [(3, 4)])


def test_keys_of_other_serializers_and_placeholders(cluster):
    follow(cluster, "keyed", "id int PRIMARY KEY, n int", "ENVELOPE UPSERT", partitions=1)
    for key in "3", struct.pack(">q", 4), struct.pack(">q", -5), '"6"':
        produce("keyed", [{"n": 1}], key=key)
    produce("keyed", [""], key="3")
    cluster.expect("SELECT list(id ORDER BY id) FROM keyed", [([-5, 4, 6],)])
    produce("keyed", [{"n": 1}], key=struct.pack(">i", 7))
    cluster.expect_failure("keyed", "key_format")
    cluster.sql("ALTER SOURCE keyed SET (key_format = 'integer'); ALTER SOURCE keyed RESUME")
    cluster.expect("SELECT max(id) FROM keyed", [(7,)])

    # Debezium's flattened events, in which a field has another name than its column.
    columns = "id text PRIMARY KEY, n int, list int[] NOT NULL, body text"
    follow(cluster, "flat", columns, "ENVELOPE UPSERT", "WITH (rename 'text=body')", partitions=1)
    unchanged = "__debezium_unavailable_value"
    rows = [{"n": 1, "list": [1], "text": "a"}, {"n": 2, "list": list(unchanged.encode()), "text": unchanged}]
    produce("flat", rows, key='"u1"')
    cluster.expect("FROM flat", [("u1", 2, [1], "a")])


def test_bad_records_and_gaps(cluster):
    follow(cluster, "mixed", "n int CHECK (n > 0)", partitions=1)
    produce("mixed", [{"n": 1}, "{", {"n": "two"}, {"n": -3}, {"n": 4}])
    cluster.expect_failure("mixed", "partition 0, offset 1")
    cluster.sql("ALTER SOURCE mixed SET (on_error = 'skip'); ALTER SOURCE mixed RESUME")
    cluster.expect("FROM mixed ORDER BY 1", [(1,), (4,)])
    cluster.expect(
        "SELECT record FROM raftduck_sources.errors ORDER BY place", [(b"{",), (b'{"n": "two"}',), (b'{"n": -3}',)]
    )

    cluster.sql("ALTER SOURCE mixed PAUSE; ALTER SOURCE mixed SET (exclude 'a'); ALTER SOURCE mixed SET (exclude 'b')")
    produce("mixed", [{"n": 5}, {"n": 6, "a": 0, "b": 0}])
    administer("delete_records", TopicPartition("mixed", 0, 6))
    cluster.sql("ALTER SOURCE mixed RESUME")
    cluster.expect_failure("mixed", "expired")
    cluster.sql("ALTER SOURCE mixed RESYNC")
    cluster.expect("FROM mixed ORDER BY 1", [(1,), (4,), (6,)])
    administer("delete_topics", "mixed")
    administer("create_topics", NewTopic("mixed", 1))
    cluster.expect_failure("mixed", "created again")


def test_unknown_fields_can_be_ignored(cluster):
    follow(cluster, "wide", "n int, s STRUCT(a int)", "", "WITH (rename 'm=n')", partitions=1)
    produce("wide", [{"m": 1, "new": 0, "s": {"a": 2, "b": 0}}, {"N": 3, "newer": [0]}])
    cluster.expect_failure("wide", "new")
    with pytest.raises(psycopg.Error, match="neither true nor false"):
        cluster.sql("ALTER SOURCE wide SET (ignore_unknown = 'maybe')")
    cluster.sql("ALTER SOURCE wide SET (ignore_unknown = true); ALTER SOURCE wide RESUME")
    cluster.expect("SELECT n, s['a'] FROM wide ORDER BY n", [(1, 2), (3, None)])


def test_logins_and_hosts(cluster):
    follow(cluster, "guarded", "n int", partitions=1)
    produce("guarded", [{"n": 1}])
    create = "CREATE SOURCE {0} FROM KAFKA {0} (TOPIC 'guarded') INTO guarded".format
    cluster.sql(create("scram"))
    cluster.sql(create("plain"))
    cluster.expect("SELECT count(*) FROM guarded", [(3,)])
    reasons = {"wrong": "Authentication failed", "alias": "allow", "none": "no connection"}
    for connection, reason in (reasons | {"untrusted": "certificate", "misnamed": "not valid for name"}).items():
        with pytest.raises(psycopg.Error, match=reason):
            cluster.sql(create(connection))
    # Their logins expire meanwhile.
    deadline = time.monotonic() + 2 * LOGIN_SECONDS
    while time.monotonic() < deadline:
        assert cluster.sql("SELECT source, error FROM raftduck.sources WHERE error NOTNULL") == []
        time.sleep(0.2)
    assert not any("tries again" in (it.folder / f"{it.port}.log").read_text() for it in cluster.gateways)


def test_old_brokers_and_a_partition_without_a_leader(new_cluster):
    kafka = stand_ins.OldKafka(CONNECT, MINIO)
    cluster = new_cluster(f"--connection=old=kafka://127.0.0.1:{CONNECT}?allow=127.0.0.1:{MINIO}")
    administer("create_topics", NewTopic("old", 2))
    cluster.sql("CREATE TABLE t (n int)")

    def step(counts, state, error):
        for partition in 0, 1:
            produce("old", [{"n": partition}], partition=partition)
        cluster.expect("SELECT count(*) - sum(n), sum(n) FROM t", [counts])
        cluster.expect(f"SELECT state FROM raftduck.sources WHERE coalesce(error, '') LIKE '{error}'", [(state,)])

    with kafka.broker(1):
        eventually(lambda: cluster.sql("CREATE SOURCE s FROM KAFKA old (TOPIC 'old', TASKS 1) INTO t"), 30)
        step((1, 1), "running", "")
        kafka.leader = -1
        cluster.expect("SELECT state FROM raftduck.sources", [("retrying",)])
        step((2, 1), "retrying", "%partition 1: it has no leader")
        kafka.leader = 2
        step((3, 1), "retrying", f"%partition 1: 127.0.0.1:{MINIO}%")
        with kafka.broker(2):
            step((4, 4), "running", "")


@pytest.mark.full
def test_a_public_registry_and_ids_in_headers(new_cluster, certificate, tmp_path, monkeypatch):
    guid, password, public = uuid4(), "12/a+b", certificate.parent / "another"
    sale = """syntax = "proto3"; import "google/type/date.proto";
        message Other {} message Sale { google.type.Date day = 1; }"""
    schemas = {f"/schemas/guids/{guid}": sale, "/schemas/ids/7": '"string"'}

    def respond(request):
        if request.headers["Authorization"] != f"Basic {b64encode(f'key:{password}'.encode()).decode()}":
            return 401, b""
        return 200, json.dumps({"schema": schemas[request.path]}).encode()

    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-config", "/dev/null", "-keyout", "-"]
    signed = ["-subj", "/CN=registry", "-CA", public, "-addext", "subjectAltName=IP:127.0.0.1"]
    (tmp_path / "registry").write_text(call(*request, *signed))
    monkeypatch.setenv("SSL_CERT_FILE", str(public))
    private = certificate.parent / "authority"
    url = f"kafka://me:{SECRET}@127.0.0.1:{KAFKA_TLS}?sslrootcert={private}"
    url += f"&registry=https://key:{password}@127.0.0.1:{REGISTRY}"
    cluster = new_cluster(f"--connection=cloud={url}", f"--connection=pinned={url}&registry_sslrootcert={private}")
    administer("create_topics", NewTopic("headers", 1))
    headers = {"__key_schema_id": b"\0\0\0\0\7", "__value_schema_id": b"\1" + guid.bytes + b"\2\2"}
    produce("headers", [b"\x0a\x07\x08\xe8\x0f\x10\x02\x18\x1d"], key=b"\2a", headers=headers)
    # A message with only default values has no bytes.
    produce("headers", [b""], key=b"\2b", headers=headers)
    cluster.sql("CREATE TABLE t (id text PRIMARY KEY, day date)")
    with stand_ins.http(REGISTRY, respond, tmp_path / "registry"):
        for name in "cloud", "pinned":
            cluster.sql(
                f"CREATE SOURCE {name} FROM KAFKA {name} (TOPIC 'headers') FORMAT PROTOBUF ENVELOPE UPSERT INTO t"
            )
        cluster.expect("FROM t ORDER BY 1", [("a", date(2024, 2, 29)), ("b", None)])
        cluster.expect("SELECT source FROM raftduck.sources WHERE error LIKE '%certificate%'", [("pinned",)])


@pytest.mark.full
def test_each_record_once_through_faults(cluster, broker, restore):
    follow(cluster, "numbers", "n int")
    numbers = itertools.count()

    def more():
        produce("numbers", ({"n": n} for n in itertools.islice(numbers, 20_000)))

    for process in [*cluster.gateways, *cluster.workers, broker]:
        more()
        process.restart()
    more()
    cluster.command("backup", "create", "--to=disk/backups")
    more()
    cluster.freeze_holder("numbers", more)
    more()
    counts = "SELECT count(*), count(DISTINCT n) FROM numbers", [(next(numbers),) * 2]
    cluster.expect(*counts)
    restore(cluster).expect(*counts)


@pytest.mark.full
def test_avro_and_protobuf(cluster, tmp_path):
    from confluent_kafka.schema_registry import SchemaRegistryClient
    from confluent_kafka.schema_registry.avro import AvroSerializer
    from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
    from confluent_kafka.serialization import SerializationContext
    from google.type.money_pb2 import Money

    fields = {
        "price": ({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, Decimal("-12.34")),
        "day": ({"type": "int", "logicalType": "date"}, date(2024, 2, 29)),
        "seen": ({"type": "long", "logicalType": "timestamp-micros"}, datetime(2024, 1, 2, 3, 4, 5, 6, UTC)),
        "tags": ({"type": "array", "items": ["null", "string"]}, ["é", None]),
        "raw": ("bytes", b"\0\xff"),
    }
    schema = {
        "type": "record",
        "name": "Sale",
        "fields": [{"name": name, "type": it[0]} for name, it in fields.items()],
    }
    sale = {name: value for name, (_, value) in fields.items()}
    follow(cluster, "sales", "price numeric(9, 2), day date, seen timestamptz, tags text[], raw bytea", "FORMAT AVRO")
    follow(cluster, "sums", "currency_code text, units bigint, nanos int", "FORMAT PROTOBUF")
    with servers.registry(tmp_path):
        client = SchemaRegistryClient({"url": f"http://127.0.0.1:{REGISTRY}/apis/ccompat/v6"})
        by_topic = {"subject.name.strategy": lambda context, _: context.topic}
        avro = AvroSerializer(client, json.dumps(schema), conf=by_topic)(sale, SerializationContext("sales", "value"))
        money = Money(currency_code="EUR", units=2**60 + 1)
        produce("sales", [avro], partition=0)
        produce("sums", [ProtobufSerializer(Money, client, by_topic)(money, SerializationContext("sums", "value"))])
        cluster.expect("FROM sales", [tuple(sale.values())])
        cluster.expect("FROM sums", [("EUR", money.units, 0)])
    # Without the registry, a task that knows the schema goes on, and another waits.
    produce("sales", [avro], partition=1)
    cluster.expect("SELECT state, skipped FROM raftduck.sources WHERE source = 'sales'", [("retrying", 0)])


@pytest.mark.full
def test_debezium(cluster, shop, tmp_path):
    table = "CREATE TABLE orders (id int PRIMARY KEY, price numeric(9, 2), day date, seen timestamp, body text)"
    large = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 900) n)"
    shop.sql(f"{table}; INSERT INTO orders SELECT generate_series(1, 9), 12.34, now(), now(), {large}")
    administer("create_topics", NewTopic("shop.public.orders", 2))
    cluster.sql(table)
    create = "CREATE SOURCE orders FROM KAFKA bus (TOPIC 'shop.public.orders') ENVELOPE DEBEZIUM INTO orders"
    eventually(lambda: cluster.sql(create), 30)
    query = "SELECT * FROM orders ORDER BY 1"
    with servers.debezium(tmp_path) as connector:
        cluster.expect(query, shop.sql(query))
        shop.sql("UPDATE orders SET price = -id; DELETE FROM orders WHERE id = 1")
        cluster.expect(query, shop.sql(query))
        connector.restart()
        shop.sql("UPDATE orders SET day = NULL WHERE id > 5; INSERT INTO orders VALUES (10)")
        cluster.expect(query, shop.sql(query))


@pytest.mark.full
def test_debezium_with_large_values_and_infinite_dates(cluster, shop, tmp_path):
    large = {
        "text": "string_agg(md5(n::text), '')",
        "bytea": "string_agg(md5(n::text), '')::bytea",
        "int[]": "array_agg(n)",
        "bigint[]": "array_agg(n)",
        "date[]": "array_agg(date '2000-01-01' + n)",
        "text[]": "array_agg(n::text)",
        "bytea[]": "array_agg(n::text::bytea)",
        "uuid[]": "array_agg(md5(n::text)::uuid)",
        "hstore": "hstore(array_agg(n::text), array_agg(n::text))",
    }
    columns = ", ".join(f"c{number} {kind} STORAGE EXTERNAL NOT NULL" for number, kind in enumerate(large))
    table = f"CREATE TABLE wide (id int PRIMARY KEY, n int, day date, {columns})"
    insert = (
        f"INSERT INTO wide SELECT {{}}, 0, '{{}}', {', '.join(large.values())} FROM generate_series(1, 900) n".format
    )
    shop.sql(f"CREATE EXTENSION hstore; {table}; {insert(1, 'infinity')}; {insert(2, '-infinity')}")
    administer("create_topics", NewTopic("shop.public.wide", 1))
    cluster.sql(table.replace(" STORAGE EXTERNAL", "").replace("hstore", "json"))
    create = "CREATE SOURCE wide FROM KAFKA bus (TOPIC 'shop.public.wide') ENVELOPE DEBEZIUM INTO wide"
    eventually(lambda: cluster.sql(create), 30)
    days, values = "SELECT id, n, day::text FROM wide ORDER BY 1", "SELECT c0, c1, c2, c3, c4, c5, c6, c7, {} FROM wide"
    with servers.debezium(tmp_path):
        cluster.expect(days, shop.sql(days))
        shop.sql(f"UPDATE wide SET n = 1; {insert(3, 'infinity')}; {insert(4, '-infinity')}")
        cluster.expect(days, shop.sql(days))
        assert cluster.sql(values.format("c8")) == shop.sql(values.format("c8::json"))
