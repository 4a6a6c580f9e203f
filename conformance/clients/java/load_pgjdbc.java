// Four connections count their transactions until standard input ends. They never reconnect, and any error is fatal.
import java.sql.DriverManager;

class Load {
    static void count(String name) {
        var url = "jdbc:postgresql://localhost:%s/%s?sslmode=verify-full&sslrootcert=%s"
            .formatted(System.getenv("PGPORT"), System.getenv("PGDATABASE"), System.getenv("PGSSLROOTCERT"));
        try (var connection = DriverManager.getConnection(url, System.getenv("PGUSER"), null);
                var step = connection.prepareStatement("SELECT step(?)")) {
            step.setString(1, name);
            for (int wanted = 1; ; wanted++) {
                connection.setAutoCommit(wanted % 2 == 1);
                try (var rows = step.executeQuery()) {
                    rows.next();
                    assert rows.getInt(1) == wanted : name + ": transaction " + wanted + " counted " + rows.getInt(1);
                }
                if (!connection.getAutoCommit()) {
                    connection.commit();
                }
                Thread.sleep(10);
            }
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    public static void main(String[] arguments) throws Exception {
        for (int number = 0; number < 4; number++) {
            var name = "pgjdbc " + number;
            new Thread(() -> count(name)).start();
        }
        System.in.readAllBytes();
        System.exit(0);
    }
}
