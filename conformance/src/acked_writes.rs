//! Clients that write rows and record which ones were acknowledged. Tests that kill a server use them to check that no
//! commit is lost.

use crate::Server;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

/// Creates the table that the clients write to.
pub const CREATE_ACKED_TABLE_SQL: &str = "CREATE TABLE kept (client int, number int, half text)";

/// An acknowledged transaction, identified by its client and its sequence number.
pub type AckedWrite = (u64, u64);

/// A group of running clients that record their acknowledged writes.
pub struct WriteClients {
    clients: Vec<(Child, JoinHandle<Vec<u64>>)>,
    acked_count: Arc<AtomicU64>,
    should_stop: Arc<AtomicBool>,
}

impl WriteClients {
    /// Starts clients that insert numbered pairs of rows, one pair per transaction. A client records a number only
    /// after the server has acknowledged its COMMIT.
    pub fn start(server: &Server, clients: u64, first: u64) -> WriteClients {
        let acked_count = Arc::new(AtomicU64::new(0));
        let should_stop = Arc::new(AtomicBool::new(false));
        let start = |client| start_client(server, client, first, acked_count.clone(), should_stop.clone());
        WriteClients { clients: (0..clients).map(start).collect(), acked_count, should_stop }
    }

    /// Returns the total number of transactions acknowledged to all clients.
    pub fn acked_count(&self) -> u64 {
        self.acked_count.load(Ordering::Relaxed)
    }

    /// Waits until a total of `acknowledged` transactions have been acknowledged.
    ///
    /// # Panics
    /// If all clients exit before that.
    pub fn wait_for_acks(&self, acknowledged: u64, server: &Server) {
        while self.acked_count.load(Ordering::Relaxed) < acknowledged {
            assert!(
                self.clients.iter().any(|(_, thread)| !thread.is_finished()),
                "all clients gave up:\n{}",
                server.log_tail()
            );
            std::thread::yield_now();
        }
    }

    /// Stops the clients and returns their acknowledged writes.
    pub fn finish(self) -> Vec<AckedWrite> {
        self.should_stop.store(true, Ordering::Relaxed);
        let mut noted = Vec::new();
        for (number, (mut child, thread)) in (0..).zip(self.clients) {
            noted.extend(thread.join().expect("the client thread").into_iter().map(|row| (number, row)));
            child.wait().expect("psql ends");
        }
        noted
    }
}

fn start_client(
    server: &Server,
    client: u64,
    first: u64,
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> (Child, JoinHandle<Vec<u64>>) {
    let mut child = server
        .psql_command()
        .args(["-Atq", "-v", "ON_ERROR_STOP=1"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("psql starts");
    let mut input = child.stdin.take().expect("piped");
    let output = child.stdout.take().expect("piped");
    let thread = std::thread::spawn(move || {
        let mut noted = Vec::new();
        let mut lines = BufReader::new(output).lines();
        for number in first.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let sql = format!(
                "BEGIN; INSERT INTO kept VALUES ({client}, {number}, 'a'); \
                 INSERT INTO kept VALUES ({client}, {number}, 'b'); COMMIT;\n\\echo {number}\n"
            );
            if input.write_all(sql.as_bytes()).and_then(|()| input.flush()).is_err() {
                break;
            }
            // psql stops at the first error, so an echo means that the COMMIT was acknowledged.
            match lines.next() {
                Some(Ok(line)) if line == number.to_string() => {
                    noted.push(number);
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                _ => break,
            }
        }
        noted
    });
    (child, thread)
}

/// Asserts that every acknowledged pair of rows exists, and that no pair is incomplete.
///
/// # Panics
/// If a row is missing.
pub fn assert_acked_writes_exist(server: &Server, acked: &[AckedWrite], when: &str) {
    let rows = server.psql("SELECT client, number, half FROM kept");
    let mut halves = BTreeMap::<AckedWrite, Vec<&str>>::new();
    for row in rows.lines() {
        let fields: Vec<&str> = row.split('|').collect();
        let key = (fields[0].parse().expect("client"), fields[1].parse().expect("number"));
        halves.entry(key).or_default().push(fields[2]);
    }
    for key in acked {
        assert!(halves.contains_key(key), "acknowledged row {key:?} is gone {when}");
    }
    for (key, found) in &mut halves {
        found.sort_unstable();
        assert_eq!(found, &["a", "b"], "transaction {key:?} is not whole {when}");
    }
}
