//! Tests subscriptions between two Redoubt clusters of PostgreSQL version 18.

use crate::Client;
use crate::replication::{create_subscription_sql, wait_for};
use redoubt_conformance::{Server, scratch_dir, unused_port};

const SERVER_ARGS: &[&str] =
    &["--postgres-version=18", "-cwal_level=logical", "-cwal_retrieve_retry_interval=100"];

fn start() -> ([Server; 2], [Client; 2]) {
    let servers = ["east", "west"]
        .map(|name| Server::start_with(&scratch_dir(name).join("data"), unused_port(), SERVER_ARGS));
    let clients = servers.each_ref().map(|server| Client::connect(server.port));
    (servers, clients)
}

#[test]
fn changes_are_not_replicated_back_to_their_origin() {
    let (servers, [mut east, mut west]) = start();
    for client in [&mut east, &mut west] {
        client.run("CREATE TABLE t (n int); CREATE PUBLICATION everything FOR ALL TABLES");
    }
    for (client, other) in [&mut west, &mut east].into_iter().zip(&servers) {
        client.run(
            &(create_subscription_sql(other.port) + " WITH (origin = none, copy_data = false, failover)"),
        );
    }
    // A change that was replicated back would arrive before the next row.
    for (n, rows) in [(1, "1"), (2, "1\n2"), (3, "1\n2\n3")] {
        east.run(&format!("INSERT INTO t VALUES ({n})"));
        wait_for(&mut west, "SELECT max(n) FROM t", &n.to_string());
        west.assert_result("TABLE t ORDER BY 1", rows);
        std::mem::swap(&mut east, &mut west);
    }
    east.run("ALTER SUBSCRIPTION s DISABLE");
    wait_for(&mut west, "SELECT active, failover FROM pg_replication_slots", "f|t");
    east.run("ALTER SUBSCRIPTION s SET (failover = false)");
    west.assert_result("SELECT failover FROM pg_replication_slots", "f");
}

#[test]
fn subscription_changes_are_applied_as_the_table_owner() {
    let (servers, [mut publisher, mut subscriber]) = start();
    publisher.run(
        "CREATE TABLE t (n int PRIMARY KEY, twice int GENERATED ALWAYS AS (2 * n) STORED); INSERT INTO t VALUES (1);
         CREATE PUBLICATION everything FOR ALL TABLES WITH (publish_generated_columns = stored)",
    );
    subscriber.run(
        "CREATE TABLE t (n int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED, twice int, who name DEFAULT current_user);
         CREATE ROLE app; ALTER TABLE t OWNER TO app; CREATE USER mover",
    );
    subscriber.run(&(create_subscription_sql(servers[0].port).replace("host=", "password=unasked host=")));
    wait_for(&mut subscriber, "TABLE t", "1|2|app");
    subscriber.run("DELETE FROM t");
    publisher.run("UPDATE t SET n = 0; DELETE FROM t; INSERT INTO t VALUES (2), (1); UPDATE t SET n = n + 2");
    wait_for(&mut subscriber, "TABLE t ORDER BY 1", "3|6|app\n4|8|app");
    subscriber.assert_result(
        "SELECT confl_update_missing, confl_delete_missing FROM pg_stat_subscription_stats",
        "1|1",
    );
    subscriber.run("ALTER SUBSCRIPTION s OWNER TO mover");
    publisher.run("INSERT INTO t VALUES (5)");
    for (error, next) in [
        ("password is required", "ALTER SUBSCRIPTION s SET (password_required = false)"),
        ("cannot SET ROLE", "ALTER SUBSCRIPTION s SET (run_as_owner)"),
        ("permission denied for table t", "GRANT ALL ON t TO mover; ALTER TABLE t ENABLE ROW LEVEL SECURITY"),
        ("row-level security", "ALTER TABLE t DISABLE ROW LEVEL SECURITY"),
    ] {
        crate::wait(error, || {
            subscriber.assert_result("SELECT count(*) FROM t", "2");
            Server::read_log(&servers[1].dir).contains(error)
        });
        subscriber.run(next);
    }
    wait_for(&mut subscriber, "SELECT who FROM t WHERE n = 5", "mover");
    subscriber.run("GRANT app TO mover; ALTER SUBSCRIPTION s SET (run_as_owner = false)");
    publisher.run("TRUNCATE t; INSERT INTO t VALUES (6)");
    wait_for(&mut subscriber, "TABLE t", "6|12|app");
}
