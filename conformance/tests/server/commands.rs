//! Tests the everyday commands, including the habits and mistakes of a user who knows `pg_ctl`.

mod status;

use redoubt_conformance::members::{self, MemberProcess};
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port_range};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// A shell in an empty directory, with `PGDATA=data`.
struct Shell(PathBuf);

impl Shell {
    fn new() -> Self {
        Self(scratch_dir("commands"))
    }

    fn start(&self, name: &str, arguments: &str) -> Server {
        Server::start_with(
            &self.0.join(name),
            unused_port_range(6),
            &Vec::from_iter(arguments.split_whitespace()),
        )
    }

    /// Runs a command line, and returns its exit code and its combined stdout and stderr.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let mut bash = Command::new("bash");
        bash.arg("-c").arg(format!("redoubt() {{ \"$0\" \"$@\"; }}; exec 2>&1; {line}"));
        bash.arg(fs::canonicalize(redoubt_binary()).expect("the binary exists"));
        let output = bash.current_dir(&self.0).env("PGDATA", "data").output().expect("bash runs");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into())
    }

    #[track_caller]
    fn check(&self, line: &str, code: i32, expect: &str) -> String {
        let (ended, said) = self.run(line);
        assert!(ended == Some(code) && said.contains(expect), "{line}: {ended:?}\n{said}");
        said
    }

    #[track_caller]
    fn wait_for(&self, line: &str, expect: &str) -> String {
        let begun = Instant::now();
        loop {
            let (_, said) = self.run(line);
            if said.contains(expect) {
                return said;
            }
            assert!(begun.elapsed() < Duration::from_secs(120), "{line}: no {expect:?} in\n{said}");
            std::thread::park_timeout(Duration::from_millis(100));
        }
    }

    #[track_caller]
    fn check_reload(&self, server: &Server) {
        let dir = server.dir.display();
        self.check(
            &format!("echo work_mem=7MB >>{dir}/postgresql.conf; redoubt reload -D {dir}"),
            0,
            "server signaled",
        );
        self.wait_for(
            &format!("psql -X -h 127.0.0.1 -p {} -U postgres -c 'SHOW work_mem'", server.port),
            "7MB",
        );
    }
}

#[test]
fn a_wrong_command_gets_a_helpful_hint() {
    let shell = Shell::new();
    for (line, hint) in [
        ("redoubt stpo", "try 'redoubt stop'"),
        ("redoubt initdb -D data", "the first 'redoubt start"),
        ("redoubt promote", "try 'redoubt ctl promote'"),
        ("redoubt failover", "try 'redoubt ctl failover'"),
        ("redoubt node list", "try 'redoubt ctl node list'"),
        ("redoubt ctl restore", "try 'redoubt restore'"),
        ("redoubt ctl snapshot delete s", "try 'redoubt ctl snapshot drop'"),
        ("redoubt ctl snapshot -D data", "comes first: create, list, drop"),
        ("redoubt ctl clone -D new", "--from DIR -D NEW_DIR"),
        ("redoubt start -l log", "stays in the foreground"),
        ("redoubt -D data start", "the command comes first"),
        ("redoubt status .", "specify the directory with -D"),
        ("PGDATA= redoubt backup", "or set PGDATA"),
        ("redoubt restore --from old", "PGDATA is not read here"),
        ("redoubt ctl backup destroy", "--from <LOCATION>"),
    ] {
        assert!(!shell.check(line, 2, hint).contains("similar"), "{line}");
    }
    assert!(!shell.check("redoubt writer --help", 0, "--exclusive").contains("--processes"));
    shell.check("redoubt ctl snapshot list -D slip", 1, "\"slip\" does not exist");
    shell.check("redoubt status", 4, "PGDATA: directory \"data\" holds no cluster");
    shell.check("redoubt ctl failover -D slip", 1, "redoubt: directory \"slip\" holds no cluster");
}

#[test]
fn a_postgresql_data_directory_is_not_modified() {
    let shell = Shell::new();
    shell.check("mkdir data; echo 15 >data/PG_VERSION", 0, "");
    for words in ["start", "stop", "reload", "backup", "ctl token postgres", "ctl clone new"] {
        shell.check(&format!("redoubt {words}"), 1, "PGDATA: directory \"data\" is a PostgreSQL data");
    }
    assert_eq!(shell.run("find . -mindepth 1").1, "./data\n./data/PG_VERSION\n");
}

#[test]
fn an_embedded_server_is_backed_up_reloaded_and_stopped() {
    let shell = Shell::new();
    let server = shell.start("data", "--copies=1 --init-archive");
    shell.check(&format!("redoubt start -p {}", server.port), 1, "is running already");
    shell.check("redoubt backup", 0, "base backup done");
    shell.check("redoubt ctl backup drill", 0, "proven");
    assert!(shell.check("redoubt status", 0, "VDL 0/").starts_with("healthy"));
    shell.check("redoubt ctl snapshot list", 0, "no snapshots");
    shell.check("redoubt ctl snapshot create monday >/dev/null; redoubt ctl snapshot list", 0, "\nmonday  2");
    shell.check("redoubt ctl clone --from data -D new --copies 1", 0, "redoubt start -D new");
    // These commands also work without `ctl`.
    shell.check("redoubt backup list", 0, "restorable from");
    shell.check("redoubt snapshot list", 0, "\nmonday  2");
    shell.check("redoubt --detailed-exit-codes clone --from data -D short --copies 1", 0, "start -D short");
    shell.check("redoubt ctl failover", 1, "--readers is running in \"data\"\n");

    shell.check_reload(&server);
    shell.check("echo work_men=1 >>data/postgresql.conf; redoubt reload", 1, "work_men");
    shell.check("redoubt status", 0, "the configuration does not load");
    shell.check("sed -i /work_men/d data/postgresql.conf", 0, "");

    // The lock files of a copied directory contain the process ID of the original server.
    for copy in ["cp", "ln"] {
        let files = format!(
            "for file in REDOUBT_VERSION .lock volume/.lock; do {copy} data/$file {copy}/$file; done"
        );
        shell.check(
            &format!("mkdir -p {copy}/volume; {files}; redoubt stop -D {copy}"),
            1,
            "no server is running",
        );
    }
    shell.check("redoubt stop -m smart", 1, "not supported");
    server.psql("SELECT");
    shell.check("redoubt -D data -m fast -w stop", 0, "server stopped");
    assert!(!members::is_running(server.pid()));
    assert_eq!(server.stop(), Some(0));
    assert!(shell.check("redoubt status", 3, "redoubt start -D data").starts_with("stopped"));
    // Another program that has the argument `start` and a lock file open must not be mistaken for the server.
    shell.check(r#"echo '"$1" stop; exit' >start; bash start "$0" <data/.lock"#, 1, "no server is running");
    for words in ["stop", "reload", "backup", "ctl status", "ctl check", "ctl failover"] {
        let said = shell.check(
            &format!("redoubt --detailed-exit-codes {words}"),
            10,
            "no server is running in \"data\"",
        );
        assert!(!said.contains("os error"), "{said}");
    }

    let server = shell.start("data", "-credoubt.archive_location=postgresql.conf/archive");
    let said = shell.wait_for("redoubt ctl status", "archiving fails");
    assert!(said.starts_with("degraded") && !said.contains("proven"), "{said}");
    assert_eq!(members::cluster_status(&server.dir)["verdict"], "degraded");
    shell.check("redoubt stop -m immediate", 0, "server stopped");
    assert_eq!(server.stop(), Some(128 + 9));
}

#[test]
fn missing_members_are_reported_and_manually_started_ones_are_stopped() {
    let shell = Shell::new();
    let server = shell.start("data", "--copies=3 --processes --readers=1 -credoubt.writer_lease_ms=60s");
    shell.wait_for("redoubt status", "healthy");
    shell.check_reload(&server);
    shell.check("redoubt ctl reload", 0, "server signaled");
    shell.check("redoubt backup", 1, "set it in postgresql.conf");
    for (member, remedy) in
        [("instance-2", "redoubt reader --id 2 -D data"), ("node-3", "redoubt node --id 3 -D data")]
    {
        members::send_signal(&server.dir, member, "-TERM");
        assert!(shell.wait_for("redoubt status", remedy).starts_with("degraded"));
    }
    members::send_signal(&server.dir, "node-2", "-TERM");
    assert!(shell.wait_for("redoubt status", "node 2 does not answer").starts_with("unavailable"));
    shell.wait_for("grep -c 'has ended' data.log", "3");
    let _by_hand = [["node", "--id=2"], ["node", "--id=3"], ["reader", "--id=2"]]
        .map(|words| MemberProcess::run(&server.dir, &words));
    shell.wait_for("redoubt status", "healthy");
    let pids = ["node-1", "node-2", "node-3", "instance-1", "instance-2"]
        .map(|member| members::member_pid(&server.dir, member));
    // The storage nodes are stopped only after the instances, even with `-W` (no waiting).
    members::send_signal(&server.dir, "instance-2", "-STOP");
    shell.check("redoubt stop -W -t 0", 1, &format!("process {} has not stopped", pids[4]));
    members::send_signal(&server.dir, "instance-2", "-CONT");
    shell.check("redoubt ctl stop", 0, "server stopped");
    assert!(!pids.iter().any(|pid| members::is_running(pid.parse().expect("a number"))));
    shell.check("redoubt ctl status", 0, "redoubt start --processes -D data");
}

#[test]
fn deleting_lock_files_does_not_allow_a_second_process() {
    let shell = Shell::new();
    for (name, layout, members) in
        [("embedded", "", &[][..]), ("processes", "--processes", &["node --id 1", "writer --exclusive"][..])]
    {
        let server = shell.start(name, &format!("--copies=1 {layout}"));
        let start = format!("start {layout} -p {} -cunix_socket_directories=", unused_port_range(6));
        for words in [&*start].iter().chain(members) {
            let line = format!(
                "find {name} -name .lock -delete; timeout 60 \"$0\" --detailed-exit-codes {words} -D {name}"
            );
            shell.check(&line, 12, "redoubt: ");
        }
        shell.check(&format!("redoubt salvage --from {name} -D salvaged"), 1, "in use by another process");
        server.psql("CREATE TABLE t ()");
        shell.check(&format!("find {name} -name .lock -delete; redoubt stop -D {name}"), 0, "server stopped");
        assert_eq!(server.stop(), Some(0));
    }
}

#[test]
fn commands_work_on_a_paused_cluster_and_its_standby() {
    let shell = Shell::new();
    let primary = shell.start(
        "data",
        "--copies=1 --processes --init-archive -credoubt.pause_after_s=1 -credoubt.writer_lease_ms=60s",
    );
    shell.check("redoubt backup && redoubt restore --from data -D far --standby --copies 1", 0, "");
    let standby = shell.start("far", "");
    shell.wait_for("redoubt status -D far", "healthy: the standby");
    shell.check_reload(&standby);
    shell.check("redoubt backup -D far", 1, "this is a standby");
    shell.wait_for("redoubt status", "paused");
    shell.check("redoubt reload && redoubt status", 0, "paused");
    shell.check("redoubt stop && redoubt stop -D far && redoubt status -D far", 3, "redoubt start -D far");
    assert_eq!([primary.stop(), standby.stop()], [Some(0); 2]);
}

#[test]
fn a_mistyped_setting_causes_a_warning() {
    let server = Shell::new().start("data", "--copies=1 -credoubt.io_metod=auto");
    let check = |options: &str, sql: &str, nearest: &[&str]| {
        let output =
            server.psql_command().env("PGOPTIONS", options).args(["-c", sql]).output().expect("psql runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{sql}: {said}");
        assert_eq!(
            Vec::from_iter(said.lines().filter_map(|line| line.rsplit('"').nth(1))),
            nearest,
            "{sql}: {said}"
        );
    };
    check("", "SET redoubt.read_consistency = session; SET my.own = 1; SET redoubts.x = 1", &[]);
    check(
        "",
        "SET redoubt.read_consistancy = session; SHOW redoubt.read_consistancy",
        &["redoubt.read_consistency"],
    );
    check("", "SELECT set_config('Redoubt.Executer', 'row', true)", &["redoubt.executor"]);
    let for_each_row =
        "BEGIN; SELECT set_config('redoubt.executer', n::text, true) FROM generate_series(1, 3) n; ROLLBACK;";
    check("", &for_each_row.repeat(2), &["redoubt.executor"]);
    check("", "SET redoubt.work_mem = 1", &["work_mem"]);
    check("-c redoubt.executer=row", "SELECT", &["redoubt.executor"]);
    check("", "CREATE FUNCTION f() RETURNS int SET redoubt.executer = 'row' RETURN 1", &["redoubt.executor"]);
    check("", "ALTER SYSTEM SET redoubt.io_metod = auto", &["redoubt.io_method"]);
    check("", "ALTER ROLE postgres SET redoubt.executer = 'row'", &["redoubt.executor"]);
    check("", "SELECT f()", &["redoubt.executor"]);
}

#[test]
fn stop_warns_of_commits_that_are_not_archived() {
    let shell = Shell::new();
    shell.check("mkdir disk", 0, "");
    let options = "--copies=1 -carchive_mode=on -credoubt.archive_location=../disk/archive";
    let server = shell.start("data", options);
    shell.check("redoubt backup && mv disk away", 0, "");
    server.psql("CREATE TABLE t AS SELECT 1");
    shell.check("redoubt stop -s", 0, "could not be archived, and a restore would lack them");
    drop(server);
    shell.check("rm -rf disk && mv away disk", 0, "");
    let _server = shell.start("data", options);
    assert_eq!(shell.check("redoubt backup >/dev/null && redoubt stop", 0, ""), "server stopped\n");
}

#[test]
fn stop_warns_if_the_writer_did_not_finish_archiving() {
    let (shell, warning) = (Shell::new(), "a restore may lack its last commits");
    let options = "--copies=1 -carchive_mode=on";
    shell.start("data", options).kill();
    assert!(shell.run("redoubt stop").1.contains(warning));
    let _server = shell.start("data", options);
    shell.check("redoubt stop --mode immediate", 0, warning);
    let _server = shell.start("data", options);
    assert_eq!(shell.check("redoubt backup >/dev/null && redoubt stop", 0, ""), "server stopped\n");
    assert!(!shell.run("redoubt stop").1.contains(warning));
}

#[test]
fn restart_applies_settings_to_an_embedded_server() {
    let shell = Shell::new();
    let server = shell.start("data", "--copies=1 -cshared_preload_libraries=pg_stat_statements");
    server.psql("CREATE EXTENSION pg_stat_statements");
    server.psql("ALTER SYSTEM SET max_connections = 77");
    let mut session = redoubt_conformance::raw_client::RawClient::open_session(server.port);
    shell.check("redoubt restart", 0, "1 moved, 0 ended\nserver restarted");
    let sql = "SELECT current_setting('max_connections') || calls FROM pg_stat_statements WHERE query LIKE 'ALTER%'";
    assert_eq!(session.query(sql)[1].row_values(), [Some(&b"771"[..])]);
}
