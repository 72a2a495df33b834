import static java.lang.System.getenv;

import io.debezium.connector.jdbc.JdbcSinkConnectorTask;
import java.math.BigDecimal;
import java.util.*;
import java.util.stream.IntStream;
import org.apache.kafka.connect.data.*;
import org.apache.kafka.connect.sink.SinkRecord;

/** Gives Debezium's JDBC sink the records that Kafka Connect would: new keys, a new field, and tombstones. */
class Sink {
    static final Schema KEY = SchemaBuilder.struct().name("Key").field("id", Schema.INT32_SCHEMA).build();
    static long offset;

    public static void main(String[] arguments) {
        var task = new JdbcSinkConnectorTask();
        task.start(Map.of(
            "connection.url", "jdbc:postgresql://127.0.0.1:" + getenv("PGPORT") + "/raftduck",
            "connection.username", getenv("PGUSER"), "connection.password", getenv("PGPASSWORD"),
            "insert.mode", "upsert", "primary.key.mode", "record_key", "delete.enabled", "true",
            "schema.evolution", "basic"));
        try {
            Schema narrow = fields().build(), wide = fields().field("note", Schema.OPTIONAL_STRING_SCHEMA).build();
            task.put(IntStream.range(0, 1000).mapToObj(n -> record(n % 900, value(narrow, n))).toList());
            task.put(IntStream.range(800, 1000).mapToObj(n -> record(n, value(wide, 1).put("note", "é"))).toList());
            task.put(IntStream.range(50, 800).mapToObj(n -> record(n, null)).toList());
            // The task reports an error with the next call.
            task.put(List.of());
        } finally {
            task.stop();
        }
    }

    static SchemaBuilder fields() {
        return SchemaBuilder.struct().name("Value").field("price", Decimal.schema(2)).field("seen", Timestamp.SCHEMA);
    }

    static Struct value(Schema schema, int cents) {
        return new Struct(schema).put("price", BigDecimal.valueOf(cents, 2)).put("seen", new java.util.Date(cents));
    }

    static SinkRecord record(int id, Struct value) {
        Schema schema = value == null ? null : value.schema();
        return new SinkRecord("sunk", 0, KEY, new Struct(KEY).put("id", id), schema, value, offset++);
    }
}
