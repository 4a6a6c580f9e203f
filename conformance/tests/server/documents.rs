//! Tests that the documentation matches the binary: the tutorial runs, and generated pages and counts are up to date.

use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port_range};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

const TUTORIAL_PORT: u16 = 6700;
const TUTORIAL_PORT_COUNT: u16 = 5;
const END_OF_STEP_MARKER: &str = "-- end of step\n";

/// Runs the tutorial's `sh` blocks in one shell. If a `text` block follows one, it is the expected output.
#[test]
fn the_tutorial_produces_its_documented_output() {
    let page = read("docs/tutorial.md");
    let mut steps: Vec<(&str, Option<&str>)> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("sh", commands)) => steps.push((commands, None)),
            Some(("text", printed)) => steps.last_mut().expect("commands come first").1 = Some(printed),
            _ => panic!("neither commands nor their output: {block}"),
        }
    }
    let script: String =
        steps.iter().flat_map(|(commands, _)| [commands, "echo ", END_OF_STEP_MARKER]).collect();
    // Use long timeouts, so that a slow member is not treated as failed on a busy machine.
    let patient = "--processes -c redoubt.writer_lease_ms=60s -c redoubt.reader_timeout_s=120";
    let output = run_in_empty_directory(&with_unused_ports(&script).replace("--processes", patient));
    let printed: Vec<&str> = output.split_terminator(END_OF_STEP_MARKER).collect();
    assert!(!steps.is_empty() && printed.len() == steps.len(), "{output}");
    for ((commands, expected), printed) in steps.iter().zip(printed) {
        assert_eq!(printed, expected.unwrap_or(printed), "{commands}");
    }
}

#[test]
fn the_generated_docs_are_up_to_date() {
    let dir = scratch_dir("generated");
    assert!(
        Command::new(redoubt_binary())
            .args(["generate", "docs"])
            .arg(&dir)
            .status()
            .expect("it runs")
            .success()
    );
    for name in ["cli.md", "metrics.md", "redoubt-settings.md"] {
        let current = fs::read_to_string(dir.join(name)).expect("it was written");
        assert!(read(&format!("docs/{name}")) == current, "docs/{name} is out of date: run `make docs`");
    }
}

/// Checks that the documentation lists every metric: those that this server exports, and those that the code emits only
/// in other situations.
#[test]
fn every_metric_is_documented() {
    let (port, page) = (unused_port_range(2), read("docs/metrics.md"));
    let address = format!("127.0.0.1:{}", port + 1);
    let arguments = ["--copies=1", "--init-archive", &format!("-credoubt.metrics_address={address}")];
    let _server = Server::start_with(&scratch_dir("listed").join("data"), port, &arguments);
    let printed =
        |command: &mut Command| String::from_utf8(command.output().expect("it runs").stdout).expect("text");
    let exported =
        printed(Command::new("curl").args(["-qs", "--noproxy", "*", &format!("http://{address}/metrics")]));
    assert!(exported.contains("# TYPE redoubt_archive_lsn "), "{exported}");
    for (name, kind) in exported.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        let help =
            exported.lines().find_map(|line| line.strip_prefix(&format!("# HELP {name} "))).expect(name);
        assert!(page.contains(&format!("| `{name}` | {kind} | {help} |")), "docs/metrics.md lacks {name}");
    }
    let search = ["grep", "-ohE", r#"((counter|gauge|histogram)!\(|METRIC: &str = )"redoubt_\w+"#, "*.rs"];
    let named = printed(Command::new("git").args(search).current_dir(repo_path("")));
    assert!(named.contains("redoubt_capacity_units"), "{named}");
    for (_, name) in named.lines().filter_map(|line| line.split_once('"')) {
        assert!(page.contains(&format!("`{name}`")), "src/instance/metrics/list.rs lacks {name}");
    }
}

#[test]
fn every_doc_page_and_decision_record_is_linked_from_its_readme() {
    for (index, folder, prefix) in
        [("README.md", "docs", "docs/"), ("docs/decisions/README.md", "docs/decisions", "")]
    {
        let text = read(index);
        for entry in fs::read_dir(repo_path(folder)).expect("listed") {
            let name = entry.expect("listed").file_name().to_string_lossy().into_owned();
            if name.ends_with(".md") && name != "README.md" {
                assert!(text.contains(&format!("]({prefix}{name})")), "{index} does not link to {name}");
            }
        }
    }
}

#[test]
fn the_readme_score_and_the_changelog_version_are_current() {
    let score: serde_json::Value = serde_json::from_str(&read("conformance/score.json")).expect("JSON");
    let count = |name: &str| score[name].as_f64().expect("a count");
    for figure in [
        format!("{} of {} regression files", count("files_passed"), count("files_total")),
        format!("{} of {} isolation specs", count("specs_passed"), count("specs_total")),
        format!("{} % of", (100.0 * count("statements_matched") / count("statements_total")).floor()),
    ] {
        assert!(read("README.md").contains(&figure), "README.md should say \"{figure}\"");
    }
    assert!(read("CHANGELOG.md").contains(concat!("\n## ", env!("CARGO_PKG_VERSION"), " ")));
}

#[test]
fn each_failing_regression_test_and_isolation_spec_has_a_documented_reason() {
    let score: serde_json::Value = serde_json::from_str(&read("conformance/score.json")).expect("JSON");
    let page = read("conformance/README.md");
    for kind in ["files", "specs"] {
        let passing = read(&format!("conformance/passing/{kind}"));
        let (_, rest) = page.split_once(&format!("### Failing {kind}\n")).expect("a heading");
        let table = rest.split("\n#").next().unwrap_or_default();
        let all = score[kind].as_array().expect("a list").iter().filter_map(|entry| entry["name"].as_str());
        let wrong = Vec::from_iter(all.filter(|name| {
            passing.lines().any(|line| line == *name) == table.contains(&format!("\n| `{name}` |"))
        }));
        assert!(wrong.is_empty(), "conformance/README.md: add or remove the {kind} {wrong:?}");
    }
}

fn with_unused_ports(script: &str) -> String {
    let first = unused_port_range(TUTORIAL_PORT_COUNT);
    let moved = |piece: &str| {
        let digits = piece.trim_end_matches(|c: char| !c.is_ascii_digit());
        match digits.parse().ok().and_then(|port: u16| port.checked_sub(TUTORIAL_PORT)) {
            Some(offset @ ..TUTORIAL_PORT_COUNT) => format!("{}{}", first + offset, &piece[digits.len()..]),
            _ => piece.to_string(),
        }
    };
    script.split_inclusive(|c: char| !c.is_ascii_digit()).map(moved).collect()
}

/// Runs a script and returns its output, including errors. It must succeed and leave the directory empty.
pub(crate) fn run_in_empty_directory(script: &str) -> String {
    let (home, dir) = (scratch_dir("tutorial-home"), scratch_dir("tutorial"));
    let binary = fs::canonicalize(redoubt_binary()).expect("the binary exists");
    std::os::unix::fs::symlink(binary, home.join("redoubt")).expect("linked");
    let path = format!("{}:{}", home.display(), std::env::var("PATH").expect("there is a PATH"));
    let log = fs::File::create(home.join("output")).expect("created");
    let mut bash = Command::new("timeout");
    bash.args(["300", "bash", "-euo", "pipefail", "-c", script]).current_dir(&dir).process_group(0);
    bash.env_clear().env("PATH", path).env("HOME", &home).env("TMPDIR", &home);
    bash.stdin(Stdio::null()).stderr(log.try_clone().expect("cloned")).stdout(log);
    let mut shell = bash.spawn().expect("bash runs");
    let status = shell.wait().expect("it ends");
    let output = fs::read_to_string(home.join("output")).expect("read");
    if !status.success() {
        // Servers that the script started may still be running.
        Command::new("kill").args(["-KILL", "--", &format!("-{}", shell.id())]).output().expect("kill runs");
        panic!("{status} in {}:\n{output}", dir.display());
    }
    fs::remove_dir(&dir).expect("the tutorial cleans up");
    output
}

fn repo_path(path: &str) -> PathBuf {
    redoubt_conformance::project_path(path)
}

fn read(path: &str) -> String {
    fs::read_to_string(repo_path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}
