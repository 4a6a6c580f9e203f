//! Tests backup and point-in-time recovery as an operator uses them: `archive_mode`, `redoubt restore` and `redoubt ctl
//! backup`.

mod backtrack;
mod base_backups;
mod branch_access;
mod branches;
mod clocks;
mod clones;
mod faults;
mod loads;
mod managed_branches;
mod merging;
mod operating;
mod ownership;
mod past;
mod paused;
mod point_in_time;
mod preconditions;
mod regions;
mod restore_tests;
mod retention_holds;
mod s3;
mod scrubbing;
mod space;
mod upgrades;

use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// A server's data directory. Its whole scratch directory is removed if the test passes.
struct DataDir(PathBuf);

impl DataDir {
    fn new(name: &str) -> DataDir {
        DataDir(scratch_dir(name).join("data"))
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let _in_vain = fs::remove_dir_all(self.0.parent().expect("a scratch directory"));
        }
    }
}

/// Starts a server with archiving on. Each word that is not an option is passed as a setting.
fn start(dir: &Path, words: &[&str]) -> Server {
    start_with_env(dir, words, |command| command)
}

/// Starts a server with archiving on, after calling `change` to adjust its environment.
fn start_with_env(dir: &Path, words: &[&str], change: impl FnOnce(&mut Command) -> &mut Command) -> Server {
    // Behind a router, the instances listen on the following ports.
    let has_router = words.contains(&"--processes") || words.iter().any(|word| word.starts_with("--join"));
    let port = redoubt_conformance::unused_port_range(if has_router { 5 } else { 1 });
    let words = ["archive_mode=on"].iter().chain(words);
    let arguments = words.flat_map(|word| if word.starts_with('-') { vec![*word] } else { vec!["-c", word] });
    let mut command = Server::command(dir, port, &arguments.collect::<Vec<_>>());
    change(s3::set_credentials(&mut command));
    Server::start_from_command(command, dir, port)
}

/// Runs a `redoubt` command and returns all its output, as an `Err` if it fails.
fn run_redoubt(words: &[&str], dir: &Path) -> Result<String, String> {
    let output = s3::set_credentials(&mut Command::new(redoubt_binary()))
        .args(words)
        .arg("-D")
        .arg(dir)
        .output()
        .expect("the binary starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!text.contains("panicked"), "{text}");
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn restore(from: &Path, target: &[&str], to: &Path) -> Result<String, String> {
    run_redoubt(&[&["restore", "--from", from.to_str().expect("UTF-8")], target].concat(), to)
}

/// Restores an archive to the restore target given by the options in `target`, and runs a query on the restored server.
fn query_restored(from: &Path, target: &[&str], sql: &str) -> String {
    let home = DataDir::new("restored");
    restore(from, target, &home.0).unwrap_or_else(|error| panic!("{target:?}: {error}"));
    start_and_query(&home, target, sql)
}

fn create_clone(from: &Path, target: &[&str]) -> DataDir {
    let home = DataDir::new("clone");
    let words = [&["ctl", "clone", home.0.to_str().expect("UTF-8")], target].concat();
    run_redoubt(&words, from).unwrap_or_else(|error| panic!("{target:?}: {error}"));
    home
}

/// Clones at a target, and runs a query on the clone.
fn query_clone(from: &Path, target: &[&str], sql: &str) -> String {
    start_and_query(&create_clone(from, target), target, sql)
}

fn start_and_query(home: &DataDir, target: &[&str], sql: &str) -> String {
    let mode: Vec<_> = target.iter().copied().filter(|word| *word == "--processes").collect();
    let server = Server::start_with(&home.0, unused_port(), &mode);
    let answer = server.psql(sql);
    assert_eq!(server.stop(), Some(0));
    answer
}

/// Returns the error of a restore that must fail and must leave no files behind.
fn restore_error(from: &Path, target: &[&str]) -> String {
    let home = DataDir::new("refused");
    let error = restore(from, target, &home.0).expect_err("a refusal");
    assert_eq!(fs::read_dir(&home.0).map_or(0, Iterator::count), 0, "{error}");
    error
}

fn verify_archive(dir: &Path) -> Result<String, String> {
    run_redoubt(&["ctl", "backup", "verify"], dir)
}

fn list_backups(dir: &Path) -> Value {
    serde_json::from_str(&run_redoubt(&["ctl", "backup", "list", "--json"], dir).expect("a list"))
        .expect("JSON")
}

fn count_backup_entries(dir: &Path, what: &str) -> usize {
    list_backups(dir)[what].as_array().expect("a list").len()
}

/// Returns the folder in which a data directory's volume is archived.
fn archive_folder(dir: &Path) -> PathBuf {
    list_backups(dir)["location"].as_str().expect("a path").into()
}

/// Returns the objects of one kind in an archive folder, in log order.
fn archive_objects(folder: &Path, kind: &str) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        fs::read_dir(folder.join(kind)).expect("a folder").flatten().map(|file| file.path()).collect();
    paths.sort();
    paths
}

/// Commits `sql`, and returns the archived log object that contains the commit. A later object is archived too, so that
/// the returned one is not the newest.
fn commit_and_archive(server: &Server, sql: &str) -> PathBuf {
    server.psql(&format!("{sql}; COMMIT; SELECT pg_switch_wal()"));
    let name = server.psql("SELECT last_archived_wal FROM pg_stat_archiver");
    server.psql("COMMENT ON SCHEMA public IS 'later'; COMMIT; SELECT pg_switch_wal()");
    archive_folder(&server.dir).join(name)
}

fn set_and_reload(server: &Server, name: &str, value: &str) {
    server.psql(&format!("ALTER SYSTEM SET {name} = '{value}'"));
    server.psql("SELECT pg_reload_conf()");
}

/// Copies a directory with its times and modes.
fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

fn location_setting(location: &Path) -> String {
    format!("redoubt.archive_location={}", location.display())
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
    }
}
