//! Dumps a cluster, restores the dump into a new one, and compares rows, sort orders, objects and privileges.

use crate::side_by_side::Comparison;
use crate::{Server, Suite, scratch_dir, unused_port};
use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};

/// The options of every dump. A restored subscription would keep its database from being dropped.
const DUMP_OPTIONS: [&str; 2] = ["--no-subscriptions", "--lock-wait-timeout=30s"];
const NEW_CLUSTER_SETTINGS: [&str; 4] =
    ["-cshared_buffers=64MB", "-credoubt.shards=1", "-cwal_level=logical", "--copies=1"];
const DATABASES_SQL: &str = "SELECT datname FROM pg_database WHERE NOT datistemplate";
const ROLES_SQL: &str = "SELECT array_agg(rolname) FROM pg_roles";
const MAX_SHOWN_LINES: usize = 6;

/// A database of a running server.
#[derive(Clone, Copy)]
pub(super) struct Database<'a> {
    pub(super) suite: &'a Suite,
    pub(super) port: u16,
    pub(super) name: &'a str,
}

impl Database<'_> {
    /// Runs a script, which continues after an error. Returns its output and its errors.
    pub(super) fn run_script(self, script: &str) -> Result<(String, Vec<String>), String> {
        let mut psql = self.command("psql");
        psql.args(["-XAtq", "-d", self.name])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = psql.spawn().map_err(|error| format!("psql: {error}"))?;
        let mut input = child.stdin.take().expect("a pipe");
        let output = std::thread::scope(|scope| {
            scope.spawn(move || input.write_all(script.as_bytes()));
            child.wait_with_output().map_err(|error| format!("psql: {error}"))
        })?;
        let errors = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() {
            return Err(format!("psql in {}: {errors}", self.name));
        }
        let errors = errors.lines().filter(|line| line.contains("ERROR:")).map(String::from);
        Ok((String::from_utf8_lossy(&output.stdout).into(), errors.collect()))
    }

    /// Restores the cluster's dump into a new Redoubt cluster, and compares all databases.
    pub(super) fn restore_cluster(self) -> Result<Comparison, String> {
        let dump = self.dump("pg_dumpall", &[])?.replacen("CREATE ROLE postgres;", "", 1);
        let home = scratch_dir("restored");
        let version = self.suite.postgres_version_argument();
        let arguments = Vec::from_iter(NEW_CLUSTER_SETTINGS.into_iter().chain(version.as_deref()));
        let server = Server::start_with(&home.join("data"), unused_port(), &arguments);
        let restored = Database { port: server.port, name: "postgres", ..self };
        let mut problems = restored.run_script(&dump)?.1;
        for name in self.run_script(DATABASES_SQL)?.0.lines() {
            problems.extend(Database { name, ..self }.differences_from(Database { name, ..restored }, None)?);
        }
        drop(server);
        std::fs::remove_dir_all(home).map_err(|error| error.to_string())?;
        Ok(comparison(problems))
    }

    /// Restores this database's dump into a new database of the server on `port`, which must have the roles that the
    /// dump names. Compares the two databases, as that server's roles see them.
    pub(super) fn restore_database(self, port: u16) -> Result<Comparison, String> {
        let server = Database { port, name: "template1", ..self };
        let restored = Database { name: "restored", ..server };
        let mut problems = server.run_script("CREATE DATABASE restored TEMPLATE template0")?.1;
        problems.extend(restored.run_script(&self.dump("pg_dump", &[self.name])?)?.1);
        problems.extend(self.differences_from(restored, Some(server.run_script(ROLES_SQL)?.0.trim()))?);
        problems.extend(server.run_script("DROP DATABASE restored WITH (FORCE)")?.1);
        Ok(comparison(problems))
    }

    fn dump(self, program: &str, options: &[&str]) -> Result<String, String> {
        let output = self.command(program).args(DUMP_OPTIONS).args(options).output();
        let output = output.map_err(|error| format!("{program}: {error}"))?;
        if !output.status.success() {
            return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into())
    }

    /// `roles` is an array of the roles to compare. By default, those are all roles.
    fn differences_from(self, restored: Database<'_>, roles: Option<&str>) -> Result<Vec<String>, String> {
        let before = self.describe(roles)?;
        let after = restored.describe(roles)?;
        let lost = before.difference(&after).map(|line| format!("{} had: {line}", self.name));
        Ok(lost
            .chain(after.difference(&before).map(|line| format!("{} now has: {line}", self.name)))
            .collect())
    }

    fn describe(self, roles: Option<&str>) -> Result<BTreeSet<String>, String> {
        let roles = roles.map_or(ROLES_SQL.into(), |roles| format!("SELECT $roles${roles}$roles$"));
        let script = format!("SELECT ({roles}) AS role_names \\gset\n{}", include_str!("describe.sql"));
        match self.run_script(&script)? {
            (lines, errors) if errors.is_empty() => Ok(lines.lines().map(String::from).collect()),
            (_, errors) => Err(format!("{} cannot be described: {}", self.name, errors.join("\n"))),
        }
    }

    fn command(self, program: &str) -> Command {
        let mut command = self.suite.program_command(program);
        command.args(["-h", "127.0.0.1", "-p", &self.port.to_string(), "-U", "postgres"]);
        command.env("PGCLIENTENCODING", "UTF8");
        command
    }
}

fn comparison(mut problems: Vec<String>) -> Comparison {
    problems.truncate(MAX_SHOWN_LINES);
    match problems.is_empty() {
        true => Comparison::Same,
        false => Comparison::Different(format!("after a dump and a restore:\n  {}", problems.join("\n  "))),
    }
}
