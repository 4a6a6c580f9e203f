//! Tests the resources that containers and systemd units limit: tasks (threads and processes) and memory.

use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, read_metrics, redoubt_binary, report_skipped, scratch_dir, unused_port};
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn a_limit_on_threads_fails_statements_and_not_the_server() {
    let (home, port, metrics_port) = (scratch_dir("threads"), unused_port(), unused_port());
    let (dir, binary) = (home.join("data"), home.join("redoubt"));
    fs::hard_link(redoubt_binary(), &binary)
        .or_else(|_| fs::copy(redoubt_binary(), &binary).map(drop))
        .expect("copied");
    // The limit does not apply to root.
    let user = Some(rustix::process::getuid().as_raw()).filter(|own| *own > 0).unwrap_or(65534);
    std::os::unix::fs::chown(&home, Some(user), None).expect("given away");
    let (mut command, address) =
        (Command::new(&binary), format!("-credoubt.metrics_address=127.0.0.1:{metrics_port}"));
    command
        .args(Server::command(&dir, port, &["--copies=1", &address]).get_args())
        .uid(user)
        .current_dir(&home);
    let server = Server::start_from_command(command, &dir, port);
    server.psql("CREATE TABLE t (i int)");
    // Use more sessions than the server will have threads for.
    let crowd = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("it runs").count().min(90);
    let limited =
        Command::new("prlimit").args(["--nproc=1", &format!("--pid={}", server.pid())]).uid(user).status();
    assert!(limited.expect("prlimit runs").success());

    let mut holder = RawClient::open_session(port);
    holder.query("BEGIN; LOCK t");
    let mut waiters: Vec<_> = (0..crowd).map(|_| RawClient::open_session(port)).collect();
    let stubborn =
        b"DO 'BEGIN LOOP BEGIN PERFORM FROM t; EXIT; EXCEPTION WHEN OTHERS THEN END; END LOOP; END'\0";
    assert!(waiters.iter_mut().all(|waiter| waiter.send(b'Q', stubborn)));
    assert_eq!(server.psql("SELECT 1"), "1");
    read_metrics(metrics_port, ["redoubt_sessions"]).expect("it is still monitored");
    assert_eq!(holder.query("COMMIT")[0].kind, b'C');
    let failures = waiters
        .iter_mut()
        .map(|waiter| waiter.read_until_ready().remove(0))
        .filter(|first| first.kind == b'E');
    let codes: Vec<_> = failures.filter_map(|error| error.error_field(b'C')).collect();
    assert!(!codes.is_empty() && codes.iter().all(|code| code == "53000"), "{codes:?}");
    assert!(waiters.iter_mut().all(|waiter| waiter.query("TABLE t")[0].kind == b'T'));

    // A statement that waits for its client also occupies a thread. Add such statements until no thread is left for the
    // lock holder.
    let mut copying = waiters.iter_mut();
    while holder.query("SELECT FROM pg_stat_activity WHERE query ~ '^COPY' AND state = 'idle'")[1].kind
        != b'D'
    {
        let next = copying.next().expect("it has fewer threads");
        next.send(b'Q', b"COPY t FROM STDIN\0");
        assert_eq!(next.receive().expect("an answer").kind, b'G');
    }
}

#[test]
fn as_pid_1_the_server_reaps_zombies_and_forwards_signals() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--pid", "--kill-child", "--mount-proc", "sh", "-c"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("a server as process 1", "no namespace for processes can be made");
    }
    let (dir, port, mut command) = (scratch_dir("init").join("data"), unused_port(), unshare());
    // The server inherits a child process that exits during startup.
    command.arg(r#"until [ -e "$3" ]; do sleep 0.1; done & exec "$0" "$@""#).arg(redoubt_binary());
    command.args(Server::command(&dir, port, &["--copies=1"]).get_args());
    let server = Server::start_from_command(command, &dir, port);
    let (first, deadline) = (child_processes(server.pid())[0].0, Instant::now() + Duration::from_secs(60));
    while child_processes(first).iter().any(|(_, stat)| stat.contains("(sh)")) {
        assert!(Instant::now() < deadline, "{:?}", child_processes(first));
    }
    assert!(Command::new("kill").arg(first.to_string()).status().expect("kill runs").success());
    while !child_processes(server.pid()).is_empty() {
        assert!(Instant::now() < deadline, "it does not stop");
    }
    assert!(Server::read_log(&dir).contains("stopping"));
}

/// Returns the children of a process, each with its line from `/proc/PID/stat`.
fn child_processes(parent: u32) -> Vec<(u32, String)> {
    let child = |entry: fs::DirEntry| {
        let (pid, stat) =
            (entry.file_name().to_str()?.parse().ok()?, fs::read_to_string(entry.path().join("stat")).ok()?);
        (stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse() == Ok(parent)).then_some((pid, stat))
    };
    fs::read_dir("/proc").expect("mounted").flatten().filter_map(child).collect()
}

#[test]
fn instances_leave_memory_to_nodes_in_other_processes() {
    let [alone, beside, halved] = [&[][..], &["--processes"], &["--processes", "--readers=1"]].map(|mode| {
        let port = redoubt_conformance::unused_port_range(5);
        let server =
            Server::start_with(&scratch_dir("limit").join("data"), port, &[mode, &["--copies=1"]].concat());
        let limit = server.psql("SELECT setting FROM pg_settings WHERE name = 'redoubt.memory_limit'");
        assert_eq!(server.stop(), Some(0));
        limit.parse::<f64>().expect("kilobytes")
    });
    assert_eq!([beside, 2.0 * halved].map(|limit| (limit / alone * 80.0).round() as u32), [65; 2]);
}
