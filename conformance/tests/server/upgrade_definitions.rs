//! Tests the definitions that release 0.6.0 accepted although PostgreSQL rejects them (`upgrade/rejected.sql`).

use crate::upgrade::unpack_old_directory;
use redoubt_conformance::{Server, Suite, redoubt_binary, scratch_dir, unused_port};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Statements with their rows, or with a part of their error. Each is rolled back, and behaves the same before the
/// repairs, after them, and in a restored dump.
const BEHAVIOR: &[(&str, Result<&str, &str>)] = &[
    ("SELECT count(*) FROM tickets WHERE s::text = 'active'", Ok("2")),
    ("INSERT INTO ticket VALUES (4, 'shut') RETURNING tableoid::regclass", Ok("ticket_shut")),
    ("INSERT INTO spread VALUES ('{7}'); SELECT count(*) FROM spread", Ok("7")),
    ("UPDATE labelled SET m = 'glad' RETURNING label", Ok("glad")),
    ("SET TimeZone = 'UTC'; INSERT INTO booking VALUES (1, '2027-01-05 10:00+00')", Err("one_booking")),
    ("INSERT INTO booking VALUES (1, NULL, 'glad')", Err("one_glad")),
    ("INSERT INTO booking VALUES (2, NULL, 'calm'), (2, NULL, 'calm')", Err("through_function")),
    ("INSERT INTO booking VALUES (2, NULL, NULL, '{1}')", Err("apart")),
    (
        "ALTER TYPE mood RENAME VALUE 'calm' TO 'still'; INSERT INTO booking VALUES (1, NULL, 'glad')",
        Err("one_glad"),
    ),
    ("ALTER TABLE booking ALTER room TYPE bigint; SELECT room FROM booking", Ok("1")),
    ("INSERT INTO tempered VALUES ('calm') RETURNING t", Ok("calm")),
    ("INSERT INTO tempered VALUES ('glad')", Err("good_temper_check")),
    ("INSERT INTO elsewhere.whole VALUES (1)", Err("not_one")),
    ("INSERT INTO paired VALUES (3) RETURNING n", Ok("3")),
    ("INSERT INTO paired VALUES (1)", Err("paired_n_check")),
    ("INSERT INTO mixed VALUES ('b', 'a')", Err("mixed_check")),
    ("INSERT INTO mixed VALUES ('', 'ab')", Err("duplicate key")),
    ("TABLE explicitly_mixed; TABLE implicitly_mixed ORDER BY 1", Ok("ab\na\nb")),
    ("TABLE full_using; TABLE inner_using; TABLE decided", Ok("a\na\nab|ab|f")),
    ("SELECT count(*) FROM regexp_matches(pg_get_viewdef('decided'), 'COLLATE', 'g')", Ok("3")),
    ("INSERT INTO word VALUES ('b')", Err("duplicate key")),
    ("INSERT INTO quote VALUES ('c')", Err("foreign key")),
    (
        r#"CREATE TABLE late PARTITION OF word DEFAULT PARTITION BY LIST (w COLLATE "POSIX");
           CREATE TABLE later PARTITION OF late DEFAULT; INSERT INTO word VALUES ('x'), ('x')"#,
        Err("duplicate key"),
    ),
    ("UPDATE price SET net = 200; SELECT gross FROM price ORDER BY 1", Ok("7\n216\n238")),
    ("UPDATE base SET a = 5 RETURNING b", Ok("6")),
    ("INSERT INTO cell VALUES (1, NULL)", Err("one_cell")),
    ("INSERT INTO keyed VALUES (1)", Err("duplicate key")),
    ("INSERT INTO keyed VALUES (NULL)", Err("not-null")),
    ("UPDATE crate SET extent = '(2)' RETURNING extent", Ok("(2)")),
    ("INSERT INTO doc VALUES (2), (NULL) RETURNING fired", Ok("2\n0")),
    ("UPDATE doc SET a = 3 RETURNING fired", Ok("3")),
    ("INSERT INTO watched VALUES (2); SELECT count(*) FROM root", Ok("2")),
    ("TABLE unnested; REFRESH MATERIALIZED VIEW padded; TABLE padded", Ok("1|2\n4|5\n1|")),
    ("TABLE unsortable; TABLE locking; TABLE by_side; TABLE scratched", Ok("1\n1\n1\n1\n1")),
    ("TABLE instances", Ok("instance-1|t||11")),
    ("SELECT quiet()", Ok("1")),
];

/// The objects that `ctl check` lists.
const UNRESTORABLE: &str = "\
ROLE app
index public.word_pkey
constraint keyed_key on table public.keyed
constraint not_one on table public.whole
trigger late on table public.watched
trigger never on table public.watched
trigger large on table public.watched
trigger off on table public.watched
materialized view public.scratched
function public.spaced()
trigger changed on table public.doc
trigger four on table public.doc
trigger whole on table public.doc
index public.one_booking
index public.one_glad
index public.by_mood
index public.by_tags
index public.apart
index public.through_function
index public.one_cell
index public.never
column label of table public.labelled
column gross of table public.price
column b of table public.base
partition key of table public.ticket
partition key of table public.spread
view public.aliased_using
view public.gathered
view public.outer_sum
";

/// Returns every row of every table, without the names of partitions.
const ALL_ROWS_SQL: &str = "
    SELECT string_agg(oid::regclass || ' ' || regexp_replace(query_to_xml(format(
        'SELECT string_agg(t::text, '' '' ORDER BY t::text) FROM %s t', oid::regclass), false, true, '')::text, '<[^>]*>|\n', '', 'g'),
        E'\n' ORDER BY oid::regclass::text)
    FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm') AND NOT relispartition";

fn check_behavior(server: &Server) {
    for (sql, expected) in BEHAVIOR {
        match (server.try_psql(&format!("BEGIN; {sql}; ROLLBACK")), expected) {
            (Err(error), Err(part)) if error.contains(part) => {}
            (result, _) => assert_eq!(result.as_deref().map_err(String::as_str), *expected, "{sql}"),
        }
    }
}

fn ctl(dir: &Path, arguments: &[&str]) -> String {
    let output = Command::new(redoubt_binary()).arg("ctl").args(arguments).arg("-D").arg(dir).output();
    String::from_utf8_lossy(&output.expect("the binary starts").stdout).into_owned()
}

/// Returns each unrestorable object with its repair.
fn unrestorable(dir: &Path) -> Vec<(String, Option<String>)> {
    let report: serde_json::Value = serde_json::from_str(&ctl(dir, &["check", "--json"])).expect("JSON");
    assert_eq!(report["unchecked"], serde_json::json!([]));
    let text = |value: &serde_json::Value| value.as_str().map(String::from);
    let findings = report["unrestorable"].as_array().expect("a list").iter();
    findings.map(|finding| (text(&finding["name"]).expect("a name"), text(&finding["repair"]))).collect()
}

/// Runs the listed repairs, drops what has none, and returns a new cluster into which a dump has been restored.
fn repair_and_restore(server: &Server, dir: &Path, version: &str, mut dump: Command) -> Server {
    for (object, repair) in unrestorable(dir) {
        server.psql(&repair.unwrap_or(format!("DROP {}", object.replace(" on table ", " ON "))));
    }
    assert_eq!(unrestorable(dir), []);
    server.assert_integrity();

    let script = scratch_dir(&format!("rejected-dump-{version}")).join("all.sql");
    let port = server.port.to_string();
    dump.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &port, "-f"]).arg(&script);
    assert!(dump.status().expect("pg_dumpall comes with psql").success());
    let restored =
        Server::start_with(&script.with_file_name("data"), unused_port(), &["--postgres-version", version]);
    let output = restored.psql_command().arg("-f").arg(&script).output().expect("psql runs");
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(messages.lines().all(|line| line.contains("role \"postgres\" already exists")), "{messages}");
    restored
}

/// On 18 the release refused a few of the definitions, so this compares with the behavior before the repairs.
#[test]
fn the_repairs_also_work_on_postgresql_18() {
    let Some(suite) = Suite::for_major_or_skip(18, "repairs of old definitions on 18") else { return };
    let dir = unpack_old_directory("format-7-rejected-18");
    let server = Server::start(&dir);
    let observe = |server: &Server| {
        let statements =
            BEHAVIOR.iter().map(|(sql, _)| *sql).chain(["UPDATE listed SET a = '{2}' RETURNING label"]);
        let results = statements.map(|sql| (sql, server.try_psql(&format!("BEGIN; {sql}; ROLLBACK")).ok()));
        (server.psql(ALL_ROWS_SQL), Vec::from_iter(results))
    };
    let before = observe(&server);
    assert!(unrestorable(&dir).iter().any(|(object, _)| object == "column label of table public.listed"));
    let restored = repair_and_restore(&server, &dir, "18", suite.program_command("pg_dumpall"));
    assert_eq!(observe(&server), before);
    assert_eq!(observe(&restored), before);
}

#[test]
fn rejected_definitions_keep_working_and_are_restored_after_their_repairs() {
    let dir = unpack_old_directory("format-7-rejected");
    let server = Server::start(&dir);
    let rows = server.psql(ALL_ROWS_SQL);
    check_behavior(&server);
    assert_eq!(server.psql("TABLE outer_sum; TABLE gathered; SELECT spaced(); TRUNCATE bare"), "3\n2\n1");

    assert!(
        ctl(&dir, &["check", "-d", "postgres", "-t", "booking"])
            .contains("unused: index by_mood of public.booking")
    );
    let found = unrestorable(&dir);
    let objects = BTreeSet::from_iter(found.iter().map(|(object, _)| object.as_str()));
    assert_eq!(objects, BTreeSet::from_iter(UNRESTORABLE.lines()));
    let beforehand = ctl(&dir, &["upgrade"]);
    for (object, repair) in &found {
        assert!(
            beforehand.contains(object) && beforehand.contains(repair.as_deref().unwrap_or_default()),
            "{object}"
        );
    }
    let restored = repair_and_restore(&server, &dir, "15", Command::new("pg_dumpall"));
    for server in [server, restored] {
        assert_eq!(server.psql(ALL_ROWS_SQL), rows);
        check_behavior(&server);
    }
}
