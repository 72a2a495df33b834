// Flight SQL's JDBC driver: prints what two connections to the URL see, a line for each step.

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

public class FlightJdbc {
    static String first(ResultSet rows) throws SQLException {
        rows.next();
        return rows.getMetaData().getColumnLabel(1) + "=" + rows.getString(1);
    }

    static String run(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            return statement.execute(sql) ? first(statement.getResultSet()) : "count=" + statement.getUpdateCount();
        }
    }

    public static void main(String[] arguments) throws SQLException {
        try (Connection ann = DriverManager.getConnection(arguments[0]);
                Connection bob = DriverManager.getConnection(arguments[0])) {
            String hour = "SELECT hour(TIMESTAMPTZ '2026-01-01 12:00+00') AS h";
            System.out.println(run(ann, "SET TimeZone = 'Asia/Tokyo'; " + hour));
            System.out.println(run(ann, hour) + " " + run(bob, hour));
            System.out.println(run(ann, "CREATE OR REPLACE TABLE flight_jdbc AS SELECT 1 AS n; FROM flight_jdbc"));
            System.out.println(run(ann, "SELECT 1; INSERT INTO flight_jdbc VALUES (20), (300)"));
            run(ann, "BEGIN");
            run(ann, "INSERT INTO flight_jdbc VALUES (50000)");
            run(bob, "INSERT INTO flight_jdbc VALUES (4000)");
            run(ann, "ROLLBACK");
            String sum = "RESET TimeZone; SELECT sum(n)::INTEGER AS total FROM flight_jdbc WHERE n > ?";
            try (PreparedStatement statement = ann.prepareStatement(sum)) {
                statement.setInt(1, 1);
                System.out.println(first(statement.executeQuery()));
            }
            run(ann, "DROP TABLE flight_jdbc");
        }
    }
}
