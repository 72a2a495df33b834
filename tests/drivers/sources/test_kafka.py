"""Sources from Kafka."""

import itertools
import json
from datetime import UTC, date, datetime
from decimal import Decimal

import psycopg
import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

import servers
from servers import KAFKA, REGISTRY, eventually

CLIENT = {"bootstrap.servers": f"127.0.0.1:{KAFKA}", "enable.metrics.push": False, "log_level": 0}


@pytest.fixture(scope="module", autouse=True)
def broker(tmp_path_factory, certificate):
    with servers.kafka(tmp_path_factory.mktemp("kafka"), certificate) as server:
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
        produce("events", [{"word": codec}] * 100, codec)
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
