//! A psql session that stays open between statements, for tests in which transactions wait for each other.

use crate::Server;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// An open psql session. It ends on drop.
pub struct PsqlSession {
    child: Child,
    input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    /// The output lines of the last call to `run`.
    pub last_output: Vec<String>,
}

/// The marker that psql echoes after each batch of statements, to show where their output ends.
const END_MARKER: &str = "-- answered";

impl PsqlSession {
    /// Opens a session on the server.
    pub fn start(server: &Server) -> PsqlSession {
        Self::start_from_command(&mut server.psql_command())
    }

    /// Opens a session with the given psql command line.
    pub fn start_from_command(psql: &mut Command) -> PsqlSession {
        let mut child = psql
            .arg("-Atq")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("psql starts");
        let input = child.stdin.take();
        let output = BufReader::new(child.stdout.take().expect("piped")).lines();
        PsqlSession { child, input, output, last_output: Vec::new() }
    }

    /// Runs statements and waits for them. Returns the last one's SQLSTATE, or an empty string if the connection is
    /// lost.
    pub fn run(&mut self, sql: &str) -> String {
        self.last_output.clear();
        let input = self.input.as_mut().expect("open until dropped");
        if input.write_all(format!("{sql}\n\\echo {END_MARKER} :SQLSTATE\n").as_bytes()).is_err() {
            return String::new();
        }
        // A closed pipe is detected when the output is read.
        let _flushed = input.flush();
        while let Some(Ok(line)) = self.output.next() {
            match line.strip_prefix(END_MARKER) {
                Some(state) => return state.trim().to_string(),
                None => self.last_output.push(line),
            }
        }
        String::new()
    }
}

impl Drop for PsqlSession {
    fn drop(&mut self) {
        // psql exits when its input is closed.
        drop(self.input.take());
        let _ended = self.child.wait();
    }
}
