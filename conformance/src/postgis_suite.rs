//! PostGIS's core suite: scripts for psql, each with the lines that it should print.

use crate::server::{Server, scratch_dir, unused_port};
use crate::suite::{fetched, read};
use std::collections::HashMap;
use std::fs::{self, File};
use std::path::PathBuf;

/// The first runs PostGIS's own SQL files, the second takes PostGIS itself many minutes, and the others assert a speed.
const LEFT_OUT: &[&str] =
    &["legacy", "concave_hull_hard", "computed_columns", "interrupt", "interrupt_buffer", "interrupt_relate"];

/// The suite, and a server to run it on.
pub struct PostgisSuite {
    root: PathBuf,
    home: PathBuf,
    server: Server,
}

/// How one file went.
pub struct PostgisRun {
    /// Whether it printed the expected lines in their order, and no others.
    pub passed: bool,
    /// The expected lines.
    pub total: usize,
    /// Those that it did not print.
    pub missing: Vec<String>,
    /// What it printed besides.
    pub surplus: Vec<String>,
}

impl PostgisSuite {
    /// Fetches the suite unless it is there, and starts a server.
    pub fn start() -> Result<PostgisSuite, String> {
        let (root, home) = (fetched("postgis-suite")?, scratch_dir("postgis-suite"));
        let server = Server::start_with(&home.join("data"), unused_port(), &["-c", "redoubt.strict=on"]);
        server.psql("CREATE EXTENSION postgis");
        Ok(PostgisSuite { root, home, server })
    }

    /// Its files, by name.
    pub fn files(&self) -> Result<Vec<String>, String> {
        let entries = fs::read_dir(self.root.join("core"))
            .map_err(|error| format!("{}: {error}", self.root.display()))?;
        let mut names: Vec<String> = entries
            .filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix("_expected")?.into()))
            .collect();
        names.retain(|name| !LEFT_OUT.contains(&name.as_str()));
        names.sort();
        Ok(names)
    }

    /// Runs a file. It is an error if the connection breaks.
    pub fn file(&self, name: &str) -> Result<PostgisRun, String> {
        let (core, printed) = (self.root.join("core"), self.home.join(name));
        let run = || {
            let (mut psql, output) = (self.server.psql_command(), File::create(&printed)?);
            psql.args([
                "-Atq",
                "-vVERBOSITY=terse",
                "-vschema=public.",
                &format!("-vtmpfile='{}.copy'", printed.display()),
                &format!("-vregdir={}", self.root.display()),
            ]);
            psql.current_dir(&core).env("PGOPTIONS", "-c statement_timeout=600s");
            psql.stdin(File::open(core.join(format!("{name}.sql")))?)
                .stderr(output.try_clone()?)
                .stdout(output)
                .status()
        };
        if !run().map_err(|error| format!("{name}: {error}"))?.success() {
            return Err(format!("{name} lost its connection:\n{}", self.server.log_tail()));
        }
        let (ours, theirs) = (lines(&read(&printed)?), lines(&read(&core.join(format!("{name}_expected")))?));
        Ok(PostgisRun {
            passed: ours == theirs,
            total: theirs.len(),
            missing: without(&theirs, &ours),
            surplus: without(&ours, &theirs),
        })
    }
}

impl PostgisRun {
    /// The missing lines (`-`) and the surplus ones (`+`).
    pub fn differences(&self) -> String {
        let missing = self.missing.iter().map(|line| format!("- {line}\n"));
        missing.chain(self.surplus.iter().map(|line| format!("+ {line}\n"))).collect()
    }
}

/// The expected files have no empty lines and no places of self-intersections, and spell some numbers in their own way.
fn lines(text: &str) -> Vec<String> {
    let plain = |line: &str| {
        let line = line.split_inclusive("Self-intersection ").next().unwrap_or(line).trim_end();
        line.replace("Infinity", "inf").replace("e-0", "e-").replace("e+0", "e+")
    };
    text.lines().filter(|line| !line.is_empty()).map(plain).collect()
}

fn without(lines: &[String], others: &[String]) -> Vec<String> {
    let mut counts = HashMap::<&String, isize>::new();
    others.iter().for_each(|line| *counts.entry(line).or_default() += 1);
    lines
        .iter()
        .filter(|line| *counts.entry(line).and_modify(|count| *count -= 1).or_insert(-1) < 0)
        .cloned()
        .collect()
}
