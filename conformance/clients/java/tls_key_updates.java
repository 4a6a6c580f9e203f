// At its limit for a key, Java asks for a key update after every record until the answer arrives. The limit is lowered to 4 MB.
import java.security.Security;
import java.sql.DriverManager;

class KeyUpdates {
    public static void main(String[] arguments) throws Exception {
        Security.setProperty("jdk.tls.keyLimits", "AES/GCM/NoPadding KeyUpdate 2^22");
        var url = "jdbc:postgresql://127.0.0.1:%s/postgres?sslmode=require".formatted(System.getenv("PGPORT"));
        try (var connection = DriverManager.getConnection(url, System.getenv("PGUSER"), null);
                var statement = connection.createStatement()) {
            try (var rows = statement.executeQuery("SELECT cipher FROM pg_stat_ssl WHERE pid = pg_backend_pid()")) {
                rows.next();
                assert rows.getString(1).startsWith("TLS_AES_") : "the limit is for AES in TLS 1.3, not " + rows.getString(1);
            }
            for (int round = 0; round < 10; round++) {
                long bytes = 0;
                try (var rows = statement.executeQuery("SELECT repeat('a', 1000) FROM generate_series(1, 3000)")) {
                    while (rows.next()) {
                        bytes += rows.getString(1).length();
                    }
                }
                assert bytes == 3_000_000 : "round " + round + " has " + bytes + " bytes";
            }
            // The other direction.
            try (var length = connection.prepareStatement("SELECT length(?)")) {
                length.setString(1, "a".repeat(10_000_000));
                try (var rows = length.executeQuery()) {
                    rows.next();
                    assert rows.getInt(1) == 10_000_000;
                }
            }
        }
    }
}
