//! Tests `redoubt import` from a real PostgreSQL server.

mod collations;
mod comparison;
mod cutover;
mod postgis;
mod random;
mod rds;

use crate::replication::Postgres;
use crate::{Client, loopback_address, wait};
use redoubt_conformance::{Server, Suite, pgbench_path, redoubt_binary, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::{Child, Command, Stdio};

/// SQL that creates a function which blocks on the import's target server while the test holds an advisory lock. This
/// pauses an import at a known step.
const CREATE_BLOCKING_FUNCTION_SQL: &str = "CREATE FUNCTION gate() RETURNS bool LANGUAGE plpgsql
                    AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN true; END'";
const BLOCKED_COUNT_QUERY: &str =
    "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted";
const SOURCE_LEFTOVERS_QUERY: &str = "SELECT slot_name FROM pg_replication_slots
    UNION SELECT pubname FROM pg_publication WHERE pubname ~ 'redoubt' UNION SELECT nspname FROM pg_namespace WHERE nspname ~ 'redoubt'";

struct Servers {
    postgres: Postgres,
    redoubt: Server,
    /// The source server's URI, as passed to `redoubt import`.
    source_uri: String,
    target_uri: String,
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ended = self.0.kill().and(self.0.wait());
    }
}

impl Servers {
    /// Starts both servers, and opens a session on each.
    fn start() -> (Servers, Client, Client) {
        Servers::start_with(Postgres::start(), "--postgres-version=15")
    }

    fn start_with(postgres: Postgres, version: &str) -> (Servers, Client, Client) {
        let settings = [version, "-cwal_level=logical", "-cwal_retrieve_retry_interval=1s"];
        let redoubt = Server::start_with(&scratch_dir("import").join("data"), unused_port(), &settings);
        // On the way back PostgreSQL connects to Redoubt, and it may run as another operating system user.
        fs::write(redoubt.dir.join("pg_hba.conf"), "local all all trust\nhost all all all trust\n")
            .expect("written");
        redoubt.psql("SELECT pg_reload_conf()");
        let (old, new) = (postgres.connect(), Client::connect(redoubt.port));
        let [source_uri, target_uri] = [postgres.target.port, redoubt.port].map(|port| uri(port, "postgres"));
        (Servers { postgres, redoubt, source_uri, target_uri }, old, new)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(redoubt_binary());
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("HOME", &self.postgres.home);
        command.args(["import", &self.source_uri, "--target", &self.target_uri]).args(arguments);
        command
    }

    #[track_caller]
    fn assert_succeeds(&self, arguments: &[&str], expected: &[&str]) -> String {
        check_output(&mut self.command(arguments), true, expected)
    }

    #[track_caller]
    fn assert_fails(&self, arguments: &[&str], expected: &[&str]) {
        assert!(!check_output(&mut self.command(arguments), false, expected).contains("equal"));
    }

    #[track_caller]
    fn assert_equal_dumps(&self, database: &str) {
        let [old, new] = [uri(self.postgres.target.port, "postgres"), uri(self.redoubt.port, database)]
            .map(|uri| dump("pg_dump", &uri));
        assert_eq!(old.iter().zip(&new).find(|(old, new)| old != new), None);
        assert_eq!(old.len(), new.len());
        self.postgres.connect().assert_result(SOURCE_LEFTOVERS_QUERY, "");
    }

    /// Requires TLS and a password for every role except the superuser. Returns the certificate's path.
    fn require_tls_and_password(&mut self) -> String {
        let (data, made) = (
            self.postgres.home.join("server/data"),
            rcgen::generate_simple_self_signed(["127.0.0.1".into()]).expect("made"),
        );
        let rules = "host all postgres all trust\nhostssl all all all scram-sha-256\n".to_owned();
        for (name, text) in [
            ("server.crt", made.cert.pem()),
            ("server.key", made.signing_key.serialize_pem()),
            ("pg_hba.conf", rules),
        ] {
            write_private_file(&data.join(name), &text);
            std::os::unix::fs::chown(data.join(name), Some(data.metadata().expect("it exists").uid()), None)
                .expect("given");
        }
        self.postgres.connect().with_setup_sql("ALTER SYSTEM SET ssl = on").run("SELECT pg_reload_conf()");
        wait("TLS is on", || self.postgres.connect().run("SHOW ssl") == "on");
        data.join("server.crt").display().to_string()
    }
}

fn uri(port: u16, database: &str) -> String {
    format!("postgres://postgres@127.0.0.1:{port}/{database}")
}

fn write_private_file(path: &std::path::Path, text: &str) {
    fs::write(path, text)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o600)))
        .expect("written");
}

#[track_caller]
fn check_output(command: &mut Command, succeeds: bool, expected: &[&str]) -> String {
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(output.status.success() == succeeds && expected.iter().all(|part| text.contains(part)), "{text}");
    text
}

/// Returns the lines of a database dump, without comments and with each table's rows sorted.
fn dump(program: &str, uri: &str) -> Vec<String> {
    let text = check_output(Command::new(program).arg(uri).env("PGTZ", "UTC"), true, &[]);
    let (mut lines, mut first_row) = (Vec::new(), 0);
    for line in text
        .lines()
        .filter(|line| !["--", "\\restrict", "\\unrestrict"].iter().any(|start| line.starts_with(start)))
    {
        lines.push(line.to_owned());
        if line.ends_with("FROM stdin;") {
            first_row = lines.len();
        } else if line == "\\." {
            lines[first_row..].sort();
        }
    }
    lines
}

#[test]
fn a_pgbench_import_survives_a_kill_and_can_be_reversed() {
    let (mut servers, mut old, mut new) = Servers::start();
    check_output(
        Command::new(pgbench_path()).args(["-iq", "--foreign-keys", &servers.source_uri]),
        true,
        &[],
    );
    // Tables are copied in order of size: the accounts and the orders before the kill, and the others after it.
    old.run(&format!(
        "{CREATE_BLOCKING_FUNCTION_SQL}; CREATE TABLE orders (id serial PRIMARY KEY, pad char(900)) WITH (fillfactor = 10);
         CREATE TABLE gated (pad char(900) CHECK (gate())) WITH (fillfactor = 10);
         CREATE TABLE lines (id int PRIMARY KEY REFERENCES orders);
         INSERT INTO orders (pad) SELECT '' FROM generate_series(1, 400); INSERT INTO gated SELECT '' FROM generate_series(1, 200)"
    ));
    let script = servers.postgres.home.join("order.sql");
    write_private_file(
        &script,
        "WITH o AS (INSERT INTO orders DEFAULT VALUES RETURNING id) INSERT INTO lines TABLE o",
    );
    let mut load = Command::new(pgbench_path());
    let load = KillOnDrop(
        load.args(["-nc2", "-R30", "-T3600", "-btpcb-like", "-f"])
            .arg(script)
            .arg(&servers.source_uri)
            .spawn()
            .expect("it starts"),
    );
    let mut more_commits = || {
        for count in ["SELECT count(*) FROM lines", "SELECT count(*) FROM pgbench_history"] {
            let before = old.run(count);
            wait("pgbench commits", || old.run(count) != before);
        }
    };
    new.run("SELECT pg_advisory_lock(7)");
    for argument in [&mut servers.source_uri, &mut servers.target_uri] {
        *argument = argument.replace('@', ":sesame@");
    }
    let import = KillOnDrop(servers.command(&["-j1"]).stderr(Stdio::null()).spawn().expect("it starts"));
    wait("the copy is under way", || new.run(BLOCKED_COUNT_QUERY) == "1");
    assert!(
        !fs::read_to_string(format!("/proc/{}/cmdline", import.0.id())).expect("it runs").contains("sesame")
    );
    drop(import);
    new.run("SELECT pg_advisory_unlock(7)");
    more_commits();
    servers.assert_succeeds(&[], &["copying 5 tables", "follows the source"]);
    more_commits();
    drop(load);
    wait("pgbench has gone", || {
        old.run("SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench'").is_empty()
    });
    let log = servers.assert_succeeds(&["--cutover", "--way-back"], &["Compared and equal: 7 tables"]);
    assert!(!log.contains("copying"), "replication alone has kept all tables equal: {log}");
    check_output(Command::new(pgbench_path()).args(["-nt20", &servers.target_uri]), true, &[]);
    servers.redoubt.psql("INSERT INTO orders DEFAULT VALUES; DELETE FROM pgbench_history WHERE tid < 6");
    servers.assert_succeeds(&["--go-back"], &["copying 1 tables", "Compared and equal: 7 tables"]);
    servers.assert_equal_dumps("postgres");
}

#[test]
fn a_non_superuser_imports_all_kinds_of_objects_over_tls() {
    let (mut servers, mut old, mut new) = Servers::start();
    old.run(
        r#"CREATE ROLE staff; CREATE USER mover PASSWORD 'op:en'' \sesame' IN ROLE staff; ALTER DATABASE postgres OWNER TO mover;
           ALTER ROLE mover SET search_path = "$user", "a,b"; ALTER ROLE mover SET bytea_output = escape;
           ALTER ROLE mover SET datestyle = 'SQL, DMY'; ALTER DATABASE postgres SET work_mem = '5MB';
           CREATE TABLE not_owned (n int PRIMARY KEY); ALTER TABLE not_owned ENABLE ROW LEVEL SECURITY; GRANT SELECT ON not_owned TO mover"#,
    );
    old.run(concat!("SET ROLE mover;", include_str!("import/objects.sql"), "RESET ROLE"));
    let (certificate, port) = (servers.require_tls_and_password(), servers.postgres.target.port);
    servers.source_uri =
        format!("postgres://mover@127.0.0.1:{port}/postgres?sslmode=verify-full&sslrootcert={certificate}");
    servers.target_uri = uri(servers.redoubt.port, "new%20home");
    servers.assert_fails(&["--check"], &["no password supplied"]);
    write_private_file(
        &servers.postgres.home.join(".pgpass"),
        "*:*:*:other:wrong\n127.0.0.1:*:*:mover:op\\:en' \\\\sesame\n",
    );
    servers.assert_fails(
        &["--check"],
        &["no replication connection", "problem: TABLE public not_owned", "found: 2"],
    );
    old.run("ALTER ROLE mover REPLICATION BYPASSRLS");
    servers
        .assert_succeeds(&["--check"], &["keyless has no usable replica identity", "may not read passwords"]);
    new.assert_result("SELECT datname FROM pg_database WHERE oid > 16383 UNION SELECT rolname FROM pg_roles WHERE oid > 16383", "");
    old.assert_result(SOURCE_LEFTOVERS_QUERY, "");
    servers.assert_succeeds(&[], &[]);
    old.run(
        "INSERT INTO not_owned VALUES (1); SET ROLE mover;
         CALL for_all('UPDATE ONLY %I SET n = 3 WHERE n = 2; DELETE FROM ONLY %1$I WHERE n = 1; INSERT INTO %1$I VALUES (1)');
         UPDATE items SET n = n + 1; INSERT INTO items DEFAULT VALUES; UPDATE parted SET id = 19 WHERE id = 1;
         CREATE TABLE later PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (50, 6);
         REFRESH MATERIALIZED VIEW total; REFRESH MATERIALIZED VIEW above;
         SELECT lo_unlink(90002), lo_put(90004, 1048590, 'changed'), lo_from_bytea(90005, 'new');
         ALTER DATABASE postgres SET default_transaction_read_only = on",
    );
    servers.assert_succeeds(
        &["--cutover"],
        &["Compared and equal: 19 tables", "4 sequences, 4 large objects", "2 materialized"],
    );
    servers.assert_equal_dumps("new%20home");
    let mut moved =
        Client::connect_at(loopback_address(servers.redoubt.port), "new home").expect("a session");
    let role = "SELECT rolconfig, rolreplication, pg_has_role(oid, 'staff', 'USAGE') FROM pg_roles WHERE rolname = 'mover'";
    moved.assert_result(role, &old.run(role));
    moved.assert_result("TABLE above; SHOW work_mem; SHOW transaction_read_only", "20\n5MB\noff");
    assert!(!Server::read_log(&servers.redoubt.dir).contains("sesame"));
}

#[test]
fn a_cutover_rejects_every_difference_until_it_is_fixed() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(&format!(
        "{CREATE_BLOCKING_FUNCTION_SQL}; CREATE MATERIALIZED VIEW gated AS SELECT gate(); CREATE USER app PASSWORD 'secret';
         CREATE TABLE t (id serial PRIMARY KEY, v text); CREATE TABLE u (id int PRIMARY KEY REFERENCES t);
         INSERT INTO t (v) VALUES (NULL), ('b'); INSERT INTO u VALUES (1)"
    ));
    servers.assert_succeeds(&[], &[]);
    old.run("ALTER TABLE u DROP CONSTRAINT u_pkey; UPDATE u SET id = 2; ALTER TABLE t ADD w int; UPDATE t SET w = 1");
    servers.assert_fails(&["--cutover"], &["\n  CONSTRAINT public u u_pkey\n  TABLE public t\n"]);
    new.run("ALTER TABLE u DROP CONSTRAINT u_pkey; ALTER TABLE t ADD w int");
    servers.assert_succeeds(&["--assume", "TABLE public t", "--assume", "CONSTRAINT public u u_pkey"], &[]);
    new.run("UPDATE t SET v = '' WHERE id = 1");
    servers.assert_fails(&["--cutover"], &["public.t (2 rows on the source, 2 on the target)"]);
    for (late, reason) in [
        ("UPDATE t SET v = 'late'", "public.t has changed"),
        ("SELECT nextval('t_id_seq')", "a sequence has changed"),
        ("CREATE TABLE added AS SELECT 1 AS n", "its schema has changed"),
        ("BEGIN; INSERT INTO t (v) VALUES ('last')", "is writing"),
    ] {
        new.run("SELECT pg_advisory_lock(7)");
        std::thread::scope(|scope| {
            scope.spawn(|| servers.assert_fails(&["--cutover", "--recopy"], &[reason]));
            wait("the tables have been compared", || new.run(BLOCKED_COUNT_QUERY) == "1");
            old.run(late);
            new.run("SELECT pg_advisory_unlock(7)");
        });
    }
    // This interrupts the cutover at its last step, when it drops its journal.
    new.run("CREATE VIEW obstacle AS TABLE redoubt_import.journal");
    let log = servers.postgres.home.join("cutover.log");
    let mut cutover = KillOnDrop(
        servers
            .command(&["--cutover"])
            .stderr(fs::File::create(&log).expect("created"))
            .spawn()
            .expect("it starts"),
    );
    wait("it waits for the commit", || {
        fs::read_to_string(&log).expect("read").contains("waiting for the source's")
    });
    old.run("COMMIT");
    assert!(!cutover.0.wait().expect("it ends").success());
    new.run("DROP VIEW obstacle");
    old.run("UPDATE added SET n = 2");
    servers.assert_fails(&["--cutover"], &["has been used since: public.added has changed"]);
    old.run("UPDATE added SET n = 1");
    servers.assert_succeeds(&["--cutover"], &["Compared and equal: 3 tables with 5 rows"]);
    servers.assert_equal_dumps("postgres");
    let password = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'";
    new.assert_result(password, &old.run(password));
}

#[test]
fn unsupported_objects_are_listed_and_an_import_can_be_aborted() {
    let (mut servers, mut old, mut new) = Servers::start();
    old.run("CREATE EXTENSION seg; CREATE TABLE odd (s seg PRIMARY KEY); CREATE TABLE t (n int PRIMARY KEY)");
    new.run("CREATE TABLE mine (n int)");
    servers
        .assert_fails(&["--check"], &["problem: EXTENSION seg", "not empty: it has public.mine", "found: 2"]);
    servers.assert_fails(&[], &["not empty"]);
    new.run("DROP TABLE mine");
    servers.assert_fails(&["--exclude", "seg"], &["there is no object"]);
    servers.assert_fails(&[], &["EXTENSION seg", "--exclude"]);
    old.assert_result(SOURCE_LEFTOVERS_QUERY, "");
    old.run("CREATE SCHEMA redoubt_import_notes; CREATE TABLE redoubt_import_notes.n AS SELECT 7");
    servers.assert_succeeds(&["--exclude", "EXTENSION seg"], &[]);
    new.assert_result("TABLE redoubt_import_notes.n", "7");
    let mark = format!(
        "SELECT redoubt_mark_table_copied('{}', 't', '0/1')",
        new.run("SELECT subname FROM pg_subscription")
    );
    new.assert_result(&mark, "55000 cannot mark a table as copied while its subscription is enabled");
    new.assert_result(
        &format!("SET LOCAL ROLE pg_monitor; {mark}"),
        "42501 must be superuser to mark a table as copied",
    );
    new.run("INSERT INTO t VALUES (1)");
    old.run("INSERT INTO t VALUES (1)");
    servers.assert_fails(&["--cutover"], &["is stuck at table public.t: duplicate key"]);
    let source = std::mem::replace(&mut servers.source_uri, uri(servers.postgres.target.port, "template1"));
    servers.assert_fails(&["--abort"], &["another source"]);
    servers.source_uri = source;
    servers.assert_succeeds(&["--abort"], &[]);
    old.run("DROP TABLE redoubt_import_notes.n; DROP SCHEMA redoubt_import_notes");
    old.assert_result(SOURCE_LEFTOVERS_QUERY, "");
    new.assert_result("SELECT count(*), to_regnamespace('redoubt_import') FROM pg_subscription", "0|");
    std::mem::swap(&mut servers.source_uri, &mut servers.target_uri);
    servers.assert_fails(&[], &["not the writer of a Redoubt cluster"]);
    servers.source_uri = servers.source_uri.replace('@', ":open/sesame@");
    servers.assert_fails(&[], &["invalid URI"]);
}

#[test]
fn a_cutover_notices_a_new_table_that_the_role_cannot_read() {
    let (mut servers, mut old, mut new) = Servers::start();
    old.run(&format!(
        "CREATE USER mover REPLICATION; ALTER DATABASE postgres OWNER TO mover;
         SET ROLE mover; {CREATE_BLOCKING_FUNCTION_SQL}; CREATE MATERIALIZED VIEW gated AS SELECT gate(); RESET ROLE"
    ));
    servers.source_uri = servers.source_uri.replace("postgres@", "mover@");
    new.run("SELECT pg_advisory_lock(7)");
    std::thread::scope(|scope| {
        scope.spawn(|| servers.assert_fails(&["--cutover"], &["its schema has changed"]));
        wait("the tables have been compared", || new.run(BLOCKED_COUNT_QUERY) == "1");
        old.run("CREATE TABLE hidden AS SELECT 1");
        new.run("SELECT pg_advisory_unlock(7)");
    });
}

#[test]
fn an_import_from_18_to_18_keeps_the_features_of_18() {
    let Some(suite) = Suite::for_major_or_skip(18, "an import") else { return };
    let (mut servers, mut old, mut new) =
        Servers::start_with(Postgres::from_suite(&suite), "--postgres-version=18");
    old.run(
        "CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER builtin BUILTIN_LOCALE 'PG_UNICODE_FAST'",
    );
    [servers.source_uri, servers.target_uri] =
        [servers.postgres.target.port, servers.redoubt.port].map(|port| uri(port, "shop"));
    let mut old =
        Client::connect_at(loopback_address(servers.postgres.target.port), "shop").expect("a session");
    old.run(include_str!("import/later.sql"));
    let program = suite.bin_dir().join("pg_dump").display().to_string();
    servers.assert_succeeds(&["--pg-dump", &program], &[]);
    old.run("UPDATE stays SET price = 3, room = 2 WHERE price = 2");
    servers.assert_succeeds(
        &["--pg-dump", &program, "--cutover"],
        &["Compared and equal: 1 tables with 2 rows"],
    );
    assert_eq!(dump(&program, &servers.source_uri), dump(&program, &servers.target_uri));
    let global = "SELECT datlocprovider, datlocale FROM pg_database WHERE datname = 'shop';
        SELECT roleid::regrole::text, member::regrole::text, grantor::regrole::text, admin_option, inherit_option, set_option
        FROM pg_auth_members ORDER BY 1, 2, 3";
    new.assert_result(global, &old.run(global));
}
