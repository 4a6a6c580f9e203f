//! Tests what a cutover reports, checks in a dry run, and repairs.

use super::*;

/// Creates the function `local_day`, which depends on settings: its body finds `day_of` only through the database's
/// search path, and its result depends on the time zone.
const CREATE_LOCAL_DAY_SQL: &str =
    "CREATE SCHEMA lib; CREATE FUNCTION lib.day_of(timestamptz) RETURNS date IMMUTABLE RETURN $1::date;
    SET search_path = public, lib;
    CREATE FUNCTION public.local_day(timestamptz) RETURNS date LANGUAGE sql IMMUTABLE AS 'SELECT day_of($1)';
    ALTER DATABASE postgres SET search_path = public, lib";

#[test]
fn a_cutover_reports_every_difference() {
    let (servers, mut old, mut new) = Servers::start();
    new.run("CREATE ROLE shared; CREATE ROLE unrelated");
    old.run(
        "CREATE TABLE stock (id int PRIMARY KEY); INSERT INTO stock VALUES (1); CREATE INDEX by_id ON stock (id);
         CREATE MATERIALIZED VIEW stale AS TABLE stock; INSERT INTO stock VALUES (2); CREATE TABLE same (n int);
         CREATE EXTENSION hstore; CREATE TABLE mail_queue AS SELECT 1 AS id; ALTER EXTENSION hstore ADD TABLE mail_queue;
         CREATE TABLE jobs AS SELECT 1 AS id; ALTER EXTENSION hstore ADD TABLE jobs;
         CREATE FUNCTION pg_catalog.mine() RETURNS int RETURN 1;
         CREATE USER shared; CREATE USER app PASSWORD 'first'; GRANT SET ON PARAMETER log_statement TO app",
    );
    let queue = "Not moved: table public.mail_queue, which belongs to extension hstore";
    servers.assert_succeeds(&["--check"], &[queue]);
    servers.assert_succeeds(&[], &[]);
    old.run(
        "ALTER TABLE stock ADD n int NOT NULL DEFAULT 5; ALTER ROLE app PASSWORD 'second'; GRANT pg_monitor TO shared;
         ALTER ROLE app SET work_mem = '7MB'; ALTER DATABASE postgres SET app.key = 'sesame'",
    );
    new.run(
        "ALTER TABLE stock ADD n bigint DEFAULT 5; DROP INDEX by_id; CREATE VIEW extra AS SELECT 1;
         CREATE TABLE jobs (id int); ALTER EXTENSION hstore ADD TABLE jobs; ALTER DATABASE postgres SET app.key = 'other'",
    );
    let report = servers.assert_succeeds(
        &["--cutover", "--assume", "TABLE public stock"],
        &[
            "Differs: TABLE public stock\n  source: n integer DEFAULT 5 NOT NULL\n  target: n bigint DEFAULT 5\n",
            "Not moved: INDEX public by_id",
            "Only on the target: VIEW public extra",
            "Differs: the rows of MATERIALIZED VIEW public.stale",
            queue,
            "Differs: the rows of the extension's public.jobs",
            "Not moved: function mine(), which is in a system schema",
            "Differs: ROLE shared",
            "ROLE shared is on the target already",
            "Not moved: ROLE MEMBERSHIP shared IN pg_monitor",
            "Differs: SETTING app.key in the database",
            "Not moved: the privileges on parameter log_statement",
            "max_prepared_transactions",
        ],
    );
    for unexpected in ["public same", "sesame", "unrelated", "SCRAM", "ROLE app", "journal", "Not compared"] {
        assert!(!report.contains(unexpected), "{unexpected}: {report}");
    }
}

#[test]
fn import_runs_user_code_with_the_source_database_settings() {
    let (servers, old, mut new) = Servers::start();
    let mut old = old
        .with_setup_sql("ALTER SYSTEM SET timezone = 'America/Los_Angeles'")
        .with_setup_sql("SELECT pg_reload_conf()");
    wait("the zone is set", || old.run("SHOW timezone") == "America/Los_Angeles");
    old.run(&format!(
        "{CREATE_LOCAL_DAY_SQL}; ALTER DATABASE postgres SET app.rate = 3; SET app.rate = 3; ALTER DATABASE postgres SET array_nulls = off;
         CREATE TABLE sale (at timestamptz PRIMARY KEY CHECK (local_day(at) < '2024-02-01'), tags text[] DEFAULT ARRAY[NULL],
                            origin regclass DEFAULT 'sale', day date GENERATED ALWAYS AS (local_day(at)) STORED);
         CREATE INDEX ON sale (local_day(at)); INSERT INTO sale VALUES ('2024-01-31 20:00');
         CREATE MATERIALIZED VIEW daily AS SELECT at::date, sum(current_setting('app.rate')::int) FROM sale GROUP BY 1"
    ));
    servers.assert_succeeds(&["--check"], &[]);
    servers.assert_succeeds(&[], &[]);
    old.run("INSERT INTO sale VALUES ('2024-01-31 21:00')");
    servers.assert_succeeds(
        &["--cutover"],
        &["Differs: the server's SETTING timezone\n  source: America/Los_Angeles"],
    );
    new.assert_result("TABLE daily", "2024-01-31|6");
    new.assert_result("SELECT count(*) FROM pg_db_role_setting WHERE setconfig::text ~ 'redoubt'", "0");
}

#[test]
fn money_keeps_its_units_under_the_targets_locale() {
    let (servers, mut old, mut new) = Servers::start();
    // In this locale, "$2.50" means 250 pesos.
    new.run("ALTER DATABASE postgres SET lc_monetary = 'es_AR.UTF-8'");
    old.run("CREATE TABLE price (id int PRIMARY KEY, amount money); INSERT INTO price VALUES (1, '1.50')");
    servers.assert_succeeds(&[], &[]);
    old.run("INSERT INTO price VALUES (2, '2.50')");
    wait("the change arrives", || new.run("SELECT count(*) FROM price") == "2");
    new.assert_result("SELECT sum(amount) FROM price", "$4.00");
}

#[test]
fn imported_views_resolve_to_the_same_operators_and_functions() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(
        "CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext; SET search_path = public, ext;
         CREATE VIEW v AS SELECT nullif('a'::citext, 'A'), ('a'::citext, 'b'::citext) < ('A', 'C') AS less, to_json(1);
         CREATE FUNCTION to_json(int) RETURNS json RETURN json '2'",
    );
    servers.assert_succeeds(&["--cutover"], &[]);
    new.assert_result("TABLE v", "|t|1");
    new.assert_result("SELECT pg_get_viewdef('v') LIKE '%OPERATOR(ext.<) ROW%'", "t");
}

#[test]
fn import_works_with_source_event_triggers_that_use_unqualified_tables() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(
        "CREATE TABLE ddl_log (id serial PRIMARY KEY, tag text CONSTRAINT frozen CHECK (tag <> 'DROP PUBLICATION'));
         CREATE TABLE t (id int PRIMARY KEY);
         CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO ddl_log (tag) VALUES (tg_tag); END';
         CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION note()",
    );
    servers.assert_fails(&["--check"], &["could not create and drop a publication", "frozen"]);
    old.run("ALTER TABLE ddl_log DROP CONSTRAINT frozen");
    servers.assert_succeeds(&[], &[]);
    for server in [&mut old, &mut new] {
        server.run("ALTER TABLE t DROP CONSTRAINT t_pkey");
    }
    servers.assert_succeeds(&["--cutover", "--assume", "CONSTRAINT public t t_pkey"], &[]);
    servers.assert_equal_dumps("postgres");
}

#[test]
fn new_partitions_are_imported_regardless_of_their_foreign_keys() {
    let (servers, mut old, _) = Servers::start();
    old.run(
        "CREATE TABLE orders (id int PRIMARY KEY, twin int REFERENCES orders) PARTITION BY LIST (id);
         CREATE TABLE items (id int PRIMARY KEY REFERENCES orders) PARTITION BY LIST (id);
         COMMENT ON CONSTRAINT items_id_fkey ON items IS 'kept'",
    );
    servers.assert_succeeds(&[], &[]);
    for id in 1..=3 {
        for table in ["orders", "items"] {
            old.run(&format!("CREATE TABLE {table}_{id} PARTITION OF {table} FOR VALUES IN ({id})"));
        }
    }
    old.run("INSERT INTO orders VALUES (1, NULL), (2, 3), (3, 2); INSERT INTO items VALUES (1), (2)");
    servers.assert_succeeds(&["--check"], &[]);
    servers.assert_succeeds(&["--cutover"], &["6 tables with 5 rows"]);
    servers.assert_equal_dumps("postgres");
}

#[test]
fn an_sql_ascii_database_is_imported_unless_the_check_rejects_it() {
    let (mut servers, mut old, _) = Servers::start();
    old.run("CREATE DATABASE shop TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'");
    servers.source_uri = uri(servers.postgres.target.port, "shop");
    let mut old =
        Client::connect_at(loopback_address(servers.postgres.target.port), "shop").expect("a session");
    old.run(
        "CREATE DOMAIN code AS char(5); CREATE TABLE town (name char(8) PRIMARY KEY, short code, others code[]);
         INSERT INTO town VALUES ('Köln', 'Köln', '{Köln}');
         CREATE TABLE sized (t text, n int GENERATED ALWAYS AS (length(t)) STORED); INSERT INTO sized VALUES ('ö');
         CREATE TABLE latin AS SELECT E'\\xf6' AS t",
    );
    servers.assert_fails(
        &["--check"],
        &["problem: public.sized: the target computes", "could not copy public.latin", "found: 2"],
    );
    old.run("DROP TABLE sized, latin");
    servers.assert_succeeds(&["--cutover"], &["more trailing spaces", "1 tables with 1 rows"]);
}

#[test]
fn the_check_dry_runs_the_cutover_before_and_during_the_import() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(
        "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE MATERIALIZED VIEW shares AS SELECT 1 / n FROM t;
         INSERT INTO t VALUES (0)",
    );
    let refresh = "problem: could not refresh public.shares: target: division by zero";
    servers.assert_fails(&["--check"], &[refresh]);
    servers.assert_succeeds(&[], &[]);
    old.run("CREATE EXTENSION seg");
    servers.assert_fails(&["--check"], &[refresh, "problem: EXTENSION seg", "found: 2"]);
    old.run("DROP EXTENSION seg; DELETE FROM t WHERE n = 0");
    new.run("INSERT INTO t VALUES (5)");
    servers.assert_fails(
        &["--check"],
        &["public.t differs (1 rows on the source, 2 on the target)", "found: 1"],
    );
    new.assert_result("SELECT subenabled, ispopulated FROM pg_subscription, pg_matviews", "t|f");
}

#[test]
fn a_stuck_table_shows_its_error_and_is_copied_again() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(
        "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (0); ALTER TABLE t ADD CHECK (n > 0) NOT VALID;
         CREATE TABLE slot (id int PRIMARY KEY, hours int4range, EXCLUDE USING gist (hours WITH &&) DEFERRABLE);
         INSERT INTO slot VALUES (1, '[1,2)'), (2, '[2,3)')",
    );
    servers.assert_succeeds(&[], &[]);
    new.run("INSERT INTO t VALUES (1)");
    old.run("INSERT INTO t VALUES (1)");
    servers.assert_fails(&[], &["stuck at table public.t: duplicate key", "(n)=(1)", "--recopy"]);
    new.assert_result("SELECT remote_relname, sqlstate FROM redoubt_subscription_errors()", "public.t|23505");
    new.assert_result(
        "SET LOCAL ROLE pg_monitor; SELECT redoubt_subscription_errors()",
        "42501 permission denied for function redoubt_subscription_errors",
    );
    old.run("ALTER TABLE t ADD passing int; INSERT INTO t VALUES (2); ALTER TABLE t DROP passing");
    assert!(!servers.assert_succeeds(&["--recopy"], &["copying 1 tables"]).contains("creating slot"));
    // Recopying one table cannot get past a table name that never existed on the target.
    old.run("ALTER TABLE t RENAME TO u; INSERT INTO u VALUES (3); ALTER TABLE u RENAME TO t");
    servers.assert_succeeds(&["--recopy"], &["stuck at table public.u", "copying 2 tables"]);
    let slot = new.run("SELECT subname FROM pg_subscription");
    new.run(&format!("ALTER SUBSCRIPTION {slot} DISABLE"));
    wait("the slot is free", || old.try_run(&format!("SELECT pg_drop_replication_slot('{slot}')")).is_ok());
    servers.assert_fails(&[], &["slot is lost; --recopy"]);
    servers.assert_succeeds(&["--recopy"], &["copying 2 tables"]);
    old.run("UPDATE slot SET hours = int4range(3 - id, 4 - id)");
    servers.assert_succeeds(&["--cutover", "--recopy"], &[]);
    servers.assert_equal_dumps("postgres");
}

#[test]
fn reverse_replication_handles_tables_without_keys() {
    let Some(suite) = Suite::for_major_or_skip(18, "the way back") else { return };
    let (servers, mut old, mut new) =
        Servers::start_with(Postgres::from_suite(&suite), "--postgres-version=18");
    let program = suite.bin_dir().join("pg_dump").display().to_string();
    let with = |arguments: &[&'static str]| [arguments, &["--pg-dump", &program]].concat();
    old.run(&format!(
        "{CREATE_LOCAL_DAY_SQL}; CREATE TABLE dated (at timestamptz PRIMARY KEY CHECK (local_day(at) > '2000-01-01'));
         CREATE TABLE g (a int, b int GENERATED ALWAYS AS (a * 2) STORED); INSERT INTO g VALUES (1), (-1);
         ALTER TABLE g ADD CHECK (a > 0) NOT VALID; CREATE TABLE event AS SELECT json '{{}}' AS j, 1 AS n;
         CREATE TABLE whole AS TABLE event; ALTER TABLE whole REPLICA IDENTITY FULL;
         CREATE TABLE k (id serial PRIMARY KEY); CREATE TABLE audited (id int PRIMARY KEY);
         CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.k DEFAULT VALUES; RETURN NULL; END';
         CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit();
         ALTER TABLE audited ENABLE ALWAYS TRIGGER audit; CREATE MATERIALIZED VIEW total AS SELECT sum(a) FROM g;
         CREATE FUNCTION read_total() RETURNS int8 LANGUAGE sql AS 'TABLE public.total';
         CREATE MATERIALIZED VIEW above AS SELECT read_total()"
    ));
    servers.assert_fails(
        &with(&["--check", "--way-back", "--way-back-connection=user=nobody"]),
        &["reverse replication cannot be started"],
    );
    servers.assert_succeeds(&with(&[]), &[]);
    old.run("ALTER DATABASE postgres SET default_transaction_read_only = on");
    servers.assert_succeeds(
        &with(&["--cutover", "--way-back"]),
        &["In reverse replication, public.whole is not replicated"],
    );
    new.run(
        "SET search_path = public, lib; UPDATE g SET a = 2 WHERE a = 1; UPDATE event SET n = 2; UPDATE whole SET n = 2;
         INSERT INTO dated VALUES (now()); INSERT INTO audited VALUES (1); SELECT lo_from_bytea(90001, 'new')",
    );
    wait("PostgreSQL follows", || old.run("TABLE k") == "1");
    new.run("CREATE TABLE later AS SELECT 1 AS n; UPDATE later SET n = 2");
    servers.assert_fails(&with(&["--go-back"]), &["the source lacks these", "TABLE public later"]);
    old.run("CREATE TABLE later (n int)");
    servers.assert_succeeds(&with(&["--go-back"]), &["Compared and equal: 7 tables"]);
    assert_eq!(dump(&program, &servers.source_uri), dump(&program, &servers.target_uri));
    old.assert_result("TABLE above", "1");
    for server in [&mut old, &mut new] {
        server.assert_result(SOURCE_LEFTOVERS_QUERY, "");
    }
}

#[test]
fn reverse_replication_supports_abort_late_start_and_switching_back_while_stuck() {
    let (servers, mut old, mut new) = Servers::start();
    old.run("CREATE TABLE t (n int PRIMARY KEY); CREATE TABLE kept (n int PRIMARY KEY)");
    servers.assert_succeeds(&["--cutover", "--way-back"], &[]);
    servers.assert_succeeds(&["--abort"], &["Reverse replication is stopped"]);
    new.assert_result(SOURCE_LEFTOVERS_QUERY, "");
    servers.assert_fails(&["--go-back"], &["no reverse replication"]);
    old.run("INSERT INTO kept VALUES (7)");
    servers.assert_fails(&["--cutover", "--way-back"], &["public.kept has changed"]);
    servers.assert_succeeds(&["--cutover", "--way-back", "--exclude", "TABLE public kept"], &[]);
    old.run("INSERT INTO t VALUES (1)");
    new.run("INSERT INTO t VALUES (1), (2); ALTER TABLE t DROP CONSTRAINT t_pkey; UPDATE t SET n = n * 2");
    servers.assert_fails(&["--go-back"], &["is stuck", "--recopy"]);
    servers.assert_succeeds(&["--go-back", "--recopy"], &["Only on the source: CONSTRAINT public t t_pkey"]);
    old.assert_result("SELECT sum(n) FROM t; TABLE kept", "6\n7");
}

#[test]
fn a_database_that_sets_a_role_is_imported() {
    let (servers, mut old, mut new) = Servers::start();
    old.run(
        "CREATE ROLE keeper; ALTER DATABASE postgres SET role = keeper; ALTER ROLE postgres SET role = 'none';
         CREATE TABLE stock (id int PRIMARY KEY); INSERT INTO stock VALUES (1)",
    );
    servers.assert_succeeds(&[], &[]);
    servers.assert_succeeds(&["--cutover"], &[]);
    new.assert_result("TABLE stock", "1");
}

#[test]
fn a_second_import_recreates_the_roles_that_the_first_created() {
    const ROLES_QUERY: &str = "
        SELECT rolname, rolcanlogin, rolcreatedb, rolconnlimit, rolpassword, shobj_description(a.oid, 'pg_authid'),
            (SELECT rolconfig FROM pg_roles WHERE oid = a.oid),
            ARRAY(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = a.oid ORDER BY 1)
        FROM pg_authid a WHERE rolname IN ('clerk', 'day', 'night') ORDER BY 1";
    for version in ["--postgres-version=15", "--postgres-version=18"] {
        let (mut servers, mut old, mut new) = Servers::start_with(Postgres::start(), version);
        let target =
            |servers: &mut Servers, database| servers.target_uri = uri(servers.redoubt.port, database);
        new.run("CREATE ROLE shared");
        old.run(
            "CREATE ROLE shared; CREATE ROLE day; CREATE ROLE night; CREATE USER clerk CREATEDB PASSWORD 'first' IN ROLE day;
             ALTER ROLE clerk SET search_path = sales; ALTER ROLE clerk SET work_mem = '5MB'; ALTER ROLE shared SET work_mem = '6MB';
             CREATE TABLE t (n int PRIMARY KEY CHECK (n < 0 OR current_database() = 'postgres')); INSERT INTO t VALUES (1)",
        );
        // The first attempt ends before the roles' settings are copied, and the second after that.
        target(&mut servers, "shop");
        servers.assert_fails(&[], &["violates check constraint"]);
        servers.assert_succeeds(&["--abort"], &[]);
        new.run("DROP DATABASE shop");
        old.run("UPDATE t SET n = -1");
        servers.assert_succeeds(&[], &[]);
        new.assert_result(
            "SELECT 'search_path=sales' = ANY (rolconfig) FROM pg_roles WHERE rolname = 'clerk'",
            "t",
        );
        assert!(!servers.assert_succeeds(&["--check"], &[]).contains("unfinished"));
        // While an import is replicating, the roles belong to it.
        target(&mut servers, "other");
        servers.assert_succeeds(&["--check"], &["ROLE clerk is on the target already"]);
        target(&mut servers, "shop");
        servers.assert_succeeds(&["--abort"], &[]);

        old.run(
            "ALTER ROLE clerk NOCREATEDB CONNECTION LIMIT 9 PASSWORD NULL; ALTER ROLE clerk RESET work_mem; ALTER ROLE day PASSWORD 'new';
             REVOKE day FROM clerk; GRANT night TO clerk; COMMENT ON ROLE night IS 'late'",
        );
        target(&mut servers, "other");
        servers.assert_succeeds(
            &["--check"],
            &["ROLE shared is on the target already", "ROLE clerk is taken over"],
        );
        servers.assert_succeeds(
            &["--cutover"],
            &["ROLE clerk is taken over", "Not moved: ROLE SETTING shared work_mem"],
        );
        new.assert_result(ROLES_QUERY, &old.run(ROLES_QUERY));
    }
}

#[test]
fn no_import_takes_over_a_role_that_is_in_use() {
    let (servers, mut old, mut new) = Servers::start();
    let mark = |role: &str| format!("ALTER ROLE {role} SET redoubt_import.unfinished = elsewhere");
    old.run("CREATE ROLE shared; CREATE TABLE t (n int PRIMARY KEY)");
    new.run("CREATE ROLE shared; CREATE ROLE stranger");
    new.assert_result(
        &format!("SET LOCAL ROLE shared; {}", mark("shared")),
        "42501 permission denied to set parameter \"redoubt_import.unfinished\"",
    );
    servers.assert_succeeds(&[], &[]);
    // Mark the roles as another import would have.
    new.run(&["shared", "stranger"].map(mark).join("; "));
    servers.assert_succeeds(&["--cutover"], &[]);
    new.assert_result("SELECT rolname FROM pg_roles WHERE rolconfig::text ~ 'unfinished'", "stranger");
}

#[test]
fn the_cutover_copies_the_changes_of_its_roles_or_fails() {
    let roles = "SELECT rolname, rolcanlogin, rolinherit, rolcreatedb, rolpassword, rolvaliduntil,
            (SELECT string_agg(s, ',' ORDER BY s) FROM pg_db_role_setting, unnest(setconfig) s WHERE setrole = r.oid),
            pg_has_role(r.oid, 'finance', 'USAGE'), pg_has_role(r.oid, 'finance', 'MEMBER WITH ADMIN OPTION')
        FROM pg_authid r WHERE rolname !~ '^(pg_|postgres|rds_|app)' ORDER BY 1";
    for version in ["--postgres-version=15", "--postgres-version=18"] {
        let (servers, mut old, mut new) = Servers::start_with(Postgres::start(), version);
        old.run(
            "CREATE ROLE finance; CREATE USER clerk CREATEDB PASSWORD 'first' IN ROLE finance; CREATE USER app;
             CREATE USER chief; GRANT finance TO chief WITH ADMIN OPTION; CREATE USER temp IN ROLE finance;
             CREATE USER leaver; CREATE USER gone IN ROLE finance; ALTER ROLE clerk SET work_mem = '5MB';
             ALTER ROLE chief SET work_mem = '5MB'; ALTER ROLE temp IN DATABASE postgres SET work_mem = '5MB';
             CREATE TABLE pay (id int PRIMARY KEY)",
        );
        servers.assert_succeeds(&[], &[]);
        old.run(
            "REVOKE finance FROM clerk; ALTER ROLE clerk NOCREATEDB PASSWORD 'second' VALID UNTIL '2040-01-01';
             REVOKE ADMIN OPTION FOR finance FROM chief; ALTER ROLE temp NOINHERIT; DROP ROLE gone;
             CREATE USER later IN ROLE finance; ALTER ROLE later SET work_mem = '7MB'; ALTER ROLE clerk RESET ALL;
             ALTER ROLE chief SET work_mem = '6MB'; ALTER ROLE temp IN DATABASE postgres RESET ALL;
             ALTER ROLE chief IN DATABASE postgres SET search_path = a, b; ALTER ROLE leaver NOLOGIN;
             ALTER ROLE app NOLOGIN; ALTER ROLE app SET default_transaction_read_only = on",
        );
        servers.assert_fails(&["--cutover"], &["can no longer log in", "ROLE app", "ROLE leaver"]);
        new.run("ALTER ROLE leaver NOLOGIN; GRANT USAGE ON LANGUAGE sql TO gone");
        servers.assert_fails(&["--cutover", "--assume", "ROLE app"], &["cannot be copied", "ROLE gone"]);
        new.run("DROP OWNED BY gone");
        servers.assert_succeeds(&["--cutover"], &["Differs: ROLE app"]);
        new.assert_result(roles, &old.run(roles));
        new.assert_result(
            "SELECT rolcanlogin AND rolconfig IS NULL FROM pg_roles WHERE rolname = 'app'",
            "t",
        );
    }
}
