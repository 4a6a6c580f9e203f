//! Tests the limits on the processes and the lifetime of branches and moments.

use super::{
    ROWS, assert_refused, branch, folder_count, list, open_session, process_ids, query, start_parent, states,
    try_branch, try_query,
};
use crate::{DataDir, archive_folder, run_redoubt, set_and_reload, wait_until};
use std::process::Command;

#[test]
fn an_idle_branch_makes_room_and_a_busy_one_does_not() {
    let home = DataDir::new("running");
    let (server, dir) = (start_parent(&home, &["redoubt.max_running_branches=1"]), &home.0);
    ["a", "b"].into_iter().for_each(|name| branch(dir, &["create", name]));
    query(&server, "a", "SET synchronous_commit = off; INSERT INTO t VALUES (2)");
    let mut session = open_session(&server, "b");
    assert_eq!(states(dir), "a:idle b:running");
    set_and_reload(&server, "redoubt.branch_idle_timeout", "1s");
    // The refusal comes after a wait that is longer than the timeout.
    assert_refused(try_query(&server, "a", ROWS), "redoubt.max_running_branches");
    assert_eq!(session.run("SELECT;"), "00000");
    branch(dir, &["reset", "b"]);
    assert_eq!(query(&server, "a", ROWS), "1,2");
    wait_until("the idle branch stops", || states(dir) == "a:idle b:idle");
    assert_eq!(process_ids(dir), [""; 0]);
}

#[test]
fn the_process_that_builds_a_branch_serves_a_prompt_login() {
    let home = DataDir::new("prompt");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    branch(dir, &["create", "b"]);
    // On a slow machine the process may stop before the login.
    let keeps_its_process = |_| {
        branch(dir, &["reset", "b"]);
        let builders = process_ids(dir);
        assert_eq!(query(&server, "b", ROWS), "1");
        process_ids(dir).iter().any(|id| builders.contains(id))
    };
    assert!((0..5).any(keeps_its_process));

    branch(dir, &["reset", "b"]);
    set_and_reload(&server, "work_mem", "9MB");
    assert_eq!(query(&server, "b", "SHOW work_mem"), "9MB");
    set_and_reload(&server, "work_mem", "10MB");
    assert_eq!(query(&server, "b", "SHOW work_mem"), "9MB");
}

#[test]
fn a_reset_leaves_no_more_processes_than_the_limit() {
    let home = DataDir::new("reset-limit");
    let (server, dir) = (start_parent(&home, &["redoubt.max_running_branches=1"]), &home.0);
    ["a", "b"].into_iter().for_each(|name| branch(dir, &["create", name]));
    let _session = open_session(&server, "b");
    branch(dir, &["reset", "a"]);
    assert_eq!(states(dir), "a:idle b:running");
    assert_refused(try_query(&server, "a", ROWS), "redoubt.max_running_branches");
}

#[test]
fn a_hung_branch_is_killed_by_a_login_a_drop_and_a_stop() {
    let home = DataDir::new("hung");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    let hang = || {
        assert!(
            Command::new("kill").arg("-STOP").args(process_ids(dir)).status().expect("kill runs").success()
        )
    };
    ["a", "b"].into_iter().for_each(|name| branch(dir, &["create", name]));
    query(&server, "a", "INSERT INTO t VALUES (2)");
    wait_until("the unused branch stops", || states(dir) == "a:running b:idle");
    hang();
    assert_eq!(query(&server, "a", ROWS), "1,2");
    hang();
    branch(dir, &["drop", "a"]);
    assert_eq!(folder_count(dir), 1);
    query(&server, "b", ROWS);
    hang();
    assert_eq!(server.stop(), Some(0));
    wait_until("the processes are gone", || process_ids(dir).is_empty());
}

#[test]
fn a_branch_that_is_often_started_stays_small() {
    let home = DataDir::new("small");
    let (server, dir) = (start_parent(&home, &["redoubt.max_running_branches=1"]), &home.0);
    ["a", "b"].into_iter().for_each(|name| branch(dir, &["create", name]));
    for name in ["a", "b"].repeat(25) {
        query(&server, name, "UPDATE t SET n = n + 1");
    }
    assert_eq!(query(&server, "a", ROWS), "26");
    assert!(list(dir)[1]["own_bytes"].as_u64().is_some_and(|bytes| bytes < 16 << 20), "{:?}", list(dir));
}

#[test]
fn a_hundred_idle_branches_need_no_process_and_little_disk() {
    const COUNT: usize = 100;
    const MAX_BYTES: u64 = 20_000_000;
    let home = DataDir::new("hundred");
    let (server, dir) = (start_parent(&home, &["redoubt.branch_idle_timeout=1s"]), &home.0);
    // A branch that copied the database would be over the limit.
    server.psql("CREATE TABLE large AS SELECT gen_random_uuid() a, gen_random_uuid() b FROM generate_series(1, 1000000)");
    // The first request may only wait for the backup that the server began at its start.
    for _ in 0..2 {
        run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    }
    for number in 0..COUNT {
        let name = format!("b{number}");
        server.psql(&format!("UPDATE t SET n = {number}"));
        branch(dir, &["create", &name]);
        assert_eq!(query(&server, &name, "UPDATE t SET n = -n RETURNING -n"), number.to_string());
    }
    wait_until("the processes end", || process_ids(dir).is_empty());
    let branches = list(dir);
    assert_eq!((branches.len(), folder_count(dir)), (COUNT, COUNT));
    for row in &branches {
        assert!(
            row["state"] == "idle" && row["own_bytes"].as_u64().is_some_and(|bytes| bytes <= MAX_BYTES),
            "{row}"
        );
    }
    // du counts a file with several links once, where it meets it first.
    let du = Command::new("du").arg("-sB1").arg(archive_folder(dir)).arg(dir.join("branches")).output();
    let sizes = String::from_utf8(du.expect("du runs").stdout).expect("text");
    let bytes = sizes.lines().nth(1).and_then(|line| line.split_once('\t')?.0.parse::<u64>().ok());
    assert!(bytes.is_some_and(|bytes| bytes <= COUNT as u64 * MAX_BYTES), "{sizes}");
    println!("{sizes}");
    assert_eq!(query(&server, "b7", ROWS), "-7");
}

#[test]
fn an_expired_branch_ends_its_sessions_and_frees_its_name() {
    let home = DataDir::new("expiry");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    branch(dir, &["create", "kept", "--expires", "3 days"]);
    // On a slow machine a branch may expire before its first session.
    let has_session = |seconds: &u32| {
        try_branch(dir, &["create", "b", "--expires", &format!("{seconds} seconds")]).is_ok()
            && try_query(&server, "b", "SELECT pg_sleep(600)")
                .is_err_and(|error| error.contains("terminating"))
    };
    assert!([3, 10, 60].iter().any(has_session));
    assert_refused(try_query(&server, "b", ROWS), "does not exist");
    wait_until("its files go", || folder_count(dir) == 1);
    wait_until("the other branch stops", || states(dir) == "kept:idle");
    branch(dir, &["create", "b"]);
}

#[test]
fn moments_are_shared_limited_and_dropped_when_idle() {
    let home = DataDir::new("moments");
    let (server, dir) = (start_parent(&home, &["redoubt.max_moments=1"]), &home.0);
    let [first, second] =
        [2, 3].map(|n| server.psql(&format!("INSERT INTO t VALUES ({n}); COMMIT; SELECT pg_switch_wal()")));
    assert_eq!(query(&server, &first, ROWS), "1,2");
    let (mut session, ids) = (open_session(&server, &first), process_ids(dir));
    assert_eq!((query(&server, &first, ROWS), process_ids(dir), ids.len()), ("1,2".into(), ids.clone(), 1));
    assert_refused(try_query(&server, &second, ROWS), "redoubt.max_moments");
    assert_eq!(session.run("SELECT;"), "00000");
    drop(session);
    assert_eq!((query(&server, &second, ROWS), states(dir)), ("1,2,3".into(), String::new()));
    set_and_reload(&server, "redoubt.branch_idle_timeout", "1s");
    wait_until("the moments go", || folder_count(dir) == 0 && process_ids(dir).is_empty());
}

#[test]
fn concurrent_logins_start_one_process() {
    let home = DataDir::new("crowd");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    branch(dir, &["create", "b"]);
    wait_until("the unused branch stops", || process_ids(dir).is_empty());
    let moment = server.psql("SELECT pg_switch_wal()");
    std::thread::scope(|scope| {
        for name in ["b", &moment].repeat(5) {
            let server = &server;
            scope.spawn(move || assert_eq!(query(server, name, ROWS), "1"));
        }
    });
    assert_eq!(process_ids(dir).len(), 2);
}
