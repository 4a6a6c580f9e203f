//! Tests that text, `citext` and `jsonb` keep the sort order that they had in format 6 (`upgrade/orders.sql`).

use crate::upgrade::unpack_old_directory;
use redoubt_conformance::{Server, project_path, scratch_dir};

const ICU_ORDER: &str = "_zone,de Wit,Dean,émile,Zoe";
/// A query that shows whether the database, its built-in collation and a new collation sort like ICU or like glibc.
const SORTS_LIKE_ICU_SQL: &str = r#"CREATE COLLATION IF NOT EXISTS later (locale = 'en_US.UTF-8');
    SELECT '_z'::text < 'a', '_z' < 'a' COLLATE "en_US", '_z' < 'a' COLLATE later"#;

/// Runs SQL and returns psql's output, including any warnings and errors.
fn psql_output(server: &Server, database: &str, sql: &str) -> String {
    let output = server.psql_command().args(["-qAt", "-d", database, "-c", sql]).output().expect("psql runs");
    String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).trim().into()
}

fn assert_old_orders(server: &Server, database: &str) {
    for (column, expected) in [
        ("w", ICU_ORDER),
        ("named", ICU_ORDER),
        ("built_in", ICU_ORDER),
        ("c", "_zone,de Wit,Dean,Zoe,émile"),
        ("j", "Dean,Zoe,_zone,de Wit,émile"),
    ] {
        for plan in ["enable_sort", "enable_indexscan"] {
            let sql = format!("SET {plan} = off; SELECT w FROM words ORDER BY {column}");
            assert_eq!(psql_output(server, database, &sql).replace('\n', ","), expected, "{sql}");
        }
        let sql = format!("INSERT INTO words TABLE words ON CONFLICT ({column}) DO NOTHING RETURNING w");
        assert_eq!(psql_output(server, database, &sql), "", "{sql}");
    }
    let rewritten = "UPDATE pairs SET a = a; UPDATE by_text SET k = k; UPDATE by_citext SET k = k; UPDATE by_jsonb SET k = k;
        SELECT count(*) FROM by_text t, by_citext c, by_jsonb j WHERE t.k = '_zone' AND c.k = 'É' AND j.k = '\"Z\"'";
    assert_eq!(psql_output(server, database, rewritten), "1");
    assert_eq!(psql_output(server, database, SORTS_LIKE_ICU_SQL), "t|t|t");
}

#[test]
fn old_sort_orders_are_kept_in_a_directory_and_in_copies_of_its_databases() {
    let server = Server::start(&unpack_old_directory("format-6-orders"));
    let refresh = "SET client_min_messages = warning; ALTER DATABASE english REFRESH COLLATION VERSION;
        ALTER COLLATION german REFRESH VERSION";
    assert_eq!(psql_output(&server, "english", refresh), "");
    for sql in [
        "CREATE DATABASE copied TEMPLATE english",
        "CREATE DATABASE still_unfilled TEMPLATE unfilled",
        "CREATE DATABASE fresh TEMPLATE template0 LOCALE 'en_US.UTF-8'",
    ] {
        server.psql(sql);
    }
    let mut psql = server.psql_command();
    psql.args(["-qc", "SET redoubt.collation_version = 'glibc-2.28'"]);
    assert!(
        psql.args(["-c", "CREATE DATABASE chosen TEMPLATE unfilled"]).status().expect("psql runs").success()
    );
    assert_eq!(psql_output(&server, "chosen", SORTS_LIKE_ICU_SQL), "f|f|f");
    let other = server.try_psql("CREATE DATABASE wrong TEMPLATE english COLLATION_VERSION 'glibc-2.28'");
    assert!(other.is_err_and(|error| error.contains("incompatible")));
    assert_old_orders(&server, "english");
    assert_old_orders(&server, "copied");
    assert_eq!(psql_output(&server, "still_unfilled", SORTS_LIKE_ICU_SQL), "t|t|t");
    assert_eq!(psql_output(&server, "fresh", SORTS_LIKE_ICU_SQL), "f|f|f");
    assert_eq!(server.psql("UPDATE built_in SET w = w; SELECT min(w) FROM built_in"), "_z");
    assert_eq!(
        psql_output(&server, "swedish", "SELECT min(c), (SELECT j FROM words ORDER BY j LIMIT 1) FROM words"),
        "Z|\"Z\""
    );
    server.assert_integrity();
}

#[test]
fn old_sort_orders_are_restored_from_a_dump_with_the_hinted_setting() {
    let server = Server::start(&scratch_dir("dumped-orders").join("data"));
    let restore = |version: &str| {
        let mut psql = server.psql_command();
        psql.env("PGOPTIONS", format!("-c redoubt.collation_version={version}"))
            .args(["-vON_ERROR_STOP=1", "-f"]);
        let output =
            psql.arg(project_path("conformance/upgrade/format-6-orders.dump")).output().expect("psql runs");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let error = restore("auto");
    assert!(error.contains("redoubt.collation_version set to icu4x-2.4"), "{error}");
    server.psql("DROP DATABASE english");
    assert_eq!(restore("icu4x-2.4"), "");
    assert_old_orders(&server, "english");
}

/// Restores the output of `pg_dumpall` into a new cluster of the given version.
fn restore_into_new_cluster(server: &Server, major: u32) -> Server {
    let home = scratch_dir("dumped-cluster");
    let mut dump = std::process::Command::new("pg_dumpall");
    dump.args(["-h127.0.0.1", "-Upostgres", &format!("-p{}", server.port), "-f"]).arg(home.join("all.sql"));
    assert!(dump.status().expect("pg_dumpall runs").success());
    let version = format!("--postgres-version={major}");
    let restored = Server::start_with(&home.join("data"), redoubt_conformance::unused_port(), &[&version]);
    let output = restored.psql_command().arg("-qf").arg(home.join("all.sql")).output().expect("psql runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    let is_expected =
        |line: &str| line.contains("role \"postgres\" already exists") || line.contains("wal_level");
    assert!(errors.lines().all(is_expected), "{errors}");
    restored
}

#[test]
fn a_dump_names_old_sort_orders() {
    let server = Server::start(&unpack_old_directory("format-6-orders"));
    server.psql(
        "CREATE TABLE later (w text COLLATE \"en_US\" CHECK (w < 'b')); INSERT INTO later VALUES ('_z')",
    );
    let restored = restore_into_new_cluster(&server, 15);
    assert_old_orders(&restored, "english");
    assert_eq!(restored.psql("SELECT min(w) FROM built_in UNION ALL TABLE later"), "_z\n_z");
    assert_eq!(psql_output(&restored, "swedish", "SELECT j FROM words ORDER BY j LIMIT 1"), "\"Z\"");
}

#[test]
fn a_template_that_depends_on_its_sort_order_keeps_it() {
    let server = Server::start(&scratch_dir("template-orders").join("data"));
    for (definition, may_change) in [
        (
            "CREATE TYPE seconds AS RANGE (subtype = float8); CREATE COLLATION own (locale = 'de_DE.UTF-8')",
            true,
        ),
        ("CREATE TYPE words AS RANGE (subtype = text); CREATE DOMAIN shelf AS words DEFAULT '[B,c]'", false),
        ("CREATE TYPE documents AS RANGE (subtype = jsonb)", false),
        ("CREATE TABLE pages (slug text) PARTITION BY RANGE (slug)", false),
    ] {
        server.psql("CREATE DATABASE model");
        assert_eq!(psql_output(&server, "model", definition), "");
        let copied = server.try_psql("CREATE DATABASE shop TEMPLATE model LOCALE 'en_US.UTF-8@glibc-2.26'");
        if may_change {
            let locale = "SELECT collcollate FROM pg_collation WHERE collname = 'own'";
            assert_eq!(psql_output(&server, "shop", locale), "de_DE.UTF-8@glibc-2.28", "{copied:?}");
            server.psql("DROP DATABASE shop");
        } else {
            assert!(copied.is_err_and(|error| error.contains("incompatible")), "{definition}");
        }
        server.psql("DROP DATABASE model");
    }
}

#[test]
fn a_dump_has_the_memberships_and_sort_orders_of_format_7() {
    let server = Server::start(&unpack_old_directory("format-7-undumped"));
    server.psql("ALTER ROLE payroll RENAME TO wages");
    for major in [15, 18] {
        let restored = restore_into_new_cluster(&server, major);
        let memberships =
            "SELECT pg_has_role('helpdesk', 'wages', 'USAGE'), pg_has_role('helpdesk', 'wages', 'SET'),
            pg_has_role('helpdesk', 'boss', 'SET'), pg_has_role('clerk', 'wages', 'USAGE')";
        assert_eq!(restored.psql(memberships), "f|t|f|t");
        assert_eq!(restored.psql("SELECT count(*), '11' < '1-1' COLLATE rds FROM log"), "2|t");
        assert_eq!(
            psql_output(&restored, "moved", "SELECT '11'::text < '1-1', '11' < '1-1' COLLATE newer"),
            "t|f"
        );
    }
    let refused = server.try_psql("ALTER TABLE log SET (fillfactor = 70)");
    assert!(refused.is_err_and(|error| error.contains("unrecognized parameter")));
}

#[test]
fn a_database_with_data_keeps_its_stemmers() {
    let server = Server::start(&unpack_old_directory("format-7-undumped"));
    let check = |database: &str, expected: &str| {
        let stems = "SELECT to_tsvector('french', 'thaïlandaise'), to_tsvector('english', 'added')";
        assert_eq!(psql_output(&server, database, stems), expected, "{database}");
    };
    let old = "'thaïland':1|'ad':1";
    let of_15 = "'thaïlandais':1|'ad':1";
    server.psql("CREATE DATABASE filled");
    assert_eq!(psql_output(&server, "filled", "CREATE TABLE t ()"), "");
    check("moved", old);
    check("filled", of_15);

    let mut upgrade = std::process::Command::new(redoubt_conformance::redoubt_binary());
    upgrade.args(["upgrade-postgres", "--to=18", "-D"]).arg(&server.dir);
    assert!(upgrade.status().expect("it starts").success());
    server.psql("CREATE DATABASE copied TEMPLATE moved");
    server.psql("CREATE DATABASE fresh");
    let mut psql = server.psql_command();
    psql.env("PGOPTIONS", "-c redoubt.text_search_version=redoubt-0.6");
    assert!(psql.args(["-qc", "CREATE DATABASE named"]).status().expect("psql runs").success());
    for database in ["moved", "copied", "named"] {
        check(database, old);
    }
    check("filled", of_15);
    check("fresh", "'thaïlandais':1|'add':1");
}

#[test]
fn a_label_does_not_widen_an_existing_membership() {
    let port = redoubt_conformance::unused_port();
    let server = Server::start_with(&scratch_dir("label").join("data"), port, &["--postgres-version", "18"]);
    server.psql(
        "CREATE ROLE payroll; CREATE ROLE manager CREATEROLE; SET ROLE manager; CREATE ROLE clerk; RESET ROLE;
        GRANT payroll TO clerk WITH INHERIT FALSE, SET FALSE; SET ROLE manager;
        SECURITY LABEL FOR redoubt ON ROLE clerk IS E'INHERIT TRUE IN payroll\\nSET TRUE IN payroll'",
    );
    server.psql("GRANT payroll TO clerk");
    let options = "SELECT inherit_option, set_option FROM pg_auth_members WHERE roleid = 'payroll'::regrole";
    assert_eq!(server.psql(options), "f|f");
}

#[test]
fn domains_and_locales_of_format_7_keep_their_meaning_in_a_dump() {
    let upgraded = Server::start(&unpack_old_directory("format-7-domains"));
    let restored = restore_into_new_cluster(&upgraded, 15);
    for server in [upgraded, restored] {
        for (sql, expected) in [
            ("INSERT INTO word TABLE word RETURNING *", "á|É"),
            ("TABLE joined", "{a,b}{c}|x{a,b}"),
            ("INSERT INTO spread TABLE spread ON CONFLICT DO NOTHING; SELECT count(*) FROM spread", "12"),
            ("SET enable_seqscan = off; SELECT count(*) FROM coded WHERE c = '{a}'", "1"),
            ("SET enable_seqscan = off; SELECT string_agg(w, ' ' ORDER BY w) FROM zodis", "ąsa avis"),
            ("SELECT 'a' < 'B' COLLATE khmer", "t"),
            ("CREATE COLLATION newer (locale = 'lt_LT.UTF-8'); SELECT 'ąsa' < 'avis' COLLATE newer", "f"),
        ] {
            assert_eq!(psql_output(&server, "postgres", sql), expected, "{sql}");
        }
        for refused in ["SELECT 'B'::early", "SELECT 'b'::mixed", "INSERT INTO post VALUES ('{}')"] {
            assert!(psql_output(&server, "postgres", refused).contains("violates check"), "{refused}");
        }
        assert_eq!(psql_output(&server, "lietuva", "SELECT 'ąsa'::text < 'avis'"), "t");
        server.assert_integrity();
    }
}

/// See `upgrade/substrings.sql`. Indexes get PostgreSQL's keys, and all that decides about rows keeps its results.
#[test]
fn similar_substrings_of_format_7_stay_consistent_with_their_rows() {
    const LETTERS: &str = r##"substring(w SIMILAR '#"[[:alpha:]]+#"%' ESCAPE '#')"##;
    let upgraded = Server::start(&unpack_old_directory("format-7-substrings"));
    let restored = restore_into_new_cluster(&upgraded, 15);
    for server in [upgraded, restored] {
        for (sql, expected) in [
            ("SELECT count(*) FROM indexed WHERE wrapper(w) = 'aéb1'", "1"),
            ("INSERT INTO indexed VALUES ('aéb2') ON CONFLICT (LETTERS) DO NOTHING RETURNING w", ""),
            ("INSERT INTO word (w, s) VALUES ('aéb1', 'aéb1') RETURNING *", "aéb1|aéb1|a|aéb|t"),
            ("SELECT DISTINCT * FROM shown", "aéb"),
            ("INSERT INTO parted TABLE parted RETURNING tableoid::regclass", "parted_a"),
            ("SELECT count(*) FROM parted WHERE LETTERS = 'aéb'", "2"),
            ("SELECT rowfilter ~ 'similar_to_escape' FROM pg_publication_tables", "t"),
            ("SELECT conname FROM pg_constraint WHERE pg_get_constraintdef(oid) ~ 'SIMILAR'", "no_class"),
        ] {
            let sql = format!("SET enable_seqscan = off; {}", sql.replace("LETTERS", LETTERS));
            assert_eq!(psql_output(&server, "postgres", &sql), expected, "{sql}");
        }
        server.assert_integrity();
    }
}
