//! Tests that sessions with TLS and advisory locks survive switchovers and upgrades.

mod drivers;
mod openssl_client;

use crate::network::command_output;
use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, PauseGuard, reserve_ports, wait};
use openssl_client::OpensslClient;
use redoubt_conformance::{PsqlSession, Server, openssl_path, pgbench_path, redoubt_binary, scratch_dir};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SESSION_IDENTITY_QUERY: &str =
    "SELECT ssl, version, client_dn, current_user, cipher, client_serial, pid, inet_client_port()
                        FROM pg_stat_ssl WHERE pid = pg_backend_pid();";
/// The pgbench script. Its clients fail if they acquire advisory lock 1, which a psql session holds. They queue for
/// advisory lock 2, and run until the test ends them.
const PGBENCH_SCRIPT: &str = "SELECT 1 / (NOT pg_try_advisory_lock(1))::int;
    SELECT pg_advisory_lock(2);
    UPDATE load SET n = n + 1;
    SELECT 1 / pg_advisory_unlock(2)::int;
    SELECT ending::int FROM load;";

/// A directory with the certificates of the server and of a client.
pub struct Certificates(PathBuf);

impl Certificates {
    pub fn new() -> Self {
        let home = scratch_dir("certificates");
        for name in ["localhost", "app"] {
            let words = format!(
                "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout {name}.key -out {name}.crt
                 -subj /CN={name} -addext subjectAltName=DNS:{name}"
            );
            let mut command = Command::new(openssl_path());
            command_output(
                command.args(words.split_whitespace()).current_dir(&home).env("OPENSSL_CONF", "/dev/null"),
            )
            .expect("made");
        }
        Self(home)
    }

    pub fn settings(&self) -> Vec<String> {
        let files = [("cert", "localhost.crt"), ("key", "localhost.key"), ("ca", "app.crt")];
        let files = files.map(|(what, name)| format!("-cssl_{what}_file={}", self.0.join(name).display()));
        [&files[..], &["-cssl=on".into()]].concat()
    }

    fn client(&self, program: &Path, port: u16, options: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.0).arg(format!(
            "host=localhost hostaddr=127.0.0.1 port={port} user=postgres dbname=postgres
             sslmode=verify-full sslrootcert=localhost.crt sslcert=app.crt sslkey=app.key {options}"
        ));
        command
    }

    fn psql(&self, port: u16, options: &str) -> PsqlSession {
        let mut session =
            PsqlSession::start_from_command(self.client("psql".as_ref(), port, options).arg("-X"));
        run_ok(&mut session, "SELECT;");
        session
    }

    /// Runs each of `steps`, and checks that two psql sessions and two pgbench clients are unaffected. Also checks that
    /// no other session acquires an advisory lock while the psql sessions hold it.
    pub fn check_under_load(&self, port: u16, options: &str, steps: &[&dyn Fn()]) {
        let mut sessions = ["TLSv1.2", "TLSv1.3"].map(|version| {
            let mut session = self.psql(port, &format!("{options} ssl_max_protocol_version={version}"));
            let identity = run_ok(&mut session, SESSION_IDENTITY_QUERY);
            assert!(identity.starts_with(&format!("t|{version}|/CN=app|")), "{identity}");
            run_ok(&mut session, "SELECT pg_advisory_lock_shared(1), pg_advisory_lock_shared(1);");
            (session, identity)
        });
        let mut watcher =
            Client::connect(port).with_setup_sql("CREATE TABLE load AS SELECT 0 AS n, '0' AS ending");
        fs::write(self.0.join("load.sql"), PGBENCH_SCRIPT).expect("written");
        let mut load = self.client(&pgbench_path(), port, options);
        load.args("-n -M prepared -c 2 -R 50 -T 1200 -f load.sql".split(' '));
        let mut load = load.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        for step in steps {
            let before = watcher.run("SELECT n FROM load");
            wait("pgbench works", || {
                watcher.run("SELECT n FROM load") != before || load.try_wait().is_ok_and(|end| end.is_some())
            });
            step();
            sessions.iter_mut().for_each(|(session, identity)| {
                assert_eq!(run_ok(session, SESSION_IDENTITY_QUERY), *identity)
            });
        }
        watcher.run("UPDATE load SET ending = 'told to end'");
        let errors = String::from_utf8(load.wait_with_output().expect("it ends").stderr).expect("text");
        assert_eq!(errors.matches("told to end").count(), 2, "{errors}");
        let long = "x".repeat(200_000);
        for (session, _) in &mut sessions {
            assert_eq!(
                run_ok(session, "SELECT pg_advisory_unlock_shared(1) FROM generate_series(1, 3);"),
                "t t f"
            );
            assert!(run_ok(session, &format!("SELECT repeat('{long}', 20);")) == long.repeat(20));
        }
    }
}

#[track_caller]
fn run_ok(session: &mut PsqlSession, sql: &str) -> String {
    assert_eq!(session.run(sql), "00000");
    session.last_output.join(" ")
}

/// Checks sessions across switchovers and upgrades. The role `app` logs in with its certificate and its password, with
/// channel binding.
fn check_cluster(switchovers: usize, upgrades: usize) {
    let certificates = Certificates::new();
    let cluster = Cluster::start_with(1, |_| [certificates.settings(), vec!["--copies=1".into()]].concat());
    let rules = "hostssl all app all scram-sha-256 clientcert=verify-full\nhost all postgres all trust\n";
    fs::write(cluster.server.dir.join("pg_hba.conf"), rules).expect("written");
    cluster.server.psql("CREATE USER app SUPERUSER PASSWORD 'secret'; SELECT pg_reload_conf()");
    let (port, login) = (cluster.server.port, "user=app password=secret channel_binding=require");
    wait("the rules apply", || {
        command_output(certificates.client("psql".as_ref(), port, login).arg("-XcSELECT")).is_ok()
    });
    let run = |words| {
        wait("there is a reader", || cluster.instances_with_role("reader").len() == 1);
        let said = cluster.run_and_capture_output(words);
        assert!(said.contains(": 5 moved, 0 ended"), "{said}");
    };
    let (switchover, upgrade): (&dyn Fn(), &dyn Fn()) = (&|| run("ctl failover"), &|| run("ctl upgrade"));
    certificates.check_under_load(
        port,
        login,
        &[vec![switchover; switchovers], vec![upgrade; upgrades]].concat(),
    );
}

#[test]
fn encrypted_sessions_survive_a_switchover_and_an_upgrade() {
    check_cluster(1, 1);
}

#[test]
fn encrypted_sessions_survive_twenty_switchovers() {
    check_cluster(20, 1);
}

#[test]
fn partial_tls_records_and_key_updates_survive_an_upgrade_with_every_cipher() {
    let (certificates, (port, _reserved)) = (Certificates::new(), reserve_ports());
    let dir = certificates.0.join("data");
    let mut command = Server::command(&dir, port, &["--copies=1", "-credoubt.switchover_wait_ms=60s"]);
    command.args(certificates.settings());
    let server = Server::start_from_command(command, &dir, port);
    let mut clients = redoubt_conformance::CIPHER_SUITES.map(|cipher| OpensslClient::connect(port, cipher));
    clients[..3].iter_mut().for_each(OpensslClient::update_keys);
    clients.iter_mut().for_each(OpensslClient::send_half_of_query);
    let _holder = Client::connect(port).with_setup_sql("SELECT pg_advisory_lock(1, 2)");
    let said =
        Command::new(redoubt_binary()).args(["ctl", "upgrade", "-D"]).arg(&dir).output().expect("it starts");
    assert!(said.stderr.ends_with(b"sessions of the writer: 7 moved, 0 ended\n"), "{said:?}");
    clients.iter_mut().for_each(OpensslClient::finish_query);
    clients[..3].iter_mut().for_each(OpensslClient::update_keys);
    assert_eq!(server.psql("SELECT pg_try_advisory_lock(1, 2)"), "f");
}

#[test]
fn sessions_using_rustls_are_closed_cleanly_in_a_switchover() {
    let certificates = Certificates::new();
    let cluster = Cluster::start_with(1, |_| [certificates.settings(), vec!["--copies=1".into()]].concat());
    let mut earlier = OpensslClient::connect(cluster.server.port, "-tls1_3");
    cluster.server.psql("ALTER SYSTEM SET redoubt.movable_tls = off");
    cluster.server.psql("SELECT pg_reload_conf()");
    let mut later = OpensslClient::connect(cluster.server.port, "-tls1_3");
    later.update_keys();
    let said = cluster.run_and_capture_output("ctl failover");
    assert!(said.contains(": 1 moved, 1 ended") && said.contains("redoubt.movable_tls off"), "{said}");
    later.expect_output("57P01");
    later.expect_output("warning close_notify");
    earlier.update_keys();
}

#[test]
fn moving_sessions_keep_their_advisory_locks_and_terminated_sessions_are_reported() {
    let cluster =
        Cluster::start_with(1, |_| vec!["--copies=1".into(), "-credoubt.switchover_wait_ms=2s".into()]);
    // Listeners are moved first, which delays the move of the lock's holder.
    let _listeners: Vec<_> =
        (0..40).map(|_| cluster.connect_writer().with_setup_sql("LISTEN news")).collect();
    let mut holder = cluster.connect_writer().with_setup_sql("SELECT pg_advisory_lock(1)");
    let mut rival = cluster.connect_instance(2).with_setup_sql("SELECT pg_advisory_lock(2)");
    let ended = [
        ("SELECT pg_advisory_lock(2)", "advisory lock held by a session of the next instance"),
        ("CREATE TEMP TABLE t ()", "temporary objects"),
        ("BEGIN", "still in a transaction after redoubt.switchover_wait_ms"),
    ];
    let ended = ended.map(|(sql, reason)| {
        let mut client =
            cluster.connect_writer().with_setup_sql("SET application_name = jobs").with_setup_sql(sql);
        let pid = client.run("SELECT pg_backend_pid()");
        (client, format!("session ended: pid {pid} \"jobs\" from 127.0.0.1: {reason}"))
    });
    let said = std::thread::scope(|scope| {
        let switchover = scope.spawn(|| cluster.run_and_capture_output("ctl failover"));
        while !switchover.is_finished() {
            rival.assert_result(
                "SELECT CASE WHEN pg_is_in_recovery() THEN false ELSE pg_try_advisory_xact_lock(1) END",
                "f",
            );
        }
        switchover.join().expect("no panic")
    });
    assert!(said.contains("sessions of the writer: 41 moved, 3 ended"), "{said}");
    for (mut client, line) in ended {
        assert!(said.contains(&line), "{said}");
        assert!(client.read_result().is_err_and(|error| error.starts_with("57P01")), "{line}");
    }
    holder.assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}, pg_advisory_unlock(1)"), "instance-2|f|t");
    rival.assert_result("SELECT pg_try_advisory_lock(1)", "t");
}

#[test]
fn an_advisory_lock_survives_a_switchover_whose_new_writer_dies() {
    let cluster = Cluster::start_with(1, |_| vec!["--copies=1".into()]);
    let mut holder =
        cluster.connect_writer().with_setup_sql("SELECT pg_advisory_lock(1)").with_setup_sql("BEGIN");
    let mut tied = cluster.connect_writer().with_setup_sql("CREATE TEMP TABLE t ()");
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.run("ctl failover"));
        assert!(tied.read_result().is_err(), "the writer has begun to step down");
        cluster.kill("instance-2");
        holder.run("COMMIT");
    });
    cluster.connect_writer().assert_result("SELECT pg_try_advisory_lock(1), pg_try_advisory_lock(2)", "f|t");
    holder.assert_result("SELECT pg_advisory_unlock(1)", "t");
}

/// Checks that a list of sessions left over from a switchover (the session manifest) does not affect a later writer.
/// The new writer normally consumes the list. It is left over if the metadata store fails at that moment.
#[test]
fn an_unconsumed_session_manifest_does_not_affect_a_later_writer() {
    let cluster =
        Cluster::start_with(1, |_| vec!["--copies=1".into(), "-credoubt.failover_wait_s=600".into()]);
    let stored = cluster.server.dir.join("meta/metadata/instances/sessions-writer");
    let mut holder =
        cluster.connect_writer().with_setup_sql("SELECT pg_advisory_lock(1)").with_setup_sql("BEGIN");
    let mut tied = cluster.connect_writer().with_setup_sql("CREATE TEMP TABLE t ()");
    let untaken = std::thread::scope(|scope| {
        scope.spawn(|| cluster.run("ctl failover"));
        assert!(tied.read_result().is_err(), "the writer has begun to step down");
        let router = PauseGuard(cluster.server.pid().to_string());
        command_output(Command::new("kill").args(["-STOP", &router.0])).expect("stopped");
        holder.run("COMMIT");
        wait("the manifest is stored", || stored.exists());
        fs::read(&stored).expect("read")
    });
    holder.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    cluster.wait_for_readers();
    fs::write(&stored, untaken).expect("written");
    cluster.kill("instance-2");
    cluster
        .connect_writer()
        .with_setup_sql("SET statement_timeout = '30s'")
        .assert_result("SELECT pg_try_advisory_lock(1)", "t");
}

#[test]
fn a_session_on_a_reader_keeps_its_advisory_lock_during_an_upgrade() {
    let cluster = Cluster::start_with(1, |_| vec!["--copies=1".into()]);
    let mut holder = cluster.connect_reader().with_setup_sql("SELECT pg_advisory_lock(1)");
    let said = cluster.run_and_capture_output("ctl upgrade");
    assert!(said.contains("sessions of instance-2: 1 moved, 0 ended"), "{said}");
    holder.assert_result("SELECT pg_advisory_unlock(1)", "t");
}

#[test]
fn an_upgrade_waits_for_a_writer_that_takes_minutes() {
    let cluster = Cluster::start(1, &["redoubt.switchover_wait_ms=600s"]);
    let mut open = cluster.connect_writer().with_setup_sql("BEGIN");
    let mut upgrade = cluster.command("ctl upgrade").stderr(Stdio::piped()).spawn().expect("it starts");
    let notes = BufReader::new(upgrade.stderr.take().expect("piped")).lines().map_while(Result::ok);
    // The command prints this message every 30 s.
    assert_eq!(
        notes.filter(|note| note.contains("still waiting for instance-1 to hand over")).take(5).count(),
        5
    );
    open.run("COMMIT");
    assert!(upgrade.wait().expect("it ends").success());
    open.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
}

#[test]
fn custom_settings_survive_an_upgrade_but_cannot_override_restricted_ones() {
    let cluster = Cluster::start_with(1, |_| vec!["--copies=1".into(), "-cpgaudit.log=ddl".into()]);
    cluster.server.psql("CREATE USER app");
    let mut session = PsqlSession::start_from_command(cluster.server.psql_command().arg("-Uapp"));
    run_ok(&mut session, "SET pgaudit.log = none; SET rds.logical_replication = yes;");
    cluster.server.psql("ALTER SYSTEM SET shared_preload_libraries = pgaudit");
    assert!(cluster.command("ctl upgrade").status().expect("it starts").success());
    assert_eq!(
        run_ok(&mut session, "SHOW pgaudit.log; SHOW rds.logical_replication; SHOW wal_level;"),
        "ddl yes replica"
    );
}
