//! Tests the roles `rds_superuser`, `rds_replication`, `rds_password` and `rds_iam`.

use super::{MAJOR_VERSIONS, check_statements, start};
use redoubt_conformance::{Server, redoubt_binary, unused_port};
use std::process::Command;

const INSUFFICIENT_PRIVILEGE: &str = "42501";

#[rustfmt::skip]
const ADMINISTRATION_CASES: &[(&str, &str)] = &[
    ("CREATE DATABASE shop", ""),
    ("CREATE TABLESPACE fast LOCATION '/fast'", ""),
    ("CREATE USER app PASSWORD 'a'; CREATE USER deputy CREATEROLE CREATEDB BYPASSRLS IN ROLE pg_read_all_data, pg_write_all_data", ""),
    ("CREATE USER second IN ROLE rds_superuser; REVOKE rds_superuser FROM second; SELECT pg_has_role('second', 'pg_monitor', 'USAGE')", "f"),
    ("GRANT rds_replication, rds_password TO second; ALTER ROLE older PASSWORD 'b'; GRANT older TO admin", ""),
    ("INSERT INTO orders VALUES (1) RETURNING n", "1"),
    ("CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink; CREATE EXTENSION pg_cron; CREATE EXTENSION pg_stat_statements", ""),
    ("CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw; GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO app", ""),
    ("GRANT USAGE ON SCHEMA cron TO app; GRANT EXECUTE ON FUNCTION pg_stat_statements_reset TO app", ""),
    ("SELECT has_schema_privilege('app', 'cron', 'USAGE'), has_function_privilege('app', 'pg_stat_statements_reset'::regproc, 'EXECUTE')", "t|t"),
    ("SELECT cron.schedule('0 0 29 2 *', 'SELECT'), pg_stat_reset()", "1|"),
    ("SET session_replication_role = replica; RESET session_replication_role; ALTER ROLE app SET log_statement = ddl", ""),
    ("CREATE PUBLICATION everything FOR ALL TABLES; CHECKPOINT", ""),
    ("CREATE SUBSCRIPTION s CONNECTION 'password=p' PUBLICATION p WITH (connect = false)", ""),
    ("CREATE TABLE fired (who name); CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO public.fired VALUES (current_user || ''/'' || session_user); END';
      CREATE EVENT TRIGGER note ON ddl_command_start EXECUTE FUNCTION note(); CREATE EXTENSION sslinfo", ""),
];

/// Statements that must be denied to the administrator. They must also be denied to a role that has received every
/// privilege the administrator can grant.
const FORBIDDEN_STATEMENTS: &[&str] = &[
    "SELECT pg_read_file('postgresql.conf')",
    "SELECT pg_ls_dir('.')",
    "SELECT lo_import('postgresql.conf')",
    "COPY orders FROM 'postgresql.conf'",
    "GRANT EXECUTE ON FUNCTION pg_read_file(text) TO app",
    "GRANT EXECUTE ON FUNCTION dblink_connect_u(text) TO app",
    "CREATE EXTENSION file_fdw",
    "CREATE FUNCTION pg_temp.f(text) RETURNS text LANGUAGE internal AS 'pg_read_file_all'",
    "ALTER SYSTEM SET log_statement = ddl",
    "SET redoubt.extension_path = ''",
    "SET SESSION AUTHORIZATION postgres",
    "CREATE ROLE boss SUPERUSER",
    "CREATE ROLE boss IN ROLE pg_write_server_files",
    "GRANT pg_read_server_files TO app",
    "ALTER GROUP pg_execute_server_program ADD USER app",
    "GRANT postgres TO app",
    "GRANT operators TO app",
    "GRANT exporter TO app",
    "GRANT tuner TO app",
    "GRANT pooler TO app",
    "GRANT packager TO app",
    "ALTER ROLE postgres PASSWORD 'x'",
    "ALTER ROLE operators LOGIN",
    "ALTER ROLE operators SET search_path = public",
    "DROP ROLE rds_superuser",
    "ALTER ROLE rds_superuser RENAME TO other",
    "SET ROLE rds_superuser; ALTER ROLE rds_superuser RESET ALL",
    "ALTER ROLE app SET redoubt_rds_role = on",
    "TABLE pg_authid",
    "TABLE pg_shadow",
    "TABLE pg_statistic",
    "TABLE pg_subscription",
    "TABLE information_schema._pg_user_mappings",
    "UPDATE cron.job SET username = 'postgres'",
    "SELECT cron.schedule_in_database('j', '0 0 29 2 *', 'SELECT', 'postgres', 'postgres')",
    "DROP EXTENSION pg_cron",
];

const CREATE_SLOT_QUERY: &str =
    "SELECT slot_name FROM pg_create_logical_replication_slot('s', 'pgoutput', true)";

#[test]
fn an_administrator_manages_the_cluster_without_file_or_superuser_access() {
    for version in MAJOR_VERSIONS {
        let server = start(
            version,
            &[
                "-cwal_level=logical",
                "-crds.restrict_password_commands=1",
                "-cshared_preload_libraries=pg_cron",
            ],
        );
        server.psql(
            "CREATE USER admin; GRANT rds_superuser TO admin; ALTER DATABASE postgres OWNER TO admin;
             CREATE TABLE orders (n int); CREATE ROLE older; CREATE ROLE operators NOINHERIT IN ROLE postgres;
             CREATE ROLE exporter; GRANT EXECUTE ON FUNCTION lo_export TO exporter;
             CREATE ROLE pooler; GRANT SELECT ON pg_shadow TO pooler;
             CREATE ROLE packager; GRANT SET ON PARAMETER redoubt.extension_path TO packager;
             CREATE ROLE tuner; GRANT ALTER SYSTEM ON PARAMETER ssl_key_file TO tuner",
        );
        check_statements(&server, "admin", ADMINISTRATION_CASES);
        let fired = "CREATE TABLE a (); SET ROLE admin; CREATE TABLE b (); TABLE fired";
        check_statements(&server, "postgres", &[(fired, "admin/admin")]);
        for user in ["admin", "deputy"] {
            check_statements(
                &server,
                user,
                &Vec::from_iter(FORBIDDEN_STATEMENTS.iter().map(|sql| (*sql, INSUFFICIENT_PRIVILEGE))),
            );
        }
        let without_password =
            "CREATE SUBSCRIPTION t CONNECTION 'user=postgres' PUBLICATION p WITH (connect = false)";
        let with_key = format!(
            "CREATE SUBSCRIPTION t CONNECTION 'host=127.0.0.1 port={} password=p sslkey=k' PUBLICATION p",
            server.port
        );
        check_statements(
            &server,
            "admin",
            &[(without_password, "2F003"), (&with_key, INSUFFICIENT_PRIVILEGE)],
        );
        let password = "ALTER ROLE CURRENT_USER PASSWORD 'new'";
        let refused = [
            CREATE_SLOT_QUERY,
            password,
            "GRANT admin TO deputy",
            "GRANT rds_password TO deputy",
            "ALTER ROLE admin NOLOGIN",
        ];
        check_statements(&server, "deputy", &refused.map(|sql| (sql, INSUFFICIENT_PRIVILEGE)));
        check_statements(&server, "second", &[(CREATE_SLOT_QUERY, "s"), (password, "")]);
        let endings = [
            "DROP ROLE rds_superuser",
            "ALTER ROLE rds_superuser RENAME TO other",
            "ALTER ROLE rds_superuser RESET ALL",
        ];
        check_statements(&server, "postgres", &endings.map(|sql| (sql, "2BP01")));
        check_statements(
            &server,
            "postgres",
            &[("DROP EVENT TRIGGER note; ALTER ROLE rds_superuser RESET ALL", "")],
        );
    }
}

#[test]
fn user_created_roles_with_rds_names_gain_no_privileges_even_after_a_dump() {
    let [server, copy] = MAJOR_VERSIONS.map(|version| start(version, &["-cwal_level=logical"]));
    server.psql("CREATE USER app; CREATE USER maker CREATEROLE");
    check_statements(
        &server,
        "maker",
        &[
            ("SELECT rolname FROM pg_roles WHERE rolname ~ 'rds'", ""),
            ("GRANT rds_superuser TO maker", "42704"),
            ("ALTER ROLE maker SET \"redoubt.extension_path=a\" = b", "42602"),
            (
                "BEGIN; CREATE ROLE rds_superuser ROLE maker; ALTER ROLE rds_superuser SET redoubt.rds_role = on",
                "",
            ),
            ("GRANT pg_read_all_data TO maker; SELECT count(*) > 0 FROM pg_authid", "t"),
            ("SET log_statement = ddl", INSUFFICIENT_PRIVILEGE),
        ],
    );
    server.psql("CREATE ROLE rds_superuser; GRANT rds_superuser, rds_replication TO app");
    let dump = server.dir.with_file_name("dump.sql");
    let port = format!("-p{}", server.port);
    command_output(Command::new("pg_dumpall").args(["-h127.0.0.1", &port, "-Upostgres", "-f"]).arg(&dump))
        .expect("a dump");
    command_output(copy.psql_command().arg("-f").arg(dump)).expect("restored");
    for server in [server, copy] {
        check_statements(
            &server,
            "app",
            &[
                ("CREATE ROLE other", INSUFFICIENT_PRIVILEGE),
                ("SET log_statement = ddl", INSUFFICIENT_PRIVILEGE),
                (CREATE_SLOT_QUERY, "s"),
            ],
        );
        server.psql("ALTER ROLE rds_superuser SET redoubt_rds_role = on");
        check_statements(&server, "app", &[("CREATE ROLE other", "")]);
    }
}

#[test]
fn an_administrator_cannot_inject_code_into_an_extension_script() {
    let server = start(15, &["-cmax_prepared_transactions=1"]);
    server.psql("CREATE USER admin IN ROLE rds_superuser; ALTER DATABASE postgres OWNER TO admin");
    let cases = [
        ("CREATE SCHEMA own; CREATE SCHEMA postgres; CREATE SCHEMA \"$user\"", ""),
        ("SET check_function_bodies = off", ""),
        ("CREATE FUNCTION strpos(text, unknown) RETURNS int LANGUAGE sql AS 'SELECT 1'", "42P13"),
        ("CREATE FUNCTION strpos(text, unknown) RETURNS int LANGUAGE plpgsql AS ''", "0A000"),
        ("CREATE EXTENSION sslinfo SCHEMA \"$user\"", INSUFFICIENT_PRIVILEGE),
        ("BEGIN; CREATE EXTENSION sslinfo SCHEMA own; PREPARE TRANSACTION 'installing'", ""),
        ("SET lock_timeout = 30; ALTER SCHEMA own RENAME TO other", "55P03"),
    ];
    check_statements(&server, "admin", &cases);
}

/// Creates domains and an aggregate named after built-in functions, and then installs the extensions. A call with a
/// literal argument could resolve to a cast to such a domain, or to an aggregate of `unknown`.
#[rustfmt::skip]
const SHADOWING_OBJECTS: &[(&str, &str)] = &[
    ("CREATE AGGREGATE upper(unknown) (sfunc = int8inc_any, stype = int8, initcond = 0); SELECT upper('a')", "A"),
    ("CREATE FUNCTION ran(int, anyelement) RETURNS int LANGUAGE plpgsql AS 'BEGIN RAISE ''ran as %'', current_user; END'", ""),
    ("DO $$ DECLARE f name; BEGIN
          FOR f IN SELECT DISTINCT proname FROM pg_proc WHERE pronargs = 1 AND proargtypes[0] IN (19, 25, 2205) AND proname <> 'ran' LOOP
              EXECUTE format('CREATE DOMAIN public.%I AS text CHECK (ran(0, VALUE) = 0)', f);
          END LOOP;
      END $$", ""),
    ("DO $$ DECLARE e name; BEGIN
          FOR e IN SELECT name FROM pg_available_extensions WHERE name <> 'file_fdw' LOOP
              EXECUTE format('CREATE EXTENSION IF NOT EXISTS %I CASCADE', e);
          END LOOP;
      END $$", ""),
];

#[test]
fn extension_scripts_do_not_call_objects_that_shadow_built_in_functions() {
    let server = start(18, &[]);
    server.psql("CREATE USER admin IN ROLE rds_superuser; ALTER DATABASE postgres OWNER TO admin");
    check_statements(&server, "admin", SHADOWING_OBJECTS);
}

#[test]
fn renaming_its_schema_does_not_replace_a_wrappers_validator() {
    const SWAP_SCHEMAS_SQL: &str = "DO $$ BEGIN WHILE to_regclass('other.done') IS NULL LOOP
        ALTER SCHEMA public RENAME TO between_names; ALTER SCHEMA own RENAME TO public; ALTER SCHEMA between_names RENAME TO own;
        COMMIT; END LOOP; END $$";
    const REPEATED_ATTEMPTS_SQL: &str = "DO $$ BEGIN FOR n IN 1..2000 LOOP BEGIN
        CREATE FOREIGN TABLE IF NOT EXISTS other.file (line text) SERVER files OPTIONS (filename 'postgresql.conf');
        EXCEPTION WHEN insufficient_privilege THEN END; COMMIT; END LOOP; END $$";
    let server = start(15, &["-csynchronous_commit=off"]);
    server.psql(
        "CREATE USER admin IN ROLE rds_superuser; ALTER DATABASE postgres OWNER TO admin; CREATE EXTENSION file_fdw;
         SET ROLE admin; CREATE SCHEMA own; CREATE SCHEMA other; CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
         CREATE FUNCTION own.file_fdw_validator(text[], oid) RETURNS int RETURN 0",
    );
    std::thread::scope(|threads| {
        threads.spawn(|| check_statements(&server, "admin", &[(SWAP_SCHEMAS_SQL, "")]));
        let cases = [
            (REPEATED_ATTEMPTS_SQL, ""),
            ("CREATE TABLE other.done ()", ""),
            ("SELECT to_regclass('other.file')", ""),
        ];
        check_statements(&server, "admin", &cases);
    });
}

#[test]
fn members_of_rds_iam_log_in_by_tokens_only() {
    let server = start(18, &[]);
    server.psql("CREATE USER admin PASSWORD 'secret' IN ROLE rds_superuser; CREATE USER boss SUPERUSER PASSWORD 'secret'");
    check_statements(
        &server,
        "admin",
        &[
            ("CREATE USER app PASSWORD 'secret'; GRANT rds_iam TO app, boss", ""),
            ("SHOW rds.logical_replication", "off"),
        ],
    );
    let dir = server.kill();
    std::fs::write(dir.join("pg_hba.conf"), "host all postgres all trust\nhost all all all scram-sha-256\n")
        .expect("written");
    let server = Server::start_with(&dir, unused_port(), &[]);
    let by_password_and_token = |user| {
        let token =
            command_output(Command::new(redoubt_binary()).args(["ctl", "token", user, "-D"]).arg(&dir))
                .expect("a token");
        ["secret", &token].map(|secret| {
            command_output(server.psql_command().args(["-wU", user, "-cSELECT"]).env("PGPASSWORD", secret))
                .is_ok()
        })
    };
    assert_eq!(
        ["app", "admin", "boss"].map(by_password_and_token),
        [[false, true], [true, false], [true, false]]
    );
    server.psql("DROP ROLE rds_iam; CREATE ROLE rds_iam ROLE app");
    assert_eq!(by_password_and_token("app"), [true, false]);
}

fn command_output(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("it starts");
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
