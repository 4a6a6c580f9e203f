//! Tests that the README's two commands work as described. `make test` runs this test, which in turn runs `make run`.

use redoubt_conformance::{scratch_dir, unused_port};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

fn repo_root() -> PathBuf {
    redoubt_conformance::project_path("")
}

/// Returns the commands in the README's first code block, without their comments.
fn readme_commands() -> Vec<String> {
    let text = fs::read_to_string(repo_root().join("README.md")).expect("there is a README");
    let block = text.split("```").nth(1).expect("the README begins with a block of code");
    let commands = block.lines().map(|line| line.split('#').next().expect("a line has a beginning").trim());
    commands.filter(|command| !command.is_empty()).map(str::to_string).collect()
}

/// A `make run` process with its own port and data directory. It builds first, if necessary.
struct MakeRunProcess {
    make: Child,
    /// The rest of the output of `make run`. The pipe stays open, because closing it would kill a process that writes
    /// to it.
    _output: BufReader<ChildStdout>,
    /// The psql command line that `make run` printed.
    psql_command: String,
}

impl MakeRunProcess {
    fn start(command: &str, port: u16, data: &Path) -> MakeRunProcess {
        let mut words = command.split(' ');
        let mut make = Command::new(words.next().expect("a command has a name"));
        make.args(words).arg(format!("PORT={port}")).arg(format!("DATA={}", data.display()));
        // Use the build that exists already.
        let wrapper = std::env::var("RUSTC_WORKSPACE_WRAPPER").unwrap_or_default();
        make.args(wrapper.ends_with("quick-rustc").then_some("PROFILE=dev"));
        make.current_dir(repo_root()).stdin(Stdio::null()).stdout(Stdio::piped());
        // Use a separate process group, as a shell does, so that an interrupt reaches all of make's processes but not
        // the test.
        make.process_group(0);
        // The variables that cargo sets for this test must not reach the cargo that make runs.
        std::env::vars_os()
            .filter(|(name, _)| name.to_string_lossy().starts_with("CARGO_") && name != "CARGO_TARGET_DIR")
            .for_each(|(name, _)| {
                make.env_remove(name);
            });
        let mut make = make.spawn().expect("make is installed");
        let mut output = BufReader::new(make.stdout.take().expect("it was asked for"));
        let psql =
            output.by_ref().lines().map_while(Result::ok).find(|line| line.trim_start().starts_with("psql "));
        MakeRunProcess { make, _output: output, psql_command: psql.expect("it prints the line to paste") }
    }

    /// Runs one statement through the printed psql command, as soon as the server accepts connections.
    fn query(&mut self, statement: &str) -> String {
        loop {
            let line = format!("{} -XAtqc \"$1\"", self.psql_command);
            let output = Command::new("sh").args(["-c", &line, "sh", statement]).output().expect("sh runs");
            if output.status.success() {
                return String::from_utf8_lossy(&output.stdout).trim().to_string();
            }
            let ended = self.make.try_wait().expect("it can be asked");
            assert!(
                ended.is_none(),
                "make run ended: {ended:?}, {}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
    }

    /// Simulates Ctrl-C by sending SIGINT to the whole process group.
    fn interrupt(mut self) {
        let group = format!("-{}", self.make.id());
        let sent = Command::new("kill").args(["-INT", "--", &group]).status().expect("kill runs");
        assert!(sent.success(), "make run was gone");
        self.make.wait().expect("make ends when the server has");
    }
}

#[test]
fn make_run_starts_a_server_and_reopens_the_same_data() {
    let commands = readme_commands();
    assert_eq!(commands, ["make run", "make test"]);
    let gate = fs::read_to_string(repo_root().join(".ci/run")).expect("there is a gate");
    assert_eq!(gate.lines().last(), Some("exec make --keep-going --jobs=1 lint test"));
    let (data, port) = (scratch_dir("readme").join("data"), unused_port());
    let mut first = MakeRunProcess::start(&commands[0], port, &data);
    first.query("CREATE TABLE kept AS SELECT 'still here' AS text");
    first.interrupt();
    let mut second = MakeRunProcess::start(&commands[0], port, &data);
    assert_eq!(second.query("SELECT text FROM kept"), "still here");
    second.interrupt();
}
