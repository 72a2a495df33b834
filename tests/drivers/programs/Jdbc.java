import static java.lang.System.getenv;
import static java.lang.System.out;

import java.math.BigDecimal;
import java.sql.*;
import java.util.*;

/** The scenario of scenario.py with JDBC. */
class Jdbc {
    public static void main(String[] arguments) throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + getenv("PGPORT") + "/raftduck", table = getenv("TABLE");
        try (Connection connection = DriverManager.getConnection(url, getenv("PGUSER"), getenv("PGPASSWORD"))) {
            out.println("connect " + value(connection, "SELECT current_database()"));
            connection.createStatement().execute(getenv("CREATE"));
            out.println("create " + value(connection, getenv("COUNT")));
            load(connection, table);
            out.println("load " + value(connection, getenv("COUNT")));
            out.println("list " + list(connection.getMetaData(), connection.getSchema(), table));

            PreparedStatement price = connection.prepareStatement(getenv("PRICE").replaceAll("\\$\\d", "?"));
            price.setInt(1, 7);
            price.setString(2, "it's 7");
            // From the sixth execution on, results are binary.
            Set<String> prices = new TreeSet<>();
            for (int n = 0; n < 7; n++) prices.add(column(price.executeQuery(), "price"));
            out.println("parameters " + String.join(",", prices));
            expect("numeric", price.getMetaData().getColumnTypeName(1));

            out.println("error " + failure(connection, getenv("MISSING"), 0));
            out.println("cancel " + failure(connection, getenv("ENDLESS"), 3));
        }
    }

    static void load(Connection connection, String table) throws SQLException {
        PreparedStatement insert = connection.prepareStatement("INSERT INTO " + table + " VALUES (?, ?, ?, ?)");
        for (int n = 0; n < 100; n++) {
            insert.setInt(1, n);
            insert.setString(2, "it's " + n);
            insert.setBigDecimal(3, new BigDecimal(n + ".25"));
            insert.setTimestamp(4, Timestamp.valueOf("2024-01-01 00:00:00"));
            insert.addBatch();
        }
        insert.executeBatch();
    }

    static String list(DatabaseMetaData meta, String schema, String table) throws SQLException {
        expect(schema, column(meta.getSchemas(null, schema), "TABLE_SCHEM"));
        expect(table, column(meta.getTables(null, schema, table, new String[] {"TABLE"}), "TABLE_NAME"));
        expect("int4,text,numeric,timestamp", column(meta.getColumns(null, schema, table, "%"), "TYPE_NAME"));
        expect("12", column(meta.getColumns(null, schema, table, "price"), "COLUMN_SIZE"));
        expect("", column(meta.getImportedKeys(null, schema, table), "FK_NAME"));
        expect("", column(meta.getFunctions(null, schema, "none"), "FUNCTION_NAME"));
        expect(true, column(meta.getCatalogs(), "TABLE_CAT").contains("raftduck"));
        expect(true, column(meta.getTypeInfo(), "TYPE_NAME").contains("timestamptz"));
        expect(true, meta.getSQLKeywords().contains("ilike"));

        Statement statement = meta.getConnection().createStatement();
        String keyed = table + "_keyed";
        statement.execute("CREATE TABLE " + keyed + " (a int, b int, c int, PRIMARY KEY (c, a))");
        try {
            expect("c,a", column(meta.getPrimaryKeys(null, schema, keyed), "COLUMN_NAME"));
            expect("c,a", column(meta.getIndexInfo(null, schema, keyed, false, true), "COLUMN_NAME"));
        } finally {
            statement.execute("DROP TABLE " + keyed);
        }
        return column(meta.getColumns(null, schema, table, "%"), "COLUMN_NAME");
    }

    static String failure(Connection connection, String sql, int seconds) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.setQueryTimeout(seconds);
            statement.execute(sql);
            return "no error";
        } catch (SQLException error) {
            return error.getSQLState() + " " + value(connection, getenv("COUNT"));
        }
    }

    static String value(Connection connection, String sql) throws SQLException {
        ResultSet rows = connection.createStatement().executeQuery(sql);
        rows.next();
        return rows.getString(1);
    }

    static String column(ResultSet rows, String name) throws SQLException {
        StringJoiner values = new StringJoiner(",");
        while (rows.next()) values.add(rows.getString(name));
        return values.toString();
    }

    static void expect(Object expected, Object found) {
        if (!expected.equals(found)) throw new AssertionError("expected " + expected + ", found " + found);
    }
}
