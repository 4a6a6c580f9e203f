//! Runs PostGIS's core test suite: psql scripts, each with its expected output.

use crate::server::{Server, scratch_dir, unused_port};
use crate::suite::{fetch_package, read_file};
use std::collections::HashMap;
use std::fs::{self, File};
use std::path::PathBuf;

/// The files that are skipped. The first runs PostGIS's own SQL files, the second takes many minutes even in PostGIS,
/// and the others test speed.
const SKIPPED_FILES: &[&str] =
    &["legacy", "concave_hull_hard", "computed_columns", "interrupt", "interrupt_buffer", "interrupt_relate"];

/// The suite, and a server to run it on.
pub struct PostgisSuite {
    suite_dir: PathBuf,
    work_dir: PathBuf,
    server: Server,
}

/// The result of running one file of the suite.
pub struct PostgisFileResult {
    /// Whether the file printed exactly the expected lines, in order.
    pub passed: bool,
    /// The number of expected lines.
    pub expected_line_count: usize,
    /// The expected lines that were not printed.
    pub missing_lines: Vec<String>,
    /// The printed lines that were not expected.
    pub unexpected_lines: Vec<String>,
}

impl PostgisSuite {
    /// Downloads the suite if necessary, and starts a server.
    pub fn start() -> Result<PostgisSuite, String> {
        let (suite_dir, work_dir) = (fetch_package("postgis-suite")?, scratch_dir("postgis-suite"));
        let server = Server::start_with(&work_dir.join("data"), unused_port(), &[]);
        server.psql("CREATE EXTENSION postgis");
        Ok(PostgisSuite { suite_dir, work_dir, server })
    }

    /// Returns the sorted names of the suite's files.
    pub fn files(&self) -> Result<Vec<String>, String> {
        let entries = fs::read_dir(self.suite_dir.join("core"))
            .map_err(|error| format!("{}: {error}", self.suite_dir.display()))?;
        let mut names: Vec<String> = entries
            .filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix("_expected")?.into()))
            .collect();
        names.retain(|name| !SKIPPED_FILES.contains(&name.as_str()));
        names.sort();
        Ok(names)
    }

    /// Runs one file. Fails if the connection is lost.
    pub fn run_file(&self, name: &str) -> Result<PostgisFileResult, String> {
        let (core, printed) = (self.suite_dir.join("core"), self.work_dir.join(name));
        let run = || {
            let (mut psql, output) = (self.server.psql_command(), File::create(&printed)?);
            psql.args([
                "-Atq",
                "-vVERBOSITY=terse",
                "-vschema=public.",
                &format!("-vtmpfile='{}.copy'", printed.display()),
                &format!("-vregdir={}", self.suite_dir.display()),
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
        let (ours, theirs) = (
            normalized_lines(&read_file(&printed)?),
            normalized_lines(&read_file(&core.join(format!("{name}_expected")))?),
        );
        Ok(PostgisFileResult {
            passed: ours == theirs,
            expected_line_count: theirs.len(),
            missing_lines: lines_not_in(&theirs, &ours),
            unexpected_lines: lines_not_in(&ours, &theirs),
        })
    }
}

impl PostgisFileResult {
    /// Formats the missing lines (`-`) and the unexpected ones (`+`).
    pub fn format_differences(&self) -> String {
        let missing = self.missing_lines.iter().map(|line| format!("- {line}\n"));
        missing.chain(self.unexpected_lines.iter().map(|line| format!("+ {line}\n"))).collect()
    }
}

/// Normalizes output like the expected files, which have no empty lines, omit the coordinates of self-intersections,
/// and format some numbers differently.
fn normalized_lines(text: &str) -> Vec<String> {
    let plain = |line: &str| {
        let line = line.split_inclusive("Self-intersection ").next().unwrap_or(line).trim_end();
        line.replace("Infinity", "inf").replace("e-0", "e-").replace("e+0", "e+")
    };
    text.lines().filter(|line| !line.is_empty()).map(plain).collect()
}

fn lines_not_in(lines: &[String], others: &[String]) -> Vec<String> {
    let mut counts = HashMap::<&String, isize>::new();
    others.iter().for_each(|line| *counts.entry(line).or_default() += 1);
    lines
        .iter()
        .filter(|line| *counts.entry(line).and_modify(|count| *count -= 1).or_insert(-1) < 0)
        .cloned()
        .collect()
}
