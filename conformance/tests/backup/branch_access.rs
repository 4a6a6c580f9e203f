//! Tests how clients reach a branch, and each rule of `docs/branch-access.md`.

mod connections;
mod moments;
mod past_changes;
mod past_privileges;
mod preparation;
mod roles;
mod safe_mode;

use crate::{DataDir, run_redoubt, start};
use redoubt_conformance::Server;
use std::process::Command;

/// A server that has a base backup, and so can have branches.
struct Parent {
    server: Server,
    _home: DataDir,
}

impl Parent {
    fn start(settings: &[&str]) -> Parent {
        Parent::start_in(DataDir::new("branch-access"), settings)
    }

    fn start_in(home: DataDir, settings: &[&str]) -> Parent {
        let server = start(&home.0, settings);
        run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
        Parent { server, _home: home }
    }

    /// Returns a psql command that logs in as `user`. It may be followed by more keywords of a connection string.
    fn psql_as(&self, user: &str) -> Command {
        let mut psql = self.server.psql_command();
        psql.args(["-w", "-d", &format!("dbname=postgres connect_timeout=120 user={user}")]);
        psql
    }

    /// Runs SQL in a new session. Returns the rows, or the error with its SQLSTATE if it has one.
    fn try_as(&self, user: &str, sql: &str) -> Result<String, String> {
        let options = ["-Atq", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose", "-c", sql];
        output_or_error(self.psql_as(user).args(options))
    }

    /// Runs pg_dump, in the database `postgres` unless the options name another.
    fn dump(&self, user: &str, options: &[&str]) -> Result<String, String> {
        let (mut dump, port) = (Command::new("pg_dump"), self.server.port.to_string());
        dump.args(["-w", "-h", "127.0.0.1", "-p", &port, "-U", user]).env("PGDATABASE", "postgres");
        output_or_error(dump.args(options))
    }

    #[track_caller]
    fn run_as(&self, user: &str, sql: &str) -> String {
        self.try_as(user, sql)
            .unwrap_or_else(|error| panic!("{user}: {sql}\n{error}\n{}", self.server.log_tail()))
    }

    #[track_caller]
    fn run(&self, sql: &str) -> String {
        self.run_as("postgres", sql)
    }

    #[track_caller]
    fn expect(&self, user: &str, sql: &str, rows: &str) {
        assert_eq!(self.run_as(user, sql), rows, "{user}: {sql}");
    }

    #[track_caller]
    fn expect_error(&self, user: &str, sql: &str, part: &str) {
        let result = self.try_as(user, sql);
        assert!(result.as_ref().is_err_and(|error| error.contains(part)), "{user}: {sql}\n{result:?}");
    }

    #[track_caller]
    fn expect_refusal(&self, user: &str, part: &str) {
        self.expect_error(user, "SELECT 1", part);
    }

    /// Creates a branch of the present to which every role may connect.
    fn create_open_branch(&self, name: &str) {
        self.run(&format!(
            "SELECT redoubt_create_branch('{name}'), redoubt_grant_branch('{name}', 'public')"
        ));
    }
}

fn output_or_error(client: &mut Command) -> Result<String, String> {
    let output = client.output().expect("the client runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
