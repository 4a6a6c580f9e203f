//! Tests the features for operators and for callers without a driver: insights, the console, the Data API, and logins
//! without passwords. HTTP requests go through curl, whose request signing is independent of Redoubt's.

mod check;
mod console;
mod data_api;
mod insights;
mod ldap;
mod logins;
mod metrics;
mod throttle;

use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use serde_json::Value;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

fn start(settings: &[&str]) -> Server {
    let arguments: Vec<&str> = settings.iter().flat_map(|setting| ["-c", setting]).collect();
    Server::start_with(&scratch_dir("operating").join("data"), unused_port(), &arguments)
}

#[track_caller]
fn wait(mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(60), "not in time");
        std::thread::park_timeout(Duration::from_millis(50));
    }
}

#[track_caller]
fn wait_for_rows(server: &Server, rows: &str) {
    wait(|| server.psql(&format!("SELECT EXISTS (SELECT FROM {rows})")) == "t");
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

/// Runs a command, and returns its standard output and standard error together.
fn combined_output(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
}

fn run_ctl(server: &Server, words: &str) -> String {
    combined_output(
        Command::new(redoubt_binary()).arg("ctl").args(words.split(' ')).arg("-D").arg(&server.dir),
    )
}

/// Replaces the rules in `pg_hba.conf` and reloads them. The superuser stays trusted.
fn set_hba_rules(server: &Server, rules: &str) {
    std::fs::write(server.dir.join("pg_hba.conf"), format!("host all postgres all trust\n{rules}"))
        .expect("written");
    server.psql("SELECT pg_reload_conf()");
}

fn spawn_psql(server: &Server, sql: &str) -> Child {
    server
        .psql_command()
        .args(["-c", sql])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("psql starts")
}

/// Sends an HTTP request. Returns the JSON body on success, and otherwise the status, the error's name (if any) and the
/// body.
fn curl(url: &str, arguments: &[&str]) -> Result<Value, String> {
    let mut command = Command::new("curl");
    command.args(["-q", "-sS", "--noproxy", "*", "-H", "Content-Type: application/json"]);
    let text = combined_output(
        command.args(["-w", "\n%{http_code} %header{x-amzn-errortype}"]).args(arguments).arg(url),
    );
    match text.rsplit_once('\n').unwrap_or(("", &text)) {
        (body, "200") => Ok(serde_json::from_str(body).unwrap_or_else(|_| body.into())),
        (body, status) => Err(format!("{status} {body}")),
    }
}
