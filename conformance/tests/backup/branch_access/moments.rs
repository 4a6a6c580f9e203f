//! Tests whole sessions on a moment of the past.

use super::Parent;

#[test]
fn a_superuser_connects_to_the_past_and_cannot_change_it() {
    let parent = Parent::start(&[]);
    parent.run("CREATE TABLE t (id serial); INSERT INTO t VALUES (DEFAULT)");
    parent.run("CREATE EXTENSION dblink; CREATE USER former SUPERUSER");
    let time = parent.run("SELECT clock_timestamp()");
    let lsn = parent.run("SELECT pg_create_restore_point('then')");
    parent.run("DROP TABLE t; CREATE USER newcomer SUPERUSER; ALTER ROLE former NOSUPERUSER");
    let then = format!("'postgres@{time}'");
    let by_option = format!("postgres options=-credoubt.as_of={}", time.replace(' ', "T"));
    for login in [&then, &format!("postgres dbname=postgres@{lsn}"), &by_option] {
        parent.expect(login, "TABLE t", "1");
    }
    parent.expect(&then, "SHOW redoubt.as_of", &time);
    parent.expect(&format!("newcomer@{lsn}"), "SELECT current_user, id FROM t", "postgres|1");
    parent.expect_refusal(&format!("former@{lsn}"), "permission denied to read the past");
    parent.expect_refusal(
        &format!("postgres@{lsn} options=-credoubt.branch=b"),
        "a session in the past of a branch",
    );
    parent.expect_refusal("'postgres@no time'", "invalid input syntax");
    parent.expect_refusal("'postgres@10 years ago'", "FATAL");

    for (sql, error) in [
        ("DELETE FROM t", "25006"),
        ("SELECT nextval('t_id_seq')", "25006"),
        ("CREATE TEMP TABLE x ()", "25006"),
        ("VACUUM FULL t", "25006"),
        ("BEGIN; LOCK t", "25006"),
        ("SET default_transaction_read_only = off; SELECT pg_reload_conf(); COMMIT; DELETE FROM t", "25006"),
        ("SELECT pg_current_xact_id()", "25006"),
        ("SELECT pg_promote()", "55000"),
        ("SELECT pg_wal_replay_pause()", "55000"),
        ("BEGIN READ WRITE", "0A000"),
        ("SET transaction_read_only = off", "0A000"),
        ("SELECT pg_read_file('postgresql.conf')", "cannot access the server's files in the past"),
        ("SELECT dblink_connect('dbname=postgres')", "cannot connect to other servers in the past"),
    ] {
        parent.expect_error(&then, sql, error);
    }

    let dump = parent.dump(&format!("postgres@{time}"), &[]).expect("a dump");
    assert!(dump.contains("COPY public.t (id) FROM stdin;\n1\n"), "{dump}");
}
