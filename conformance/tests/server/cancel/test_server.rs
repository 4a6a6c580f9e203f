//! The server that the statement cancellation tests run against. Time limits apply to its CPU time, so results do not
//! depend on the machine's load.

use crate::sweep::test_server::{SETTINGS, first_error, processor_time};
use redoubt_conformance::raw_client::{Message, RawClient, encode_message, encode_startup};
use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};
use std::io::{BufReader, Read};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// A statement that still runs after using this much CPU time since a stop request is considered to have ignored the
/// request.
const MAX_CPU_TIME_AFTER_STOP: Duration = Duration::from_secs(1);
/// The CPU time after which a statement is considered endless.
const MAX_STATEMENT_CPU_TIME: Duration = Duration::from_secs(10);
/// The wall-clock time after which a statement is considered stuck in a wait.
const WAIT_LIMIT: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A way to stop a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMethod {
    Cancel,
    Timeout,
    Terminate,
}

impl StopMethod {
    pub const ALL: [StopMethod; 3] = [StopMethod::Cancel, StopMethod::Timeout, StopMethod::Terminate];

    fn expected_error(self) -> &'static str {
        match self {
            StopMethod::Cancel => "57014 canceling statement due to user request",
            StopMethod::Timeout => "57014 canceling statement due to statement timeout",
            StopMethod::Terminate => "57P01 terminating connection due to administrator command",
        }
    }
}

pub struct CancelServer {
    server: Server,
    /// The session that cancels or terminates the other sessions.
    control_session: RawClient,
    name: String,
    start_count: u32,
}

/// A running statement. A thread reads its response, so that the server never blocks on the client.
struct RunningQuery {
    client: RawClient,
    pid: String,
    /// The channel that delivers the response's last row and its error, once the response is complete.
    result: Receiver<Vec<Message>>,
}

impl CancelServer {
    pub fn start(name: &str) -> CancelServer {
        CancelServer::start_in(scratch_dir(name).join("data"), name.to_owned(), 0)
    }

    fn start_in(dir: PathBuf, name: String, start_count: u32) -> CancelServer {
        let own = ["-cautovacuum=off", "-credoubt.memory_limit=1GB", "-credoubt.executor=row"];
        let server = Server::start_with(&dir, unused_port(), &[&SETTINGS[..], &own].concat());
        let mut control_session = RawClient::open_session(server.port);
        let tables = std::fs::read_to_string(project_path("conformance/cancel/tables.sql"));
        assert_eq!(first_error(&control_session.query(&tables.expect("the tables are there"))), None);
        CancelServer { server, control_session, name, start_count }
    }

    /// Replaces the server with a new one, because its statement may still be running.
    fn restart(&mut self) {
        let (name, starts) = (self.name.clone(), self.start_count + 1);
        *self = CancelServer::start_in(scratch_dir(&format!("{name}-{starts}")).join("data"), name, starts);
    }

    /// Returns the first column of a query's result, with one line per row.
    pub fn query_column(&self, query: &str) -> String {
        let answer = RawClient::open_session(self.server.port).query(query);
        assert_eq!(first_error(&answer), None, "{query}");
        first_column(&answer)
    }

    /// Runs a statement to completion, and returns the first value of its last row.
    pub fn run_to_completion(&mut self, before: &str, statement: &str) -> Result<String, String> {
        let running = self.start_statement(before, statement)?;
        let Some(answer) = self.wait_for_result(&running, MAX_STATEMENT_CPU_TIME, WAIT_LIMIT) else {
            self.restart();
            return Err("does not end".into());
        };
        first_error(&answer).map_or_else(|| Ok(first_column(&answer)), Err)
    }

    /// Runs a statement for `delay` and then stops it. Returns the CPU time that the server uses after the stop
    /// request.
    pub fn run_and_stop(
        &mut self,
        before: &str,
        statement: &str,
        stop: StopMethod,
        delay: Duration,
    ) -> Result<Duration, String> {
        let timeout_ms = if stop == StopMethod::Timeout { delay.as_millis() } else { 0 };
        let mut running = self
            .start_statement(&format!("{before}; SET LOCAL statement_timeout = {timeout_ms}"), statement)?;
        let mut answer = self.wait_for_result(
            &running,
            delay,
            if stop == StopMethod::Timeout { delay } else { WAIT_LIMIT },
        );
        if answer.is_none() && stop != StopMethod::Timeout {
            let function =
                if stop == StopMethod::Cancel { "pg_cancel_backend" } else { "pg_terminate_backend" };
            assert_eq!(
                first_column(&self.control_session.query(&format!("SELECT {function}({})", running.pid))),
                "t"
            );
        }
        let stopped_at = self.cpu_time();
        answer = answer.or_else(|| self.wait_for_result(&running, MAX_CPU_TIME_AFTER_STOP, WAIT_LIMIT));
        let time = self.cpu_time().saturating_sub(stopped_at);
        let Some(answer) = answer else {
            self.restart();
            return Err("does not stop".into());
        };
        match first_error(&answer) {
            Some(error) if error != stop.expected_error() => Err(format!("fails with {error}")),
            None => Err("ends without an error".into()),
            Some(_) if stop == StopMethod::Terminate => Ok(time),
            Some(_) => {
                match first_column(&running.client.query("ROLLBACK; SELECT count(*) FROM sink")).as_str() {
                    "0" => Ok(time),
                    rows => Err(format!("leaves \"{rows}\" rows behind")),
                }
            }
        }
    }

    /// Starts a statement in a transaction of a new session.
    fn start_statement(&self, before: &str, statement: &str) -> Result<RunningQuery, String> {
        let socket = TcpStream::connect(("127.0.0.1", self.server.port)).expect("the server listens");
        let mut client = RawClient::from_stream(socket.try_clone().expect("a second handle"));
        client.send_bytes(&encode_startup(b"user\0postgres\0database\0postgres\0\0"));
        assert_eq!(first_error(&client.read_until_ready()), None);
        let pid = first_column(&client.query("SELECT pg_backend_pid()"));
        if let Some(error) = first_error(&client.query(&format!("BEGIN; {before}"))) {
            return Err(format!("cannot start: {error}"));
        }
        client.send_bytes(&encode_message(b'Q', format!("{statement}\0").as_bytes()));
        let (sender, result) = mpsc::channel();
        std::thread::spawn(move || sender.send(read_to_end(socket)).is_ok());
        Ok(RunningQuery { client, pid, result })
    }

    /// Waits for a statement to finish. Returns `None` once the server has used `time` of CPU time, or `by_clock` of
    /// wall-clock time has passed.
    fn wait_for_result(
        &self,
        running: &RunningQuery,
        time: Duration,
        by_clock: Duration,
    ) -> Option<Vec<Message>> {
        let (started, time_before) = (Instant::now(), self.cpu_time());
        loop {
            match running.result.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout)
                    if self.cpu_time() < time_before + time && started.elapsed() < by_clock => {}
                outcome => return outcome.ok(),
            }
        }
    }

    fn cpu_time(&self) -> Duration {
        processor_time(self.server.pid())
    }
}

/// Reads until ReadyForQuery or the end of the connection, and returns the last row and the last error.
fn read_to_end(socket: TcpStream) -> Vec<Message> {
    let mut reader = BufReader::with_capacity(1 << 16, socket);
    let (mut row, mut error, mut head, mut body) = (None, None, [0; 5], Vec::new());
    while reader.read_exact(&mut head).is_ok() {
        let [kind, length @ ..] = head;
        body.resize(u32::from_be_bytes(length) as usize - 4, 0);
        if reader.read_exact(&mut body).is_err() {
            break;
        }
        match kind {
            b'D' => row.get_or_insert_with(|| Message { kind, body: Vec::new() }).body.clone_from(&body),
            b'E' => error = Some(Message { kind, body: body.clone() }),
            b'Z' => break,
            _ => {}
        }
    }
    row.into_iter().chain(error).collect()
}

fn first_column(answer: &[Message]) -> String {
    let rows = answer.iter().filter(|message| message.kind == b'D');
    let values =
        rows.filter_map(|row| Some(String::from_utf8_lossy((*row.row_values().first()?)?).into_owned()));
    Vec::from_iter(values).join("\n")
}
