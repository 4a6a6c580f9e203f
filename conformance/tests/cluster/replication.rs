//! Tests logical replication and `postgres_fdw` with a real PostgreSQL server at the other end.

use crate::{Client, Cluster, loopback_address, wait};
use redoubt_conformance::{Suite, TestServer, copy_suite_for_postgres_user, scratch_dir, unused_port};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// SQL that creates the replicated tables. `history` has no key, so a change that is applied twice is visible. Every
/// transaction updates `counter`, so a wrong order is visible too.
const SCHEMA_SQL: &str = "CREATE TYPE mood AS ENUM ('low', 'high');
    CREATE TABLE counter (id int PRIMARY KEY, n bigint, large text);
    CREATE TABLE history (n bigint, at timestamptz DEFAULT now(), m mood DEFAULT 'low', filler text);
    ALTER TABLE history REPLICA IDENTITY FULL";
const CREATE_PUBLICATION_SQL: &str =
    "INSERT INTO counter SELECT 1, 0, string_agg(md5(g::text), '') FROM generate_series(1, 300) g;
    CREATE PUBLICATION everything FOR ALL TABLES";
const CONTENTS_SQL: &str = "SET timezone = 'UTC'; SELECT n, md5(large) FROM counter;
    SELECT count(*), md5(string_agg(h::text, '' ORDER BY h::text COLLATE \"C\")) FROM history h";
const SETTINGS: &[&str] =
    &["wal_level=logical", "wal_retrieve_retry_interval=100", "max_prepared_transactions=2"];
const IS_INITIAL_COPY_DONE_QUERY: &str = "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel";

pub(crate) struct Postgres {
    pub target: TestServer,
    pub home: std::path::PathBuf,
}

impl Postgres {
    pub(crate) fn start() -> Postgres {
        Postgres::from_suite(&Suite::fetch().expect("PostgreSQL"))
    }

    /// Starts PostgreSQL with a UTF-8 locale such as `en_US`, compiled from the system's locale sources.
    pub(crate) fn start_with_locale(name: &str) -> Postgres {
        let home = scratch_dir("postgresql");
        let mut localedef = std::process::Command::new("localedef");
        localedef.args(["-i", name, "-f", "UTF-8"]).arg(home.join(format!("{name}.UTF-8")));
        assert!(localedef.status().expect("localedef runs").success());
        Postgres::start_in(&Suite::fetch().expect("PostgreSQL"), home, true)
    }

    pub(crate) fn from_suite(suite: &Suite) -> Postgres {
        Postgres::start_in(suite, scratch_dir("postgresql"), false)
    }

    fn start_in(suite: &Suite, home: std::path::PathBuf, has_locales: bool) -> Postgres {
        let suite = copy_suite_for_postgres_user(suite, &home).expect("a copy");
        let mut target = TestServer::postgres(&suite, &[], home.join("server"), unused_port());
        target.settings = SETTINGS;
        target.locale_dir = has_locales.then(|| home.clone());
        target.start_fresh().expect("PostgreSQL starts");
        Postgres { target, home }
    }

    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.target.port)
    }
}

pub(crate) fn create_subscription_sql(port: u16) -> String {
    format!(
        "CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1 port={port} user=postgres dbname=postgres' PUBLICATION everything"
    )
}

pub(crate) fn wait_for(client: &mut Client, sql: &str, expected: &str) {
    wait(&format!("{sql} gives {expected}"), || {
        // Polling without a pause would starve the workers.
        client.run("SELECT pg_sleep(0.02)");
        client.run(sql) == expected
    });
}

/// Runs `during` while two clients write. `during` is passed a function that waits until the clients have committed
/// more transactions.
fn run_under_load(port: u16, during: impl FnOnce(&dyn Fn())) {
    const WRITE_SQL: &str = "BEGIN; INSERT INTO history (filler) VALUES (repeat('x', (random() ^ 9 * 50000)::int));
        SAVEPOINT a; INSERT INTO history VALUES (-1); ROLLBACK TO a;
        WITH next AS (UPDATE counter SET n = n + 1 RETURNING n) INSERT INTO history SELECT n FROM next;
        UPDATE history SET m = 'high' WHERE n = (SELECT n - 1 FROM counter WHERE n % 8 = 0); COMMIT; SELECT pg_sleep(0.02)";
    let (is_over, commits) = (AtomicBool::new(false), AtomicU32::new(0));
    let write = || {
        while !is_over.load(Ordering::SeqCst) {
            let Ok(mut client) = Client::connect_at(loopback_address(port), "postgres") else { continue };
            while !is_over.load(Ordering::SeqCst) && client.try_run(WRITE_SQL).is_ok() {
                commits.fetch_add(1, Ordering::SeqCst);
            }
        }
    };
    let go_on = || {
        let before = commits.load(Ordering::SeqCst);
        wait("more commits", || {
            std::thread::yield_now();
            commits.load(Ordering::SeqCst) > before + 20
        });
    };
    std::thread::scope(|scope| {
        let _writers = [scope.spawn(write), scope.spawn(write)];
        go_on();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| during(&go_on)));
        is_over.store(true, Ordering::SeqCst);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

fn check_same_contents(publisher: &mut Client, subscriber: &mut Client) {
    publisher.run("INSERT INTO history VALUES (-9)");
    wait_for(subscriber, "SELECT count(*) > 0 FROM history WHERE n = -9", "t");
    assert_eq!(subscriber.run(CONTENTS_SQL), publisher.run(CONTENTS_SQL));
}

#[test]
fn a_postgresql_subscriber_keeps_replicating_through_failover_and_switchover() {
    let (cluster, postgres) = (Cluster::start(1, SETTINGS), Postgres::start());
    cluster.connect_writer().with_setup_sql(SCHEMA_SQL).run(CREATE_PUBLICATION_SQL);
    // PostgreSQL may run as another operating system user.
    cluster.connect_writer().run("ALTER ROLE postgres PASSWORD 'sesame'");
    let mut subscriber = postgres.connect().with_setup_sql(SCHEMA_SQL);
    run_under_load(cluster.server.port, |go_on| {
        subscriber
            .run(&create_subscription_sql(cluster.server.port).replace("host=", "password=sesame host="));
        wait_for(&mut subscriber, IS_INITIAL_COPY_DONE_QUERY, "t");
        cluster.connect_writer().run("BEGIN; INSERT INTO history VALUES (-2); PREPARE TRANSACTION 'kept'");
        cluster.connect_writer().run("BEGIN; INSERT INTO history VALUES (-3); PREPARE TRANSACTION 'undone'");
        go_on();
        cluster.kill("writer");
        go_on();
        cluster.wait_for_readers();
        cluster.connect_writer().with_setup_sql("COMMIT PREPARED 'kept'").run("ROLLBACK PREPARED 'undone'");
        cluster.run("ctl failover");
        go_on();
    });
    let mut publisher = cluster.connect_writer();
    check_same_contents(&mut publisher, &mut subscriber);
    let now = publisher.run("SELECT pg_current_wal_lsn()");
    let progress = format!(
        "SELECT application_name, state, confirmed_flush_lsn >= '{now}' FROM pg_stat_replication JOIN pg_replication_slots ON pid = active_pid"
    );
    wait_for(&mut publisher, &progress, "s|streaming|t");
    subscriber.run("DROP SUBSCRIPTION s");
    publisher.assert_result("SELECT count(*) FROM pg_replication_slots", "0");
}

#[test]
fn a_subscription_to_postgresql_survives_failover() {
    let (cluster, postgres) = (Cluster::start(1, SETTINGS), Postgres::start());
    let mut publisher = postgres.connect().with_setup_sql(SCHEMA_SQL).with_setup_sql(CREATE_PUBLICATION_SQL);
    run_under_load(postgres.target.port, |go_on| {
        // The stream contains commits that are also in the initial copy.
        let mut subscriber = cluster
            .connect_writer()
            .with_setup_sql(SCHEMA_SQL)
            .with_setup_sql(&(create_subscription_sql(postgres.target.port) + " WITH (enabled = false)"));
        go_on();
        postgres.connect().run("SELECT pg_copy_logical_replication_slot('s', 'stale')");
        subscriber.run("ALTER SUBSCRIPTION s ENABLE");
        wait_for(&mut subscriber, IS_INITIAL_COPY_DONE_QUERY, "t");
        go_on();
        cluster.kill("writer");
        go_on();
        // Switch to the stale slot, as if the publisher had lost all progress reports.
        cluster
            .connect_writer()
            .run("ALTER SUBSCRIPTION s SET (slot_name = stale, binary, disable_on_error = false)");
        go_on();
    });
    let mut subscriber = cluster.connect_writer();
    check_same_contents(&mut publisher, &mut subscriber);

    publisher.run("CREATE TABLE late (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, j json); INSERT INTO late (j) VALUES ('1'), ('2')
        ; DELETE FROM late WHERE id = 2");
    subscriber.run("CREATE TABLE late (own int DEFAULT 7, j json, id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE rest PARTITION OF late DEFAULT");
    subscriber.run("ALTER SUBSCRIPTION s REFRESH PUBLICATION");
    wait_for(&mut subscriber, "TABLE late", "7|1|1");
    publisher
        .run("UPDATE late SET j = '[]'; UPDATE late SET id = DEFAULT; TRUNCATE history; DELETE FROM counter");
    wait_for(&mut subscriber, "TABLE late; TABLE history; TABLE counter", "7|[]|3");

    subscriber.run("ALTER SUBSCRIPTION s SET (disable_on_error); INSERT INTO counter VALUES (2, 0)");
    publisher.run("INSERT INTO counter VALUES (3, 1), (2, 1)");
    publisher.run("INSERT INTO counter VALUES (4, 1)");
    wait_for(&mut subscriber, "SELECT subenabled FROM pg_subscription", "f");
    let begin = "SELECT '0/0'::pg_lsn + ('x' || encode(substr(data, 2, 8), 'hex'))::bit(64)::int8
        FROM pg_logical_slot_peek_binary_changes('s', NULL, NULL, 'proto_version', '1', 'publication_names', 'everything')
        WHERE get_byte(data, 0) = ascii('B') ORDER BY 1 DESC LIMIT 1 OFFSET 1";
    wait_for(&mut publisher, "SELECT bool_or(active) FROM pg_replication_slots", "f");
    subscriber.run(&format!(
        "ALTER SUBSCRIPTION s SKIP (lsn = '{}'); ALTER SUBSCRIPTION s ENABLE",
        publisher.run(begin)
    ));
    wait_for(&mut subscriber, "SELECT id, n FROM counter ORDER BY 1", "2|0\n4|1");
    subscriber.run("DROP SUBSCRIPTION s");
    publisher.assert_result("SELECT slot_name FROM pg_replication_slots", "s");
    foreign_tables_log_in_by_password(&postgres, subscriber);
}

fn foreign_tables_log_in_by_password(postgres: &Postgres, mut here: Client) {
    let mut there = postgres.connect().with_setup_sql(
        "CREATE USER scram SUPERUSER PASSWORD 'secret'; CREATE USER clear SUPERUSER PASSWORD 'secret';
         SET password_encryption = md5; CREATE USER md5 SUPERUSER PASSWORD 'secret'",
    );
    let rules = "host all clear 127.0.0.1/32 password\nhost all all 127.0.0.1/32 md5\n";
    std::fs::write(postgres.home.join("server/data/pg_hba.conf"), rules).expect("the rules are written");
    there.run("SELECT pg_reload_conf()");
    here.run(&format!(
        "CREATE EXTENSION postgres_fdw; CREATE ROLE plain; CREATE SCHEMA far AUTHORIZATION plain;
         GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO plain; SET ROLE plain;
         CREATE SERVER pg FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{}', dbname 'postgres', keep_connections 'off');
         CREATE USER MAPPING FOR plain SERVER pg OPTIONS (user 'scram', password 'wrong')",
        postgres.target.port
    ));
    let import = "IMPORT FOREIGN SCHEMA public FROM SERVER pg INTO far";
    wait("the password is refused", || {
        here.try_run(import) == Err("08001 could not connect to server \"pg\"".into())
    });
    here.run(&format!("ALTER USER MAPPING FOR plain SERVER pg OPTIONS (SET password 'secret'); {import}"));
    for user in ["scram", "md5", "clear"] {
        here.run(&format!("ALTER USER MAPPING FOR plain SERVER pg OPTIONS (SET user '{user}'); UPDATE far.counter SET n = n + 1 WHERE id = 4"));
    }
    there.assert_result("SELECT n FROM counter ORDER BY id", "1\n1\n4");
    here.assert_result(
        "ALTER SERVER pg OPTIONS (sslmode 'require'); TABLE far.counter",
        "08001 could not connect to server \"pg\"",
    );
}

#[test]
fn a_subscription_rejects_a_publisher_that_was_rewound() {
    let (cluster, [later, earlier]) = (Cluster::start(0, SETTINGS), [(); 2].map(|()| Postgres::start()));
    let mut publisher = later
        .connect()
        .with_setup_sql(SCHEMA_SQL)
        .with_setup_sql(CREATE_PUBLICATION_SQL)
        .with_setup_sql("SELECT pg_switch_wal()");
    earlier
        .connect()
        .with_setup_sql(SCHEMA_SQL)
        .with_setup_sql(CREATE_PUBLICATION_SQL)
        .run("SELECT pg_create_logical_replication_slot('s', 'pgoutput')");
    let mut subscriber = cluster
        .connect_writer()
        .with_setup_sql(SCHEMA_SQL)
        .with_setup_sql(&create_subscription_sql(later.target.port));
    wait_for(&mut subscriber, IS_INITIAL_COPY_DONE_QUERY, "t");
    publisher.run("UPDATE counter SET n = 1");
    wait_for(&mut subscriber, "SELECT n FROM counter", "1");
    subscriber.run(&format!(
        "ALTER SUBSCRIPTION s CONNECTION 'host=127.0.0.1 port={} user=postgres'",
        earlier.target.port
    ));
    for words in ["is on another branch", "may be on different branches"] {
        wait(words, || redoubt_conformance::Server::read_log(&cluster.server.dir).contains(words));
    }
}
