//! Tests that nothing which a procedure does after COMMIT gets out before that commit is durable (decision 111). The
//! storage nodes are paused meanwhile, so a crash would lose the commit.

use crate::without_quorum::pause_nodes;
use crate::{Client, Cluster, wait};
use redoubt_conformance::{Server, scratch_dir};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;

const WAITING_SQL: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'QuorumCommit'";

struct Scene {
    cluster: Cluster,
    client: Client,
    watcher: Client,
}

impl Scene {
    fn start(settings: &[&str], setup: &str) -> Self {
        let cluster = Cluster::start(0, &[&["autovacuum=off"], settings].concat());
        let client = cluster.connect_writer().with_setup_sql("CREATE TABLE t (n int)").with_setup_sql(setup);
        Self { watcher: cluster.connect_writer(), client, cluster }
    }

    fn wait_for_waiters(&mut self, count: &str) {
        wait("the sessions wait for the flush", || self.watcher.run(WAITING_SQL) == count);
    }

    /// Runs `effect` after a COMMIT. `count` must grow then, but not while the commit is held back.
    fn check(&mut self, effect: &str, count: impl FnMut() -> usize) {
        self.check_with_waiters(effect, "1", count);
    }

    /// `waiters` is the number of sessions that come to wait for the flush.
    fn check_with_waiters(&mut self, effect: &str, waiters: &str, mut count: impl FnMut() -> usize) {
        let sql = format!("DO $do$ BEGIN INSERT INTO t VALUES (1); COMMIT; {effect}; END $do$");
        // The first run loads the pages into memory.
        let initial = count();
        let first = self.client.try_run(&sql);
        wait(&format!("{effect}: {first:?}"), || count() > initial);
        self.wait_for_waiters("0");
        let before = count();
        let paused = pause_nodes(&self.cluster);
        self.client.send_query(&sql);
        self.wait_for_waiters(waiters);
        assert_eq!(count(), before, "{effect}");
        drop(paused);
        assert_eq!(self.client.read_result(), first, "{effect}");
        wait(effect, || count() > before);
    }
}

/// Returns a count of the times that a file has been there. It removes the file.
fn count_files(path: &Path) -> impl FnMut() -> usize {
    let mut count = 0;
    move || {
        count += usize::from(std::fs::remove_file(path).is_ok());
        count
    }
}

#[test]
fn other_servers_hear_of_a_commit_only_once_it_is_durable() {
    let home = scratch_dir("procedure-commits");
    let far = Server::start(&home.join("far"));
    // A sequence also counts the calls of a transaction that has not committed.
    far.psql(
        "CREATE SEQUENCE calls; SELECT nextval('calls');
              CREATE VIEW called AS SELECT nextval('calls');
              CREATE TABLE log (n int, id int DEFAULT nextval('calls'))",
    );
    let (port, bucket) = (far.port, TcpListener::bind("127.0.0.1:0").expect("a port"));
    let endpoint = bucket.local_addr().expect("it is bound");
    let mut scene = Scene::start(
        &[],
        &format!(
            "CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw; CREATE EXTENSION aws_s3 CASCADE;
             CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'postgres');
             CREATE USER MAPPING FOR postgres SERVER far OPTIONS (user 'postgres');
             CREATE FOREIGN TABLE called (nextval bigint) SERVER far; CREATE FOREIGN TABLE log (n int) SERVER far;
             CREATE SERVER s3 FOREIGN DATA WRAPPER aws_s3 OPTIONS (endpoint 'http://{endpoint}', bucket 'exports');
             CREATE USER MAPPING FOR postgres SERVER s3 OPTIONS (access_key_id 'id', secret_access_key 'secret');
             SELECT dblink_connect('open', 'far')"
        ),
    );
    for effect in [
        "PERFORM dblink_exec('far', 'INSERT INTO log VALUES (1)')",
        "PERFORM FROM dblink('open', 'TABLE called') r (n bigint)",
        "PERFORM nextval FROM called",
        "INSERT INTO log VALUES (1)",
    ] {
        scene.check(effect, || far.psql("SELECT last_value FROM calls").parse().expect("a number"));
    }
    check_s3(&mut scene, bucket);
}

/// The bucket counts requests, and denies each.
fn check_s3(scene: &mut Scene, bucket: TcpListener) {
    let (sender, requests) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in bucket.incoming().map_while(Result::ok) {
            let _test_has_ended = sender.send(());
            let _request = stream.read(&mut [0; 4096]);
            let _gone =
                stream.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            let _closed = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    let mut count = 0;
    scene.check("PERFORM aws_s3.query_export_to_s3('SELECT 1', 'exports', 'one', 'us-east-1')", || {
        count += requests.try_iter().count();
        count
    });
}

#[test]
fn files_and_the_log_show_a_commit_only_once_it_is_durable() {
    let mut scene = Scene::start(
        &["shared_preload_libraries=pgaudit, auto_explain"],
        "SELECT lo_from_bytea(1234, 'data'); CREATE TABLE audited (); CREATE TABLE explained ()",
    );
    let file = scratch_dir("procedure-commits").join("export");
    for effect in ["COPY t TO '?'", "PERFORM lo_export(1234, '?')"] {
        scene.check(&effect.replace('?', &file.to_string_lossy()), count_files(&file));
    }
    let dir = scene.cluster.server.dir.clone();
    for (setting, effect, line) in [
        ("RESET ALL", "RAISE LOG '% %', 'raised', 1", "raised 1"),
        ("SET pgaudit.log = read", "PERFORM FROM audited", "SELECT FROM audited"),
        (
            "SET auto_explain.log_min_duration = 0; SET auto_explain.log_nested_statements = on",
            "PERFORM FROM explained",
            "Scan on explained",
        ),
    ] {
        scene.client.run(&format!("RESET ALL; {setting}"));
        scene.check(effect, || Server::read_log(&dir).matches(line).count());
    }
}

#[test]
fn other_sessions_learn_of_a_commit_only_once_it_is_durable() {
    let mut scene = Scene::start(&[], "CREATE TABLE second (n int); CREATE SEQUENCE s");
    check_notifications(&mut scene);
    let mut other = scene.cluster.connect_writer();
    let mut number = |sql| other.run(sql).parse::<usize>().expect("a number");
    scene.check("INSERT INTO second VALUES (1); COMMIT", || number("SELECT count(*) FROM second"));
    scene.check("PERFORM setval('s', last_value + 1) FROM s", || number("SELECT last_value FROM s"));
    check_questions(&mut scene, &mut other);
}

/// Each case has the steps around a commit, another session's question, and its answer. That comes at once if it does
/// not show the commit.
fn check_questions(scene: &mut Scene, other: &mut Client) {
    const LOCK_SQL: &str = "SELECT pg_try_advisory_xact_lock(1)";
    const STATUS_SQL: &str =
        "SELECT pg_xact_status(application_name::xid8) FROM pg_stat_activity WHERE query ~ '^DO'";
    for (before, after, question, answer, shows_commit) in [
        ("pg_advisory_lock(1)", "PERFORM pg_advisory_unlock(1);", LOCK_SQL, "f", false),
        ("pg_advisory_xact_lock(1)", "", LOCK_SQL, "t", true),
        (
            "set_config('application_name', pg_current_xact_id()::text, false)",
            "",
            STATUS_SQL,
            "committed",
            true,
        ),
    ] {
        let sql = format!("DO $$ BEGIN PERFORM {before}; INSERT INTO t VALUES (1); COMMIT; {after} END $$");
        scene.client.run(&sql);
        other.run(question);
        let mut paused = pause_nodes(&scene.cluster);
        scene.client.send_query(&sql);
        scene.wait_for_waiters("1");
        other.send_query(question);
        if shows_commit {
            scene.wait_for_waiters("2");
            paused.clear();
        }
        assert_eq!(other.read_result().as_deref(), Ok(answer), "{before}");
        drop(paused);
        assert_eq!(scene.client.read_result(), Ok(String::new()));
    }
}

/// Once a notification is queued, its listener waits too.
fn check_notifications(scene: &mut Scene) {
    let mut listener = scene.cluster.connect_writer().with_setup_sql("LISTEN done");
    let (sender, notifications) = std::sync::mpsc::channel();
    std::thread::spawn(move || while listener.raw.receive().is_some() && sender.send(()).is_ok() {});
    let mut count = 0;
    for (effect, waiters) in [
        ("NOTIFY done; COMMIT", "2"),
        ("INSERT INTO t VALUES (2); NOTIFY done; COMMIT", "2"),
        ("PERFORM pg_notify('done', '')", "1"),
    ] {
        scene.check_with_waiters(effect, waiters, || {
            count += notifications.try_iter().count();
            count
        });
    }
}

#[test]
fn a_scheduled_procedure_reports_a_commit_only_once_it_is_durable() {
    let mut scene = Scene::start(
        &["shared_preload_libraries=pg_cron"],
        "CREATE EXTENSION pg_cron;
         CREATE PROCEDURE job() LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..2 LOOP
             PERFORM pg_advisory_lock(i); INSERT INTO t VALUES (i); COMMIT; RAISE LOG 'committed %', i; END LOOP; END $$;
         SELECT pg_advisory_lock(2), cron.schedule('1 second', 'CALL job()')",
    );
    let dir = scene.cluster.server.dir.clone();
    let is_logged = |line| Server::read_log(&dir).contains(line);
    wait("the job has committed once", || is_logged("committed 1"));
    scene.wait_for_waiters("0");
    let paused = pause_nodes(&scene.cluster);
    scene.client.assert_result("SELECT pg_advisory_unlock(2)", "t");
    scene.wait_for_waiters("1");
    assert!(!is_logged("committed 2"));
    drop(paused);
    wait("the job has committed twice", || is_logged("committed 2"));
}
