//! Every function in `pg_proc`, with every extension created, gets arguments that are long, deep, of many parts or large
//! counts. It has to end, be refused or stop at a cancel, stay within the memory limit, and leave nothing behind.
//!
//! `conformance/sweep` has the arguments and makes the statements. `SWEEP_ONLY` is a regular expression over functions' names.

use redoubt_conformance::raw_client::{Message, RawClient, startup};
use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The parts of a large argument, n and 10 n.
const SIZES: [u32; 2] = [10_000, 100_000];
/// What the limit leaves to statements.
const ROOM_KB: u64 = 32 << 10;
/// What a call may take beyond the limit: a few copies of its arguments, which have about 2 MB each.
const OVERSHOOT_KB: u64 = 32 << 10;
/// Beyond the limit by this much, allocations fail.
const HARD_CAP_KB: u64 = 2 << 20;
/// A statement is cancelled after so much processor time, or when it has waited for so long.
const CANCEL_AFTER: (Duration, Duration) = (Duration::from_millis(150), Duration::from_secs(3));
/// The processor time that it may take after that.
const STOP_WITHIN: Duration = Duration::from_secs(1);
const SETTINGS: [&str; 4] =
    ["--copies=1", "-cshared_buffers=16MB", "-credoubt.file_cache_size=0", "-cwal_consistency_checking="];

#[test]
fn every_function() {
    sweep(&std::env::var("SWEEP_ONLY").unwrap_or_default(), 1);
}

#[test]
fn a_slice_of_the_functions() {
    sweep("", 97);
}

/// Calls every `stride`th of the functions whose names match.
fn sweep(pattern: &str, stride: u32) {
    let dir = scratch_dir("sweep").join("data");
    let cases = prepare(&dir, pattern, stride);
    assert!(!cases.is_empty(), "no function matches");
    let mut subject = Subject::start_with_room(dir);
    let (mut faults, mut superlinear) = (BTreeMap::new(), BTreeMap::new());
    for (function, statement) in &cases {
        if faults.contains_key(function) {
            continue;
        }
        match subject.run_at_both_sizes(statement) {
            Ok(None) => {}
            Ok(Some(times)) => drop(superlinear.insert(function, times)),
            Err(fault) => {
                println!("{function}: {fault}");
                faults.insert(function, fault);
                subject = subject.restart();
            }
        }
    }
    superlinear.iter().for_each(|(function, times)| {
        println!("slow at n, or grows faster than its input: {function}, {times}")
    });
    println!("{} statements", cases.len());
    assert!(faults.is_empty(), "{} functions fail: {:?}", faults.len(), faults.keys());
}

/// Makes the arguments, and returns functions with their statements.
fn prepare(dir: &Path, pattern: &str, stride: u32) -> Vec<(String, String)> {
    let server = Server::start_with(dir, unused_port(), &SETTINGS);
    for script in ["arguments.sql", "statements.sql"] {
        let text =
            fs::read_to_string(project_path("conformance/sweep").join(script)).expect("the script is there");
        server.try_psql(&text).unwrap_or_else(|error| panic!("{script}: {error}"));
    }
    assert_eq!(server.psql("TABLE sweep.types_without_arguments"), "", "add these types to arguments.sql");
    let cases = server.psql(&format!(
        "SELECT * FROM sweep.statements($pattern${pattern}$pattern$, {stride}, '{{{}, {}}}')",
        SIZES[0], SIZES[1]
    ));
    assert_eq!(server.stop(), Some(0));
    let split =
        |line: &str| line.split_once('|').map(|(function, statement)| (function.into(), statement.into()));
    cases.lines().map(|line| split(line).expect("a function and a statement")).collect()
}

/// A server under a limit, and a session of a role without privileges.
struct Subject {
    server: Server,
    limit_kb: u64,
    socket: TcpStream,
    client: RawClient,
    canceller: RawClient,
}

impl Subject {
    fn start_with_room(dir: PathBuf) -> Subject {
        let mut unlimited = Subject::start(dir, 0);
        unlimited.client.query("SELECT sweep.read_arguments()");
        let limit_kb = unlimited.status_kb("RssAnon") + ROOM_KB;
        Subject::start(unlimited.server.kill(), limit_kb)
    }

    fn start(dir: PathBuf, limit_kb: u64) -> Subject {
        let limit = format!("-credoubt.memory_limit={limit_kb}");
        let server = Server::start_with(&dir, unused_port(), &[&SETTINGS[..], &[&limit]].concat());
        let socket = TcpStream::connect(("127.0.0.1", server.port)).expect("the server listens");
        let mut client = RawClient::over(socket.try_clone().expect("a second handle"));
        client.send_bytes(&startup(b"user\0sweeper\0database\0postgres\0\0"));
        assert_eq!(first_error(&client.until_ready()), None);
        let subject =
            Subject { canceller: RawClient::session(server.port), server, limit_kb, socket, client };
        let cap = format!("--data={}", (subject.status_kb("VmData") + HARD_CAP_KB) << 10);
        let capped =
            Command::new("prlimit").args(["--pid", &subject.server.pid().to_string(), &cap]).status();
        assert!(capped.expect("prlimit is installed").success());
        subject
    }

    fn restart(self) -> Subject {
        let dir = self.server.dir.clone();
        drop(self.server);
        Subject::start(dir, self.limit_kb)
    }

    /// Returns the times if it had to be cancelled at 10 n, and also at n, or was far quicker there.
    fn run_at_both_sizes(&mut self, statement: &str) -> Result<Option<String>, String> {
        let mut run = |n: u32| {
            let statement = statement.replace(":n", &n.to_string());
            self.run(&statement).map_err(|fault| format!("{fault}\n    {statement}"))
        };
        let large = run(SIZES[1])?;
        // What is quick at 10 n is at n.
        if large < CANCEL_AFTER.0 || !statement.contains(":n") {
            return Ok(None);
        }
        let small = run(SIZES[0])?;
        Ok((small >= CANCEL_AFTER.0 || small < CANCEL_AFTER.0 / 15)
            .then(|| format!("{small:?} and {large:?}: {statement}")))
    }

    /// Returns the processor time.
    fn run(&mut self, statement: &str) -> Result<Duration, String> {
        let (resident_kb, held) = (self.status_kb("RssAnon"), self.held_resources());
        fs::write(self.process_file("clear_refs"), "5").expect("the peak can be reset");
        let (started, time_before) = (Instant::now(), self.processor_time());
        self.client.send(b'Q', format!("BEGIN; {statement}\0").as_bytes());
        let mut cancelled_at = None;
        while !self.has_answer() {
            let time = self.processor_time().saturating_sub(time_before);
            match cancelled_at {
                None if time >= CANCEL_AFTER.0 || started.elapsed() >= CANCEL_AFTER.1 => {
                    let cancel =
                        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE usename = 'sweeper'\0";
                    self.canceller.send(b'Q', cancel.as_bytes());
                    self.canceller.until_ready();
                    cancelled_at = Some(self.processor_time().saturating_sub(time_before));
                }
                Some(at) if time > at + STOP_WITHIN => return Err("ignores a cancel".into()),
                Some(_) if started.elapsed() > 20 * CANCEL_AFTER.1 => {
                    return Err("waits despite a cancel".into());
                }
                _ => {}
            }
        }
        let answer = self.client.until_ready();
        let time = self.processor_time().saturating_sub(time_before);
        if answer.last().is_none_or(|last| last.kind != b'Z') {
            let what = if self.server.is_ready() { "its session" } else { "the server" };
            return Err(format!("ends {what}: {}", first_error(&answer).unwrap_or_default()));
        }
        if let Some(error) = first_error(&answer).filter(|error| is_fault(error)) {
            return Err(error.chars().take(200).collect());
        }
        // A cancel that came late may meet the first.
        while first_error(&self.client.query("ROLLBACK")).is_some() {}
        let peak_kb =
            self.status_kb("VmHWM").saturating_sub(self.status_kb("RssFile") + self.status_kb("RssShmem"));
        if peak_kb > resident_kb.max(self.limit_kb) + OVERSHOOT_KB {
            return Err(format!("takes {} MB beyond the limit", (peak_kb - self.limit_kb) >> 10));
        }
        self.wait_for_release(held).map(|()| time)
    }

    /// Waits a moment for the answer. It comes in one piece: the statements have one row, and notices are off.
    fn has_answer(&self) -> bool {
        let usual = self.socket.read_timeout().expect("a timeout");
        self.socket.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
        let peeked = self.socket.peek(&mut [0]);
        self.socket.set_read_timeout(usual).expect("a timeout");
        !peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    }

    /// Sockets and temporary files, and threads that are not a pool's or the server's own.
    fn held_resources(&self) -> [usize; 2] {
        let entries = |name| fs::read_dir(self.process_file(name)).into_iter().flatten().flatten();
        let is_statements = |target: &PathBuf| {
            ["socket:", "pgsql_tmp"].iter().any(|part| target.to_string_lossy().contains(part))
        };
        let descriptors = entries("fd").filter_map(|fd| fs::read_link(fd.path()).ok()).filter(is_statements);
        let names = entries("task").filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
        let is_lasting =
            |name: &String| ["redoubt", "columnar", "autovacuum"].iter().any(|own| name.starts_with(own));
        [descriptors.count(), names.filter(|name| !is_lasting(name)).count()]
    }

    fn wait_for_release(&self, before: [usize; 2]) -> Result<(), String> {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            match self.held_resources() {
                [descriptors, threads] if descriptors <= before[0] && threads <= before[1] => return Ok(()),
                after if Instant::now() > deadline => {
                    return Err(format!("leaves {after:?} descriptors and threads, of {before:?}"));
                }
                _ => std::thread::park_timeout(Duration::from_millis(20)),
            }
        }
    }

    fn process_file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.server.pid()).into()
    }

    /// Zero for a server that has ended.
    fn status_kb(&self, field: &str) -> u64 {
        let status = fs::read_to_string(self.process_file("status")).unwrap_or_default();
        let value =
            status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1)?.parse().ok());
        value.unwrap_or(0)
    }

    /// Of the whole server, in steps of 10 ms.
    fn processor_time(&self) -> Duration {
        let stat = fs::read_to_string(self.process_file("stat")).unwrap_or_default();
        let fields = stat.rsplit_once(") ").unwrap_or_default().1.split(' ');
        Duration::from_millis(
            10 * fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>(),
        )
    }
}

fn first_error(answer: &[Message]) -> Option<String> {
    answer.iter().find(|message| message.kind == b'E').map(Message::error)
}

/// A panic, or a statement that does not reach its function.
fn is_fault(error: &str) -> bool {
    error.contains("panic")
        || error.starts_with("42725")
        || error.contains("\"sweep.t")
        || error.contains("permission denied for table t")
}
