//! Tests that `redoubt status` correctly reports damage, hung processes, options and settings.

use super::Shell;
use redoubt_conformance::members::{self, MemberProcess};
use redoubt_conformance::{Server, read_metrics, unused_metrics_port};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

const OPTIONS_WITH_ROUTER: &str =
    "--copies=1 --processes --readers=1 --init-archive -credoubt.writer_lease_ms=60s";

#[test]
fn a_lost_page_is_reported_until_it_is_resolved() {
    let (shell, port) = (Shell::new(), unused_metrics_port());
    let options = format!(
        "--copies=1 -cshared_buffers=32MB -credoubt.shards=1 -credoubt.log_size=128MB -credoubt.log_lazy_size=16MB \
         -credoubt.file_cache_size=0 -credoubt.prewarm=off -cautovacuum=off -credoubt.metrics_address=127.0.0.1:{port}"
    );
    let server = shell.start("data", &options);
    server.psql(
        "CREATE TABLE t AS SELECT g, (SELECT string_agg(md5(g || '-' || h), '') FROM generate_series(1, 20) h)
         FROM generate_series(1, 90000) g",
    );
    let folder = server.dir.join("volume/pages");
    let largest = || {
        let files = fs::read_dir(&folder).expect("it exists").flatten();
        files.filter_map(|file| Some((file.metadata().ok()?.len(), file.path()))).max().unwrap_or_default()
    };
    let begun = Instant::now();
    while largest().0 < 20_000_000 {
        assert!(begun.elapsed() < Duration::from_secs(120), "no page images are written");
        std::thread::park_timeout(Duration::from_millis(100));
    }
    assert_eq!(server.stop(), Some(0));
    let (bytes, path) = largest();
    let file = File::options().write(true).open(path).expect("it opens");
    for tenth in 4..7 {
        file.write_all_at(&[0xA5; 4096], bytes / 40960 * tenth * 4096).expect("written");
    }

    let server = shell.start("data", &options);
    // The error is reported even if a function catches it.
    server.psql("DO $$BEGIN PERFORM sum(length(t::text)) FROM t; EXCEPTION WHEN data_corrupted THEN END$$");
    assert!(shell.wait_for("redoubt status", "data are damaged: every copy of page").starts_with("degraded"));
    assert!(read_metrics(port, ["redoubt_unresolved_damage"]).expect("metrics")[0] > 0.0);
    assert_eq!(server.stop(), Some(0));

    let server = shell.start("data", &options);
    shell.check("redoubt status", 0, "data are damaged");
    shell.check("redoubt ctl check", 1, "DAMAGED: table public.t");
    assert!(members::cluster_status(&server.dir)["damage"][0]["page"].is_u64());
    server.psql("DROP TABLE t");
    shell.check("redoubt ctl check && redoubt status", 0, "\nhealthy");
    assert_eq!(read_metrics(port, ["redoubt_unresolved_damage"]), Ok([0.0]));
}

#[test]
fn findings_of_ctl_check_are_escaped_and_persist_until_repaired() {
    let shell = Shell::new();
    let server = shell.start("data", "--copies=1");
    server.try_psql("DO $$BEGIN RAISE data_corrupted; END$$").expect_err("it is raised");
    let name = r#"U&"t\000D\001B[2K\000A\202E""\\DROP TABLE orders; --""#;
    server.psql(&format!(
        "CREATE FUNCTION f(int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT true';
         CREATE TABLE {name} (a int CHECK (f(a))); INSERT INTO {name} VALUES (1);
         CREATE OR REPLACE FUNCTION f(int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT false'"
    ));
    assert_eq!(members::cluster_status(&server.dir)["verdict"], "healthy");
    let report = shell.check("redoubt ctl check -d postgres", 1, &format!("DELETE FROM ONLY public.{name}"));
    let status = shell.check("redoubt status -s", 0, "data are damaged in database postgres");
    let document = shell.check("redoubt status --json", 0, "DROP TABLE orders");
    for text in [&report, &status, &document] {
        assert!(!text.contains(['\r', '\u{1b}', '\u{202e}']), "{text:?}");
    }
    assert_eq!(status.lines().count(), 2, "{status}");

    let repair = &report[report.find("BEGIN;").expect("a repair")..report.find("COMMIT;").expect("its end")];
    server.psql(&format!("{repair} COMMIT"));
    assert_eq!(members::cluster_status(&server.dir)["verdict"], "degraded");
    shell.check("redoubt ctl check -d postgres && redoubt status", 0, "\nhealthy");
}

#[test]
fn a_damaged_index_is_reported_whether_or_not_a_function_catches_the_error() {
    let shell = Shell::new();
    let server = shell.start("data", "--copies=1");
    server.psql(
        "CREATE EXTENSION amcheck;
         CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
         CREATE TABLE t AS SELECT 1 AS a; CREATE INDEX i ON t (f(a))",
    );
    let cases = [
        ("SELECT bt_index_check('i', true)", false),
        ("DO $$BEGIN PERFORM bt_index_check('i', true); EXCEPTION WHEN OTHERS THEN END$$", true),
    ];
    for (shift, (statement, succeeds)) in (1..).zip(cases) {
        server.psql(&format!(
            "CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 + {shift}; END'"
        ));
        assert_eq!(server.try_psql(statement).is_ok(), succeeds, "{statement}");
        let status = shell.wait_for("redoubt status", "data are damaged in database postgres");
        assert!(status.starts_with("degraded") && status.contains("lacks matching index tuple"), "{status}");
        server.psql("REINDEX INDEX i");
        shell.check("redoubt ctl check -d postgres && redoubt status", 0, "\nhealthy");
    }
}

#[test]
fn a_start_without_the_earlier_readers_is_reported() {
    let shell = Shell::new();
    assert_eq!(shell.start("data", "--copies=1 --processes --readers=1").stop(), Some(0));
    let _server = shell.start("data", "--processes");
    let status = shell.wait_for("redoubt status", "options that an earlier start had: --readers 1\n");
    assert!(status.starts_with("degraded"), "{status}");
}

#[test]
fn options_omitted_since_the_previous_start_are_reported() {
    let shell = Shell::new();
    let server = shell.start("data", "--copies=1 -carchive_mode=on -cwork_mem=9MB -capp.key=hunter2");
    for words in ["status -w", "status -W -t 60", "reload -w", "-s -W reload", "reload -t 9"] {
        shell.check(&format!("redoubt {words}"), 0, "");
    }
    let port = server.port;
    assert_eq!(server.stop(), Some(0));
    let said = shell.check("redoubt status", 3, "-c archive_mode=on -c work_mem=9MB -c app.key=<hidden>\n");
    assert!(said.contains(&format!("redoubt start -D data -p {port} ")), "{said}");
    shell.check("echo work_mem=9MB >>data/postgresql.conf", 0, "");

    let server = shell.start("data", "");
    let lacks = "options that an earlier start had: -c archive_mode=on -c app.key=<hidden>\n";
    assert!(shell.check("redoubt status", 0, lacks).starts_with("degraded"));
    assert!(Server::read_log(&server.dir).contains(lacks));
    shell.check("grep -c hunter2 data/last_start.json", 1, "0");
    assert_eq!(server.stop(), Some(0));

    let server = shell.start("data", "");
    assert!(shell.check("redoubt status", 0, lacks).contains("redoubt ctl forget-options -D data"));
    shell.check("redoubt ctl forget-options", 0, "forgotten: -c archive_mode=on -c app.key=<hidden>\n");
    shell.check("redoubt ctl forget-options", 0, "no option was dropped");
    assert_eq!(shell.check("redoubt status -s", 0, ""), "");
    server.psql("ALTER SYSTEM SET archive_mode = on");
    assert!(shell.check("redoubt status", 0, "require a restart: archive_mode\n").starts_with("healthy"));
    shell.check("redoubt reload", 0, "\"archive_mode\" cannot be changed without restarting");
}

#[test]
fn commands_return_when_the_router_hangs() {
    let shell = Shell::new();
    let server = shell.start("data", OPTIONS_WITH_ROUTER);
    shell.wait_for("redoubt status", "healthy");
    shell.check(&format!("kill -STOP {}", server.pid()), 0, "");
    members::wait_until_stopped(&server.pid().to_string());
    std::thread::scope(|scope| {
        let shell = &shell;
        for words in
            ["backup", "reload", "ctl check", "ctl failover", "ctl failover --if-writer", "ctl upgrade"]
        {
            let line = format!("redoubt --detailed-exit-codes {words}");
            scope.spawn(move || shell.check(&line, 10, "does not answer"));
        }
        shell.check("redoubt status -t 1", 4, "not complete after 1 s");
        assert!(shell.check("redoubt status", 0, "the router in redoubt start").starts_with("unavailable"));
    });
    shell.check(&format!("kill -CONT {}", server.pid()), 0, "");
    shell.wait_for("redoubt status", "healthy");

    // Even a request without a time limit returns when the writer hangs.
    members::send_signal(&server.dir, "writer", "-STOP");
    let (code, said) = shell.run("redoubt backup");
    members::send_signal(&server.dir, "writer", "-CONT");
    assert!(code == Some(1) && said.contains("does not answer"), "{said}");
}

#[test]
fn a_reload_fails_if_the_server_hangs() {
    let shell = Shell::new();
    let embedded = shell.start("data", "--copies=1 --init-archive");
    shell.check("redoubt backup && redoubt restore --from data -D standby --standby --copies 1", 0, "");
    let standby = shell.start("standby", "");
    let [supervisor, writer] =
        ["supervisor", "writer"].map(|name| shell.start(name, "--copies=1 --processes"));
    let pids = [&embedded, &standby, &supervisor].map(|server| server.pid().to_string());
    let pids = [&pids[..], &[members::member_pid(&writer.dir, "writer")]].concat();
    shell.check(&format!("kill -STOP {}", pids.join(" ")), 0, "");
    pids.iter().for_each(|pid| members::wait_until_stopped(pid));
    let outcomes = std::thread::scope(|scope| {
        let reloads = ["data", "standby", "supervisor", "writer"].map(|dir| {
            let shell = &shell;
            scope.spawn(move || (dir, shell.run(&format!("redoubt --detailed-exit-codes reload -D {dir}"))))
        });
        reloads.map(|reload| reload.join().expect("no panic"))
    });
    shell.check(&format!("kill -CONT {}", pids.join(" ")), 0, "");
    for (dir, (code, said)) in outcomes {
        assert!(code == Some(10) && said.contains("does not answer"), "{dir}: {code:?} {said}");
    }
}

/// Fails over to each of `writers` in turn, and runs maintenance commands after each failover. Then calls `stop`. To
/// check that the shutdown was clean, it promotes a standby, which must succeed.
fn check_stop_after_failovers(writers: &[u16], stop: impl FnOnce(&Shell, Server)) {
    let shell = Shell::new();
    let server = shell.start("data", OPTIONS_WITH_ROUTER);
    shell.check("redoubt backup && redoubt restore --from data -D far --standby --copies 1", 0, "");
    let (_standby, _added) = (shell.start("far", ""), MemberProcess::run(&server.dir, &["reader", "--id=3"]));
    for (turn, id) in writers.iter().enumerate() {
        shell.wait_for(&format!("redoubt ctl failover --to {id}"), &format!("instance-{id} is the writer"));
        shell.wait_for("redoubt status | grep -c '^instance-.  *reader'", "2");
        server.psql(&format!("CREATE TABLE t{turn} AS SELECT 1"));
        shell.wait_for("redoubt status", "healthy");
        for words in ["reload", "backup", "ctl check -d postgres", &format!("ctl snapshot create s{turn}")] {
            shell.check(&format!("redoubt {words}"), 0, "");
        }
    }
    stop(&shell, server);
    shell.check("redoubt status", 3, "--readers 1");
    shell.wait_for("redoubt ctl promote -D far", "promoted at");
}

#[test]
fn commands_work_with_each_instance_as_the_writer() {
    check_stop_after_failovers(&[2, 1, 3], |shell, _server| {
        drop(shell.check("redoubt stop", 0, "server stopped"))
    });
}

/// Checks that maintenance commands work whichever instance is the writer. Covers the commands that read the archive or
/// the catalogs, and those that restart members.
#[test]
fn maintenance_works_with_each_instance_as_the_writer() {
    let shell = Shell::new();
    let server = shell.start("data", OPTIONS_WITH_ROUTER);
    let _added = MemberProcess::run(&server.dir, &["reader", "--id=3"]);
    shell.check("redoubt backup", 0, "");
    for id in [2, 1, 3] {
        shell.wait_for(&format!("redoubt ctl failover --to {id}"), &format!("instance-{id} is the writer"));
        shell.wait_for("redoubt status | grep -c '^instance-.  *reader'", "2");
        shell.wait_for("redoubt status", "healthy");
        server.psql(&format!("CREATE TABLE t{id} AS SELECT 1"));
        for words in [
            "ctl status --json",
            "ctl forget-options",
            "ctl token postgres",
            "ctl access-key list",
            "ctl backup list",
            "ctl backup drill",
            "ctl backup verify",
            "ctl backup claim",
            "ctl check --copies",
            "ctl repair",
            "ctl config status",
            "ctl snapshot create s",
            "ctl snapshot list",
            "ctl snapshot drop s",
            &format!("ctl clone clone{id} --copies 1"),
            "ctl detach",
            "upgrade-postgres --to 18 --check",
        ] {
            shell.check(&format!("redoubt {words}"), 0, "");
        }
        shell.check("redoubt ctl node list", 1, "only a cluster made with redoubt cluster init");
    }
    shell.check("redoubt ctl upgrade", 0, "all members run");
    shell.wait_for(
        "redoubt ctl failover --to 3 >/dev/null; redoubt status | grep -c '^instance-3  *writer'",
        "1",
    );
    shell.check("redoubt upgrade-postgres --to 18", 0, "");
    assert_eq!(
        server.psql("SELECT current_setting('server_version_num')::int / 10000 FROM t1, t2, t3"),
        "18"
    );
}

#[test]
fn a_backtrack_works_while_an_added_reader_is_the_writer() {
    let shell = Shell::new();
    let server = shell.start("data", OPTIONS_WITH_ROUTER);
    let added = MemberProcess::run(&server.dir, &["reader", "--id=3"]);
    shell.check("redoubt backup", 0, "");
    shell.wait_for("redoubt ctl failover --to 3", "instance-3 is the writer");
    server.psql("CREATE TABLE t AS SELECT 1 AS a");
    shell.check("redoubt ctl snapshot create s", 0, "");
    server.psql("UPDATE t SET a = 2");
    shell.check("redoubt backtrack --snapshot s", 0, "");
    assert_eq!(server.psql("SELECT a FROM t"), "1");
    // The added instance has exited, and can be started again.
    assert!(!shell.wait_for("redoubt status", "healthy").contains("instance-3"));
    drop(added);
    let _added = MemberProcess::run(&server.dir, &["reader", "--id=3"]);
    shell.wait_for("redoubt status | grep -c '^instance-.  *reader'", "2");
}

#[test]
fn a_signal_to_the_server_stops_an_added_writer_cleanly() {
    check_stop_after_failovers(&[3], |_, server| assert_eq!(server.stop(), Some(0)));
}
