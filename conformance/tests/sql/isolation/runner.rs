//! Runs the steps of a scenario in psql sessions and checks their outcomes.

use redoubt_conformance::Server;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};

/// The test fails if a step neither finishes nor blocks within this time.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The line printed after the output of each step.
const END_MARKER: &str = "--step done--";

/// A psql process that receives one step at a time.
pub(super) struct Session {
    child: Child,
    input: ChildStdin,
    output: Receiver<String>,
    pid: i32,
    /// The output of the current step so far.
    output_lines: Vec<String>,
}

impl Session {
    pub(super) fn open(server: &Server) -> Session {
        let mut command = server.psql_command();
        // Errors are printed to the same stream as rows, with their SQLSTATE.
        command.args(["-Atq", "-v", "VERBOSITY=verbose"]);
        let shell = format!("exec {} 2>&1", quote_for_shell(&command));
        let mut child = std::process::Command::new("sh")
            .args(["-c", &shell])
            .env("PGCONNECT_TIMEOUT", "10")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("psql starts");
        let input = child.stdin.take().expect("piped");
        let stdout = BufReader::new(child.stdout.take().expect("piped"));
        let (sender, output) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let mut session = Session { child, input, output, pid: 0, output_lines: Vec::new() };
        session.send("SELECT pg_backend_pid()");
        let answer = session.wait();
        session.pid = answer.parse().unwrap_or_else(|_| panic!("no process id: {answer}"));
        session
    }

    pub(super) fn send(&mut self, sql: &str) {
        self.output_lines.clear();
        writeln!(self.input, "{sql};\n\\echo {END_MARKER}").expect("psql reads its input");
    }

    /// Returns the step's output, if the step has finished.
    fn poll(&mut self) -> Option<String> {
        loop {
            match self.output.try_recv() {
                Ok(line) if line == END_MARKER => return Some(format_outcome(&self.output_lines)),
                Ok(line) => self.output_lines.push(line),
                Err(TryRecvError::Empty) => return None,
                Err(TryRecvError::Disconnected) => panic!("psql ended: {:?}", self.output_lines),
            }
        }
    }

    pub(super) fn wait(&mut self) -> String {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.output.recv_timeout(left) {
                Ok(line) if line == END_MARKER => return format_outcome(&self.output_lines),
                Ok(line) => self.output_lines.push(line),
                Err(_) => panic!("a step does not end; so far: {:?}", self.output_lines),
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Quotes a command for the shell.
fn quote_for_shell(command: &std::process::Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| format!("'{}'", word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}

/// Formats a step's output as its rows separated by spaces, or as the first line of its error.
fn format_outcome(lines: &[String]) -> String {
    let error = lines.iter().find(|line| line.contains("ERROR:"));
    match error {
        Some(line) => line[line.find("ERROR:").expect("just found")..].replace("ERROR:  ", ""),
        None => lines.join(" "),
    }
}

/// The expected outcome of a step.
pub(crate) enum ExpectedOutcome {
    /// The step finishes with this output.
    FinishesWith(&'static str),
    /// The step blocks.
    Blocks,
}
use ExpectedOutcome::{Blocks, FinishesWith};

/// One step: the session, the statement, the expected outcome, and optionally a blocked session that the step releases,
/// with that session's output.
type Step<'a> = (usize, &'a str, ExpectedOutcome, Option<(usize, &'static str)>);

pub(crate) fn run_scenario(name: &str, server: &Server, setup: &str, steps: &[Step<'_>]) {
    server.psql(setup);
    let count = steps.iter().map(|step| step.0).max().expect("there are steps") + 1;
    let mut sessions: Vec<Session> = (0..count).map(|_| Session::open(server)).collect();
    for (number, (who, sql, expect, released)) in steps.iter().enumerate() {
        let place = format!("{name}, step {number} ({sql})");
        sessions[*who].send(sql);
        match expect {
            FinishesWith(expected) => assert_eq!(sessions[*who].wait(), *expected, "{place}"),
            Blocks => wait_until_blocked(server, &mut sessions[*who], &place),
        }
        if let Some((other, expected)) = released {
            assert_eq!(sessions[*other].wait(), *expected, "{place} lets session {other} go");
        }
    }
}

fn wait_until_blocked(server: &Server, session: &mut Session, label: &str) {
    let deadline = Instant::now() + STEP_TIMEOUT;
    let question = format!("SELECT cardinality(pg_blocking_pids({})) > 0", session.pid);
    while server.psql(&question) != "t" {
        if let Some(answer) = session.poll() {
            panic!("{label}: should block, but ended with {answer:?}");
        }
        assert!(Instant::now() < deadline, "{label}: neither ends nor blocks");
    }
}
