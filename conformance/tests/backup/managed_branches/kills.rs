//! Kills the server and its branches at each step of a create, a reset and a drop. Each command must have happened
//! entirely or not at all, and must leave no folder and no hold on the archive behind.

use super::{ROWS, branch, folder_count, process_ids, query, states, try_query};
use crate::{DataDir, count_backup_entries, location_setting, start_with_env, wait_until};
use redoubt_conformance::Server;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const CREATE: &str = "SELECT redoubt_create_branch('b', init => 'UPDATE t SET n = -n')";
/// The steps before a new folder is entered in the list.
const BUILD_STEPS: [&str; 9] = [
    "branch-folder-made",
    "branch-folder-listed",
    "directory-marked",
    "origin-made",
    "volume-made",
    "volume-filled",
    "directory-filled",
    "branch-prepared",
    "branch-built",
];
/// The steps in which an unused folder is deleted.
const DELETION_STEPS: [&str; 3] = ["branch-stopped", "branch-discarded", "branch-hold-released"];

struct Fixture {
    home: DataDir,
    steps: PathBuf,
    /// The archive's place. It is on another file system if there is one, so that branches take holds.
    archive: DataDir,
    has_holds: bool,
    server: Option<Server>,
}

impl Fixture {
    fn new() -> Self {
        let home = DataDir::new("kills");
        let (steps, scratch) =
            (home.0.with_file_name("steps"), home.0.parent().expect("a scratch directory"));
        fs::create_dir(&steps).expect("made");
        let elsewhere = PathBuf::from("/dev/shm").join(scratch.file_name().expect("a name"));
        let device = |path: &std::path::Path| path.metadata().expect("it exists").dev();
        let has_holds = fs::create_dir(&elsewhere).is_ok() && device(&elsewhere) != device(scratch);
        let archive = if has_holds { DataDir(elsewhere.join("archive")) } else { DataDir::new("archive") };
        let mut fixture = Self { home, steps, archive, has_holds, server: None };
        fixture.start();
        fixture.server().psql("CREATE TABLE t AS SELECT 1 n");
        fixture
    }

    fn start(&mut self) {
        let words = ["--copies=1", &location_setting(&self.archive.0)];
        self.server = Some(start_with_env(&self.home.0, &words, |command| {
            command.env("REDOUBT_TEST_STEPS", &self.steps)
        }));
    }

    fn server(&self) -> &Server {
        self.server.as_ref().expect("it runs")
    }

    /// Runs a statement up to a step, kills everything, and starts the server again.
    fn kill_at(&mut self, step: &str, sql: &str) {
        fs::write(self.steps.join(step), "").expect("written");
        let mut client = self
            .server()
            .psql_command()
            .args(["-c", sql])
            .stderr(Stdio::null())
            .spawn()
            .expect("psql starts");
        wait_until(step, || self.steps.join("waiting").exists());
        let branches = process_ids(&self.home.0);
        let everything = [self.server().pid().to_string()].into_iter().chain(branches);
        Command::new("kill").arg("-KILL").args(everything).stderr(Stdio::null()).status().expect("kill runs");
        self.server.take().expect("it ran").kill();
        client.wait().expect("psql ends");
        fs::remove_file(self.steps.join("waiting")).expect("removed");
        self.start();
    }

    /// Checks the branch's rows, or that it does not exist, and that nothing else remains.
    fn check(&self, step: &str, rows: Option<&str>) {
        let (dir, count) = (&self.home.0, usize::from(rows.is_some()));
        assert_eq!(
            try_query(self.server(), "b", ROWS).ok().as_deref(),
            rows,
            "{step}\n{}",
            self.server().log_tail()
        );
        assert_eq!(states(dir), if rows.is_some() { "b:running" } else { "" }, "{step}");
        // A listing can miss a folder while it is renamed for its deletion, which comes before the hold's release.
        let hold_count = if self.has_holds { count } else { 0 };
        wait_until(step, || folder_count(dir) == count && count_backup_entries(dir, "holds") == hold_count);
    }

    fn check_reset_at(&mut self, step: &str, to_start: bool, has_happened: bool) {
        query(self.server(), "b", "UPDATE t SET n = 10");
        self.kill_at(step, &format!("SELECT redoubt_reset_branch('b', {to_start})"));
        self.check(step, Some(if has_happened { "-1" } else { "10" }));
    }
}

#[test]
fn a_kill_during_a_reset_leaves_the_old_branch_or_the_new() {
    let mut fixture = Fixture::new();
    fixture.server().psql(CREATE);
    fixture.check_reset_at("branch-prepared", false, false);
    fixture.check_reset_at("branch-listed", true, true);
}

#[test]
fn a_drop_in_a_copy_of_the_directory_leaves_the_originals_hold() {
    let mut fixture = Fixture::new();
    fixture.server().psql(CREATE);
    assert_eq!(fixture.server.take().expect("it runs").stop(), Some(0));
    let copy = fixture.home.0.with_file_name("copy");
    assert!(Command::new("cp").arg("-a").args([&fixture.home.0, &copy]).status().expect("cp runs").success());
    branch(&copy, &["drop", "b"]);
    assert_eq!(folder_count(&copy), 0);
    fixture.start();
    fixture.check("a drop in a copy", Some("-1"));
}

#[test]
fn a_drop_frees_the_disk_without_the_archive_and_releases_the_hold_later() {
    let mut fixture = Fixture::new();
    fixture.server().psql(CREATE);
    assert_eq!(fixture.server.take().expect("it runs").stop(), Some(0));
    let away = fixture.archive.0.with_file_name("away");
    fs::rename(&fixture.archive.0, &away).expect("renamed");
    branch(&fixture.home.0, &["drop", "b"]);
    let mut folders = fs::read_dir(fixture.home.0.join("branches")).expect("listed").flatten();
    assert!(!folders.any(|folder| folder.path().join("data").exists()));
    fs::rename(&away, &fixture.archive.0).expect("renamed");
    fixture.start();
    fixture.check("a drop without the archive", None);
}

#[test]
fn a_kill_at_each_step_of_a_create_is_survived() {
    let mut fixture = Fixture::new();
    for step in BUILD_STEPS {
        fixture.kill_at(step, CREATE);
        fixture.check(step, None);
    }
    fixture.kill_at("branch-listed", CREATE);
    fixture.check("branch-listed", Some("-1"));
}

#[test]
fn a_kill_while_the_builder_accepts_connections_is_survived() {
    let mut fixture = Fixture::new();
    for (step, rows) in [("branch-built", None), ("branch-listed", Some("1"))] {
        fixture.kill_at(step, "SELECT redoubt_create_branch('b')");
        fixture.check(step, rows);
    }
    assert_eq!(query(fixture.server(), "b", &format!("{ROWS} FOR SYSTEM_TIME AS OF now()")), "1");
}

#[test]
fn a_kill_at_each_step_of_a_reset_is_survived() {
    let mut fixture = Fixture::new();
    fixture.server().psql(CREATE);
    for to_start in [false, true] {
        for step in BUILD_STEPS.into_iter().filter(|step| !to_start || *step != "origin-made") {
            fixture.check_reset_at(step, to_start, false);
        }
        for step in ["branch-listed"].into_iter().chain(DELETION_STEPS) {
            fixture.check_reset_at(step, to_start, true);
        }
    }
}

#[test]
fn a_kill_at_each_step_of_a_drop_is_survived() {
    let mut fixture = Fixture::new();
    fs::remove_file(fixture.steps.join("passed")).expect("removed");
    for step in ["branch-unlisted"].into_iter().chain(DELETION_STEPS) {
        branch(&fixture.home.0, &["create", "b"]);
        query(fixture.server(), "b", ROWS);
        fixture.kill_at(step, "SELECT redoubt_drop_branch('b')");
        fixture.check(step, None);
    }
    let passed = fs::read_to_string(fixture.steps.join("passed")).expect("read");
    let tested = BUILD_STEPS.into_iter().chain(DELETION_STEPS).chain(["branch-listed", "branch-unlisted"]);
    assert_eq!(BTreeSet::from_iter(passed.lines()), BTreeSet::from_iter(tested), "each step has a test");
}
