// pgjdbc: batches, generated keys, fetch sizes, savepoints, callable statements, metadata, timeouts.
import java.sql.*;
import java.util.*;

class UsePgjdbc {
    public static void main(String[] arguments) throws Exception {
        var env = System.getenv();
        var url = "jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"));
        try (var db = DriverManager.getConnection(url, env.get("PGUSER"), "")) {
            db.createStatement().execute("""
                CREATE TABLE item (id serial PRIMARY KEY, name text, parent int REFERENCES item, at timestamptz);
                CREATE FUNCTION halves(n int, OUT low int, OUT high int) LANGUAGE sql AS 'SELECT n / 2, n - n / 2';
                CREATE PROCEDURE twice(INOUT n int) LANGUAGE plpgsql AS 'BEGIN n = 2 * n; END'""");
            rows(db);
            metadata(db.getMetaData());
            calls(db);
        }
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        var values = new ArrayList<String>();
        while (rows.next()) values.add(rows.getString(name));
        return values;
    }

    static void rows(Connection db) throws SQLException {
        db.setAutoCommit(false);
        var insert = db.prepareStatement("INSERT INTO item (name, at) VALUES (?, ?)", Statement.RETURN_GENERATED_KEYS);
        for (int n = 0; n < 100; n++) {
            insert.setString(1, "n" + n);
            insert.setTimestamp(2, new Timestamp(n));
            insert.addBatch();
        }
        insert.executeBatch();
        assert column(insert.getGeneratedKeys(), "id").get(99).equals("100");
        var savepoint = db.setSavepoint();
        assert db.createStatement().executeUpdate("DELETE FROM item") == 100;
        db.rollback(savepoint);
        var select = db.prepareStatement("SELECT * FROM item WHERE id > ?");
        select.setFetchSize(7);
        // From the fifth run on, the statement is prepared by name and its rows are binary.
        for (int n = 0; n < 8; n++) {
            select.setInt(1, n);
            assert column(select.executeQuery(), "at").size() == 100 - n;
        }
        assert select.getMetaData().isAutoIncrement(1);
        db.setAutoCommit(true);
    }

    static void metadata(DatabaseMetaData data) throws SQLException {
        assert column(data.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME").equals(List.of("item"));
        assert column(data.getColumns(null, null, "item", "%"), "TYPE_NAME")
            .equals(List.of("serial", "text", "int4", "timestamptz"));
        assert column(data.getPrimaryKeys(null, null, "item"), "COLUMN_NAME").equals(List.of("id"));
        assert column(data.getImportedKeys(null, null, "item"), "FKCOLUMN_NAME").equals(List.of("parent"));
        assert column(data.getIndexInfo(null, null, "item", false, false), "INDEX_NAME").equals(List.of("item_pkey"));
        assert column(data.getFunctions(null, "public", "%"), "FUNCTION_NAME").equals(List.of("halves"));
        assert column(data.getTypeInfo(), "TYPE_NAME").contains("jsonb");
        assert data.getSQLKeywords().contains("vacuum");
    }

    static void calls(Connection db) throws SQLException {
        var procedure = db.prepareCall("CALL twice(?)");
        procedure.setInt(1, 21);
        procedure.registerOutParameter(1, Types.INTEGER);
        procedure.execute();
        assert procedure.getInt(1) == 42;
        var function = db.prepareCall("{call halves(5, ?, ?)}");
        function.registerOutParameter(1, Types.INTEGER);
        function.registerOutParameter(2, Types.INTEGER);
        function.execute();
        assert function.getInt(1) == 2 && function.getInt(2) == 3;
        try (var sleep = db.createStatement()) {
            sleep.setQueryTimeout(1);
            sleep.execute("SELECT pg_sleep(1000)");
            throw new AssertionError("not canceled");
        } catch (SQLException error) {
            assert error.getSQLState().equals("57014");
        }
    }
}
