import static java.lang.System.getenv;
import static java.lang.System.nanoTime;
import static java.lang.System.out;

import java.sql.*;
import java.util.*;
import java.util.concurrent.*;

/** Measures batches, reads by key and logins with the defaults of JDBC's driver. Prints the median of each. */
class Speed {
    static final int BATCH = 1_000, KEYS = 20_000, ROWS = 10_000_000, LOGINS = 64;
    static final Random RANDOM = new Random(1);

    public static void main(String[] arguments) throws Exception {
        try (Connection connection = connect(); Statement statement = connection.createStatement()) {
            statement.execute("CREATE TABLE speed (id bigint PRIMARY KEY, name text, price float8, seen timestamp)");
            connection.setAutoCommit(false);
            batches(connection, "upserts", "INSERT INTO speed (name, price, seen, id) VALUES (?, ?, ?, ?) ON CONFLICT (id)"
                + " DO UPDATE SET name = EXCLUDED.name, price = EXCLUDED.price, seen = EXCLUDED.seen");
            batches(connection, "updates", "UPDATE speed SET name = ?, price = ?, seen = ? WHERE id = ?");
            connection.setAutoCommit(true);
            statement.execute("INSERT INTO speed SELECT n, 'name', n, now() FROM generate_series(%d, %d) t(n)"
                .formatted(KEYS, ROWS));
            PreparedStatement read = connection.prepareStatement("SELECT * FROM speed WHERE id = ?");
            out.printf("a read by key: %.2f ms%n", 1e3 * median(1_000, () -> {
                read.setLong(1, RANDOM.nextInt(KEYS, ROWS));
                return read.executeQuery().next();
            }));
            statement.execute("DROP TABLE speed");
        }
        out.printf("%d logins: %.2f s%n", LOGINS, median(5, Speed::logIn));
    }

    static void batches(Connection connection, String name, String sql) throws Exception {
        PreparedStatement write = connection.prepareStatement(sql);
        out.printf("%s: %.0f rows/s%n", name, BATCH / median(40, () -> {
            for (int row = 0; row < BATCH; row++) {
                write.setString(1, "name " + row);
                write.setDouble(2, RANDOM.nextDouble());
                write.setTimestamp(3, new Timestamp(System.currentTimeMillis()));
                write.setLong(4, RANDOM.nextInt(KEYS));
                write.addBatch();
            }
            int rows = Arrays.stream(write.executeBatch()).sum();
            connection.commit();
            return rows > BATCH / 2;
        }));
    }

    static boolean logIn() throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(LOGINS);
        List<Future<Connection>> all = pool.invokeAll(Collections.nCopies(LOGINS, Speed::connect));
        pool.shutdown();
        for (Future<Connection> connection : all) connection.get().close();
        return true;
    }

    static double median(int runs, Callable<Boolean> work) throws Exception {
        double[] seconds = new double[runs];
        for (int run = 0; run < runs; run++) {
            long start = nanoTime();
            if (!work.call()) throw new AssertionError("rows are missing");
            seconds[run] = (nanoTime() - start) / 1e9;
        }
        Arrays.sort(seconds);
        return seconds[runs / 2];
    }

    static Connection connect() throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + getenv("PGPORT") + "/raftduck";
        return DriverManager.getConnection(url, getenv("PGUSER"), getenv("PGPASSWORD"));
    }
}
