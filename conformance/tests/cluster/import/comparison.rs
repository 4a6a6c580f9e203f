//! Tests that the comparison of source and target neither misses a difference nor reports a false one.

use super::*;

#[test]
fn reformatted_definitions_are_equal_across_versions_and_changed_ones_are_not() {
    let Some(suite) = Suite::for_major_or_skip(18, "an import from 15 into 18") else { return };
    let (servers, mut old, mut new) = Servers::start_with(Postgres::start(), "--postgres-version=18");
    let program = format!("--pg-dump={}", suite.bin_dir().join("pg_dump").display());
    old.run(
        "CREATE DOMAIN state AS varchar(5) CHECK (VALUE NOT IN ('a', 'b'));
         CREATE TABLE t (n int PRIMARY KEY CHECK (n BETWEEN 1 AND 5 AND n <> 3), s varchar CHECK (s IN ('a', '),''')), d date);
         CREATE INDEX ON t (n) WHERE s IN ('a', 'b'); CREATE POLICY p ON t USING (n NOT BETWEEN 1 AND 2 OR s = 'a');
         CREATE VIEW v AS SELECT n, extract(year FROM d), (SELECT max(u.n) FROM t u WHERE u.s = t.s) FROM t ORDER BY s",
    );
    let changes = [
        ["s IN ('a', 'b')", "s IN ('a', 'b ')"],
        ["(n = 1 OR n = 2) AND s = ''", "n = 1 OR n = 2 AND s = ''"],
        ["EXISTS (SELECT FROM t u WHERE u.n = 1)", "EXISTS (SELECT FROM t u WHERE t.n = 1)"],
    ];
    let create_views = |server: &mut Client, side: usize| {
        for (at, change) in changes.iter().enumerate() {
            server.run(&format!(
                "CREATE OR REPLACE VIEW changed_{at} AS SELECT n FROM t WHERE {}",
                change[side]
            ));
        }
    };
    create_views(&mut old, 0);
    servers.assert_succeeds(&[&program], &[]);
    create_views(&mut new, 1);
    for arguments in [&[&program, "--cutover", "--way-back"][..], &[&program, "--go-back"]] {
        let report = servers.assert_succeeds(arguments, &[]);
        let differing =
            report.lines().filter(|line| line.starts_with("Differs") && line.contains(" public "));
        assert!(differing.eq((0..3).map(|at| format!("Differs: VIEW public changed_{at}"))), "{report}");
    }
}

#[test]
fn import_comparison_ignores_only_char_padding_for_an_sql_ascii_source() {
    let (mut servers, mut old, mut new) = Servers::start();
    old.run("CREATE DATABASE shop TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'");
    servers.source_uri = uri(servers.postgres.target.port, "shop");
    let mut old =
        Client::connect_at(loopback_address(servers.postgres.target.port), "shop").expect("a session");
    old.run(
        r#"CREATE DOMAIN code AS char(6); CREATE TYPE place AS (codes code[], note text);
           CREATE TABLE a (id int PRIMARY KEY, v code); INSERT INTO a VALUES (1, 'ö b');
           CREATE TABLE b (id int PRIMARY KEY, v place[]); INSERT INTO b VALUES (1, ARRAY[('{ö,NULL}', 'a"b')::place, NULL]), (2, NULL)"#,
    );
    servers.assert_succeeds(&[], &[]);
    new.run("UPDATE a SET v = 'öb'; UPDATE b SET v[1].note = 'ab' WHERE id = 1");
    servers.assert_fails(&["--cutover"], &["public.a (1 rows", "public.b (2 rows"]);
    servers.assert_succeeds(
        &["--cutover", "--recopy", "--way-back"],
        &["stops following at the first text with more bytes"],
    );
}

#[test]
fn owner_settings_apply_and_objects_missing_from_dumps_are_reported() {
    let (mut servers, mut old, mut new) = Servers::start();
    old.run(
        "CREATE USER app REPLICATION; ALTER DATABASE postgres OWNER TO app; ALTER ROLE app SET timezone = 'Asia/Tokyo';
         CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler; SET ROLE app; CREATE EXTENSION hstore;
         CREATE TABLE sale (at timestamptz PRIMARY KEY REFERENCES sale); INSERT INTO sale VALUES ('2024-01-31 20:00+00');
         CREATE MATERIALIZED VIEW days AS SELECT at::date FROM sale; CREATE TABLE packed () USING other;
         RESET ROLE; ALTER TABLE sale DISABLE TRIGGER ALL",
    );
    servers.source_uri = servers.source_uri.replace("postgres@", "app@");
    servers.assert_succeeds(
        &["--cutover", "--assume=ACCESS METHOD other"],
        &[
            "Not compared: the server's SETTING timezone",
            "Not moved: the owner of EXTENSION hstore",
            "Not moved: the disabled triggers of CONSTRAINT sale_at_fkey on public.sale",
            "Not moved: the access method other of public.packed",
        ],
    );
    new.assert_result("TABLE days", "2024-02-01");
}

#[test]
fn role_settings_for_a_source_only_module_are_not_imported() {
    let (servers, old, mut new) = Servers::start();
    old.with_setup_sql("LOAD 'auth_delay'; ALTER ROLE postgres SET session_preload_libraries = auth_delay")
        .run("ALTER SYSTEM SET auth_delay.milliseconds = 1");
    servers.assert_succeeds(&[], &[]);
    new.assert_result("SELECT count(*) FROM pg_db_role_setting WHERE setconfig::text ~ 'auth_delay'", "0");
}

#[test]
fn a_write_while_reverse_replication_starts_is_detected() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(r#"CREATE SCHEMA " odd"; CREATE TABLE " odd".t (n int PRIMARY KEY)"#);
    servers.assert_succeeds(&["--cutover"], &[]);
    new.run(
        r#"CREATE FUNCTION write() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO " odd".t VALUES (1) ON CONFLICT DO NOTHING; END';
           CREATE EVENT TRIGGER write ON ddl_command_end WHEN TAG IN ('CREATE PUBLICATION') EXECUTE FUNCTION write();
           ALTER EVENT TRIGGER write ENABLE ALWAYS"#,
    );
    servers.assert_fails(&["--cutover", "--way-back"], &["may lack rows"]);
    servers.assert_succeeds(&["--go-back", "--recopy"], &[]);
    old.assert_result(r#"TABLE " odd".t"#, "1");
}

#[test]
fn reverse_replication_skips_tables_that_its_role_cannot_write() {
    let Some(suite) = Suite::for_major_or_skip(18, "a way back without a superuser") else { return };
    let (mut servers, mut old, mut new) =
        Servers::start_with(Postgres::from_suite(&suite), "--postgres-version=18");
    let program = format!("--pg-dump={}", suite.bin_dir().join("pg_dump").display());
    old.run(
        "CREATE USER app REPLICATION IN ROLE pg_create_subscription, pg_read_all_data; ALTER DATABASE postgres OWNER TO app;
         GRANT SET ON PARAMETER session_replication_role TO app;
         CREATE TABLE theirs (n int PRIMARY KEY); CREATE TABLE own (n int PRIMARY KEY); ALTER TABLE own OWNER TO app",
    );
    fs::write(
        servers.redoubt.dir.join("pg_hba.conf"),
        "host all mover all scram-sha-256\nhost all all all trust",
    )
    .expect("written");
    new.run("CREATE USER mover SUPERUSER PASSWORD 'sesame'; SELECT pg_reload_conf()");
    servers.source_uri = servers.source_uri.replace("postgres@", "app@");
    servers.target_uri = servers.target_uri.replace("postgres@", "mover:sesame@");
    servers.assert_succeeds(
        &[&program, "--cutover", "--way-back"],
        &["In reverse replication, public.theirs is not replicated"],
    );
    new.run("INSERT INTO theirs VALUES (1); INSERT INTO own VALUES (1)");
    wait("PostgreSQL follows", || old.run("TABLE own") == "1");
    old.run("ALTER TABLE theirs OWNER TO app");
    servers.assert_succeeds(&[&program, "--go-back"], &["2 tables with 2 rows"]);
}

#[test]
fn reverse_replication_finds_a_database_whose_name_is_in_another_encoding() {
    let (mut servers, mut old, _) = Servers::start();
    old.run("CREATE DATABASE köln TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'");
    servers.source_uri = uri(servers.postgres.target.port, "k%C3%B6ln");
    servers.assert_succeeds(&["--cutover", "--way-back"], &["character that LATIN1 lacks"]);
    servers.assert_succeeds(&["--go-back"], &[]);
}
