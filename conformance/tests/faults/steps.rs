//! Tests that every multi-step operation can be finished or undone after a kill or a full disk at each of its steps,
//! and that it does not begin without enough free space. The server reports its steps (`src/progress.rs`).
//! `CASE=backtrack`, for example, runs only the cases whose names contain that word.

mod fixture;

use crate::TestFileSystem;
use Fault::{FullDisk, FullDiskThenKill, Kill};
use fixture::{Fixture, SharedSetup};
use redoubt_conformance::{PsqlSession, Server, unused_port};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    /// The disk is full. Space is freed once the operation has ended or reports that it is waiting.
    FullDisk,
    /// The disk is full, and the operation that is waiting for space is killed before any is freed.
    FullDiskThenKill,
}

struct Operation {
    name: &'static str,
    /// The command line, with the placeholders of [`Fixture::command`].
    command: &'static str,
    /// The names of the operation's steps, in order. They are given as up to two space-separated lists, which are
    /// concatenated.
    step_lists: [&'static str; 2],
    faults: [Fault; 2],
    /// An amount of free disk space, beyond the disk's reserve, that is too small for the operation. With only this
    /// much, the operation must be rejected.
    insufficient_space_mb: i64,
    /// Whether the operation runs in the server. If so, a kill that the test injects must hit the server as well as the
    /// command.
    runs_in_server: bool,
    prepare: fn(&mut Fixture),
    /// Does what an operator would do after the fault, and checks the result.
    recover: fn(&mut Fixture, &Operation),
}

/// The final steps of all commands that build a directory in a temporary location and then move it into place.
const MOVE_STEPS: &str = "directory-filled directory-finished directory-partly-moved directory-moved";

const RESTORE_OPERATION: Operation = Operation {
    name: "restore",
    command: "restore --from SOURCE -D TARGET LAYOUT",
    step_lists: ["directory-marked pages-read volume-made volume-filled", MOVE_STEPS],
    faults: [Kill, FullDisk],
    insufficient_space_mb: 4,
    runs_in_server: false,
    prepare: |_| (),
    recover: retry_cluster_creation,
};

const BACKTRACK_OPERATION: Operation = Operation {
    name: "backtrack",
    command: "backtrack --name p -D TARGET",
    step_lists: [
        "cluster-stopped volume-opened",
        "pages-read backtrack-marked backtrack-partly-written backtrack-written",
    ],
    prepare: Fixture::start_primary_and_standby,
    recover: finish_backtrack,
    ..RESTORE_OPERATION
};

const OPERATIONS: [Operation; 9] = [
    Operation {
        name: "creation",
        command: "start -D TARGET LAYOUT SERVING",
        step_lists: ["directory-marked directory-configured volume-made directory-filled", ""],
        runs_in_server: true,
        recover: restart_and_check_target,
        ..RESTORE_OPERATION
    },
    RESTORE_OPERATION,
    Operation {
        name: "clone",
        command: "ctl clone TARGET -D SOURCE LAYOUT",
        step_lists: ["directory-marked origin-made volume-made volume-filled", MOVE_STEPS],
        ..RESTORE_OPERATION
    },
    Operation {
        name: "standby",
        command: "restore --standby --from SOURCE -D TARGET LAYOUT",
        step_lists: ["directory-marked origin-made", MOVE_STEPS],
        ..RESTORE_OPERATION
    },
    Operation {
        name: "salvage",
        command: "salvage --from SOURCE -D TARGET LAYOUT",
        step_lists: ["directory-marked volume-made volume-filled", MOVE_STEPS],
        ..RESTORE_OPERATION
    },
    BACKTRACK_OPERATION,
    Operation {
        name: "undoing",
        faults: [Kill, FullDiskThenKill],
        recover: undo_backtrack,
        ..BACKTRACK_OPERATION
    },
    Operation {
        name: "upgrade",
        command: "upgrade-postgres --to 18 -D TARGET",
        step_lists: ["cluster-stopped volume-opened", "upgrade-prepared upgrade-committed"],
        // The operation needs less space than the nodes may free in the meantime.
        insufficient_space_mb: -64,
        recover: finish_upgrade,
        ..BACKTRACK_OPERATION
    },
    Operation {
        name: "promotion",
        command: "ctl promote -D TARGET",
        step_lists: [
            "promotion-sessions-ended promotion-origin-saved volume-made volume-filled",
            "promotion-volume-made promotion-done",
        ],
        runs_in_server: true,
        prepare: Fixture::start_standby_in_target,
        recover: finish_promotion,
        ..RESTORE_OPERATION
    },
];

/// A query that summarizes the test table, to distinguish its current state from its state at the restore point.
const ROWS_QUERY: &str = "SELECT count(*), sum(n), sum(length(bytes)) FROM t";
const CURRENT_QUERY_RESULT: &str = "2500|6250000|4480000";
const RESTORE_POINT_QUERY_RESULT: &str = "5000|12502500|8960000";

fn restart_and_check_target(stage: &mut Fixture, _: &Operation) {
    stage.kill_processes_using_target_dir();
    assert_eq!(stage.server().psql("CREATE TABLE t AS SELECT 1; TABLE t"), "1");
    assert!(!stage.target_dir.join("REDOUBT_UNFINISHED").exists());
}

fn retry_cluster_creation(stage: &mut Fixture, work: &Operation) {
    if !stage.target_dir.join("REDOUBT_VERSION").exists() {
        if stage.target_dir.read_dir().expect("a directory").next().is_some() {
            let said = stage.run("start -D TARGET LAYOUT SERVING").expect_err("half of a cluster");
            assert!(said.contains("repeat it"), "{said}");
        }
        stage.run(work.command).expect("repeated");
        assert!(!stage.target_dir.join("unfinished-restore").exists());
    }
    assert_eq!(stage.server().psql(ROWS_QUERY), CURRENT_QUERY_RESULT);
}

fn finish_backtrack(stage: &mut Fixture, work: &Operation) {
    run_backtrack_and_check(stage, work.command, RESTORE_POINT_QUERY_RESULT);
}

fn undo_backtrack(stage: &mut Fixture, _: &Operation) {
    run_backtrack_and_check(
        stage,
        &format!("backtrack -D TARGET --lsn {}", stage.lsn_before_operation),
        CURRENT_QUERY_RESULT,
    );
}

fn run_backtrack_and_check(stage: &mut Fixture, command: &str, expected: &str) {
    let shown = [
        Some(stage.query_standby(ROWS_QUERY)),
        stage.server_if_alive().map(|server| server.psql(ROWS_QUERY)),
    ];
    assert!(
        shown.iter().flatten().all(|rows| rows == CURRENT_QUERY_RESULT || rows == RESTORE_POINT_QUERY_RESULT),
        "{shown:?}"
    );
    stage.run(command).expect("backtracked");
    assert_eq!(stage.query_both(ROWS_QUERY), [expected; 2]);
}

fn finish_upgrade(stage: &mut Fixture, work: &Operation) {
    assert_eq!(stage.server().psql(ROWS_QUERY), CURRENT_QUERY_RESULT);
    stage.run(work.command).expect("upgraded");
    let answers =
        stage.query_both(&format!("{ROWS_QUERY}; SELECT left(current_setting('server_version'), 2)"));
    assert_eq!(answers, [(); 2].map(|()| format!("{CURRENT_QUERY_RESULT}\n18")));
}

fn finish_promotion(stage: &mut Fixture, work: &Operation) {
    if stage.server().psql("SELECT pg_is_in_recovery()") == "t" {
        assert!(stage.run(work.command).expect("promoted").contains("nothing is lost"));
    }
    stage.run("ctl detach -D TARGET").expect("detached");
    assert_eq!(stage.server().psql(&format!("CREATE TABLE more (); {ROWS_QUERY}")), CURRENT_QUERY_RESULT);
}

impl Operation {
    fn step_names(&self) -> Vec<&'static str> {
        self.step_lists.iter().flat_map(|steps| steps.split_whitespace()).collect()
    }

    /// Checks that an operation without enough disk space is rejected and ends no session. Also checks that, with
    /// enough space, the operation goes through its listed steps.
    fn check_space_requirement(&self, setup: &SharedSetup) {
        let mut stage = setup.fixture(self.prepare);
        let mut session = stage.server_if_alive().map(PsqlSession::start);
        assert!(session.iter_mut().all(|session| session.run("SELECT;") == "00000"));
        let filling = setup.fill_disk(self.insufficient_space_mb);
        let said = stage.run(self.command).expect_err("no room");
        assert!(said.contains("not enough space"), "{said}");
        assert!(session.iter_mut().all(|session| session.run("SELECT;") == "00000"));
        drop((filling, session));
        assert_eq!(stage.run_without_faults(self.command), self.step_names());
        (self.recover)(&mut stage, self);
    }

    fn check_fault_at_step(&self, setup: &SharedSetup, step: &str, accident: Fault) {
        let mut stage = setup.fixture(self.prepare);
        let mut running = stage.run_until_step(self.command, step);
        let filling = (accident != Kill).then(|| setup.disk.fill_leaving_free(0));
        if filling.is_some() {
            stage.resume_until_blocked(&mut running);
        }
        if accident != FullDisk {
            if self.runs_in_server {
                stage.kill_processes_using_target_dir();
            }
            let _has_ended = running.kill();
        }
        // If the command has stopped the server, its restart also happens on the full disk.
        if running.try_wait().expect("a child").is_some() || accident != FullDisk {
            stage.server_if_alive();
        }
        drop(filling);
        stage.wait_for_end(&mut running);
        (self.recover)(&mut stage, self);
        stage.server().assert_integrity();
    }
}

/// Runs the cases whose names `is_selected` accepts.
fn run_selected_cases(layout: &'static str, is_selected: impl Fn(&str) -> bool) {
    let Some(disk) = TestFileSystem::with_size("2G") else { return };
    let (setup, chosen) = (SharedSetup::new(disk, layout), std::env::var("CASE").unwrap_or_default());
    let begins = |name: String| {
        let is_due = is_selected(&name) && name.contains(&chosen);
        is_due.then(|| println!("{name}")).is_some()
    };
    for work in &OPERATIONS {
        if begins(format!("{} without room", work.name)) {
            work.check_space_requirement(&setup);
        }
        for (step, accident) in
            work.step_names().into_iter().flat_map(|step| work.faults.map(|one| (step, one)))
        {
            if begins(format!("{} at {step}: {accident:?}", work.name)) {
                work.check_fault_at_step(&setup, step, accident);
            }
        }
    }
}

#[test]
fn sample_faults_during_restore_and_backtrack_are_survived() {
    let cases =
        ["restore at directory-partly-moved: Kill", "backtrack at backtrack-partly-written: FullDisk"];
    run_selected_cases("--copies=1", |name| cases.contains(&name));
}

#[test]
fn the_free_space_estimate_can_be_overridden() {
    let Some(disk) = TestFileSystem::with_size("5G") else { return };
    let (_filling, port, arguments) = (disk.fill_leaving_free(270 << 20), unused_port(), ["--copies=1"]);
    let said = Server::start_expecting_failure(&disk.0, port, &arguments).stderr;
    assert!(said.contains("REDOUBT_ROOM_CHECK=off"), "{said}");
    let mut command = Server::command(&disk.0, port, &arguments);
    command.env("REDOUBT_ROOM_CHECK", "off");
    assert_eq!(
        Server::start_from_command(command, &disk.0, port).psql("CREATE TABLE t AS SELECT 1; TABLE t"),
        "1"
    );
}

/// Defines one test for each operation and cluster layout, because a single test that covered several of them would
/// take too long.
macro_rules! tests_of {
    ($($work:ident),*) => {
        const _: () = assert!([$(stringify!($work)),*].len() == OPERATIONS.len());
        $(mod $work {
            #[test]
            fn in_one_process() {
                super::run_operation("--copies=6", stringify!($work));
            }

            #[test]
            fn in_separate_processes() {
                super::run_operation("--processes --copies=3", stringify!($work));
            }
        })*
    };
}

tests_of!(creation, restore, clone, standby, salvage, backtrack, undoing, upgrade, promotion);

fn run_operation(layout: &'static str, name: &str) {
    assert!(OPERATIONS.iter().any(|work| work.name == name), "no work is called {name}");
    run_selected_cases(layout, |case| case.starts_with(name));
}
