//! The server that the sweep over all SQL functions runs against, and the measurement of each statement's resource use.

use redoubt_conformance::raw_client::{Message, RawClient, encode_message, encode_startup};
use redoubt_conformance::{Server, unused_port};
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// The memory that is left for statements under the server's memory limit.
const STATEMENT_MEMORY_KB: u64 = 32 << 10;
/// How far a function call may exceed the memory limit. When the largest argument size is tested, this much is allowed
/// for each large argument.
const ALLOWED_OVERSHOOT_KB: u64 = 32 << 10;
/// How far the server's memory use may exceed its memory limit before its allocations fail.
const HARD_OVERSHOOT_LIMIT_KB: u64 = 2 << 20;
/// A statement that is waiting is cancelled once its wall-clock time reaches this multiple of its allowed CPU time.
const WALL_TO_CPU_TIME_FACTOR: u32 = 20;
/// The CPU time that a statement may still use after it has been asked to cancel.
const STOP_CPU_LIMIT: Duration = Duration::from_secs(1);
pub const SETTINGS: [&str; 4] =
    ["--copies=1", "-cshared_buffers=16MB", "-credoubt.file_cache_size=0", "-cwal_consistency_checking="];

/// The measurements of a statement that passed all checks.
pub struct RunStats {
    /// The CPU time used.
    pub cpu_time: Duration,
    pub memory_growth_kb: u64,
    pub is_cancelled: bool,
    pub is_out_of_memory: bool,
}

/// A server with a memory limit, and a session of an unprivileged role.
pub struct SweepServer {
    pub server: Server,
    limit_kb: u64,
    socket: TcpStream,
    client: RawClient,
    cancel_client: RawClient,
}

impl SweepServer {
    pub fn start_with_memory_headroom(dir: PathBuf) -> SweepServer {
        let mut unlimited = SweepServer::start(dir, 0);
        unlimited.client.query("SELECT sweep.read_arguments()");
        let limit_kb = unlimited.status_kb("RssAnon") + STATEMENT_MEMORY_KB;
        SweepServer::start(unlimited.server.kill(), limit_kb)
    }

    fn start(dir: PathBuf, limit_kb: u64) -> SweepServer {
        let limit = format!("-credoubt.memory_limit={limit_kb}");
        let port = unused_port();
        let mut command = Server::command(&dir, port, &[&SETTINGS[..], &[&limit]].concat());
        // Return freed memory immediately. Otherwise memory freed by one statement would hide the growth of the next.
        command.env("_RJEM_MALLOC_CONF", "dirty_decay_ms:0");
        let server = Server::start_from_command(command, &dir, port);
        let socket = TcpStream::connect(("127.0.0.1", server.port)).expect("the server listens");
        let client = log_in(&socket);
        let subject = SweepServer {
            cancel_client: RawClient::open_session(server.port),
            server,
            limit_kb,
            socket,
            client,
        };
        let cap = format!("--data={}", (subject.status_kb("VmData") + HARD_OVERSHOOT_LIMIT_KB) << 10);
        let capped =
            Command::new("prlimit").args(["--pid", &subject.server.pid().to_string(), &cap]).status();
        assert!(capped.expect("prlimit is installed").success());
        subject
    }

    pub fn restart(self) -> SweepServer {
        let dir = self.server.dir.clone();
        drop(self.server);
        SweepServer::start(dir, self.limit_kb)
    }

    /// Builds the protocol messages for a statement. If its text has the form `statement USING value`, the value is
    /// bound as a parameter in binary format.
    fn encode_request(&mut self, statement: &str) -> Vec<u8> {
        let Some((statement, value)) = statement.split_once(" USING ") else {
            return encode_message(b'Q', format!("BEGIN; {statement}\0").as_bytes());
        };
        let fetched = self.client.query(&format!("DECLARE c BINARY CURSOR FOR SELECT {value}; FETCH c"));
        let row = fetched.iter().find(|message| message.kind == b'D');
        let bytes = row.and_then(|row| row.row_values()[0]).unwrap_or_default();
        let bind = [b"\0\0\0\x01\0\x01\0\x01", &(bytes.len() as u32).to_be_bytes()[..], bytes, b"\0\0"];
        let parse = encode_message(b'P', format!("\0{statement}\0\0\0").as_bytes());
        [
            parse,
            encode_message(b'B', &bind.concat()),
            encode_message(b'E', &[0; 5]),
            encode_message(b'S', b""),
        ]
        .concat()
    }

    /// Runs a statement and measures it. An error means that the server failed a check.
    pub fn run(&mut self, statement: &str, cancel_after: Duration) -> Result<RunStats, String> {
        let request = self.encode_request(statement);
        let (resident_kb, held) = (self.status_kb("RssAnon"), self.open_file_and_thread_counts());
        fs::write(self.proc_file_path("clear_refs"), "5").expect("the peak can be reset");
        let (started, time_before) = (Instant::now(), processor_time(self.server.pid()));
        self.client.send_bytes(&request);
        let mut cancelled_at = None;
        while !has_response(&self.socket) {
            let time = processor_time(self.server.pid()).saturating_sub(time_before);
            match cancelled_at {
                None if time >= cancel_after
                    || started.elapsed() >= WALL_TO_CPU_TIME_FACTOR * cancel_after =>
                {
                    let cancel =
                        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE usename = 'sweeper'\0";
                    self.cancel_client.send(b'Q', cancel.as_bytes());
                    self.cancel_client.read_until_ready();
                    cancelled_at = Some(processor_time(self.server.pid()).saturating_sub(time_before));
                }
                Some(at) if time > at + STOP_CPU_LIMIT => return Err("ignores a cancel".into()),
                Some(_)
                    if started.elapsed() > 3 * WALL_TO_CPU_TIME_FACTOR * (cancel_after + STOP_CPU_LIMIT) =>
                {
                    return Err("waits despite a cancel".into());
                }
                _ => {}
            }
        }
        let answer = self.client.read_until_ready();
        let cpu_time = processor_time(self.server.pid()).saturating_sub(time_before);
        if answer.last().is_none_or(|last| last.kind != b'Z') {
            let what = if self.server.is_ready() { "its session" } else { "the server" };
            return Err(format!("ends {what}: {}", first_error(&answer).unwrap_or_default()));
        }
        if let Some(error) = first_error(&answer).filter(|error| is_unexpected_error(error)) {
            return Err(error.chars().take(200).collect());
        }
        // A late cancel may hit the first ROLLBACK.
        while first_error(&self.client.query("ROLLBACK")).is_some() {}
        let peak_kb =
            self.status_kb("VmHWM").saturating_sub(self.status_kb("RssFile") + self.status_kb("RssShmem"));
        let largest_arguments =
            statement.matches(&format!("n = {})", super::ARGUMENT_SIZES[2])).count().max(1) as u64;
        if peak_kb > resident_kb.max(self.limit_kb) + largest_arguments * ALLOWED_OVERSHOOT_KB {
            return Err(format!("takes {} MB beyond the limit", (peak_kb - self.limit_kb) >> 10));
        }
        self.wait_for_resource_release(held)?;
        let failed_with = |code| first_error(&answer).is_some_and(|error| error.starts_with(code));
        let memory_growth_kb = peak_kb.saturating_sub(resident_kb);
        Ok(RunStats {
            cpu_time,
            memory_growth_kb,
            is_cancelled: failed_with("57014"),
            is_out_of_memory: failed_with("53200"),
        })
    }

    /// Returns two counts: the server's open sockets and temporary files, and its threads other than the permanent and
    /// pooled ones.
    fn open_file_and_thread_counts(&self) -> [usize; 2] {
        let entries = |name| fs::read_dir(self.proc_file_path(name)).into_iter().flatten().flatten();
        let is_statements = |target: &PathBuf| {
            ["socket:", "pgsql_tmp"].iter().any(|part| target.to_string_lossy().contains(part))
        };
        let descriptors = entries("fd").filter_map(|fd| fs::read_link(fd.path()).ok()).filter(is_statements);
        let names = entries("task").filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
        let is_lasting =
            |name: &String| ["redoubt", "columnar", "autovacuum"].iter().any(|own| name.starts_with(own));
        [descriptors.count(), names.filter(|name| !is_lasting(name)).count()]
    }

    fn wait_for_resource_release(&self, before: [usize; 2]) -> Result<(), String> {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            match self.open_file_and_thread_counts() {
                [descriptors, threads] if descriptors <= before[0] && threads <= before[1] => return Ok(()),
                after if Instant::now() > deadline => {
                    return Err(format!("leaves {after:?} descriptors and threads, of {before:?}"));
                }
                _ => std::thread::park_timeout(Duration::from_millis(20)),
            }
        }
    }

    fn proc_file_path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.server.pid()).into()
    }

    /// Returns a field of `/proc/PID/status`, or zero if the server has exited.
    fn status_kb(&self, field: &str) -> u64 {
        let status = fs::read_to_string(self.proc_file_path("status")).unwrap_or_default();
        let value =
            status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1)?.parse().ok());
        value.unwrap_or(0)
    }
}

/// Logs in as the unprivileged role.
pub fn log_in(socket: &TcpStream) -> RawClient {
    let mut client = RawClient::from_stream(socket.try_clone().expect("a second handle"));
    client.send_bytes(&encode_startup(b"user\0sweeper\0database\0postgres\0\0"));
    assert_eq!(first_error(&client.read_until_ready()), None);
    client
}

/// Waits briefly, and returns whether the response has arrived. It arrives in one piece, because the statements return
/// one row and notices are off.
pub fn has_response(socket: &TcpStream) -> bool {
    let usual = socket.read_timeout().expect("a timeout");
    socket.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
    let peeked = socket.peek(&mut [0]);
    socket.set_read_timeout(usual).expect("a timeout");
    !peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

/// Returns the CPU time of a whole process, with a resolution of 10 ms.
pub fn processor_time(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields = stat.rsplit_once(") ").unwrap_or_default().1.split(' ');
    Duration::from_millis(
        10 * fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>(),
    )
}

pub fn first_error(answer: &[Message]) -> Option<String> {
    answer.iter().find(|message| message.kind == b'E').map(Message::error_text)
}

/// Whether an error indicates a panic, or that a statement failed before it called the function under test.
fn is_unexpected_error(error: &str) -> bool {
    error.contains("panic")
        || error.starts_with("42725")
        || error.contains("\"sweep.t")
        || error.contains("permission denied for table t")
}
