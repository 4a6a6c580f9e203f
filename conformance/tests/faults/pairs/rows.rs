//! Runs a client on each machine that inserts numbered rows and records the last acknowledged number.

use super::retry_until_ok;
use crate::network::{MACHINES, machine_address};
use redoubt_conformance::raw_client::{Message, RawClient, encode_startup};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

pub const CREATE_TABLE_SQL: &str =
    "CREATE TABLE noted (client int, n bigint, digest text, PRIMARY KEY (client, n))";
/// The pause between inserts, which leaves CPU time for the cluster to repair the injected faults.
const INSERT_INTERVAL: Duration = Duration::from_millis(100);

/// For each writing client, the number of the last row whose commit was acknowledged.
pub type AckedRowNumbers = [u64; 3];

#[derive(Default)]
pub struct RowWriters {
    acked_numbers: [AtomicU64; 3],
    pub is_stopped: AtomicBool,
}

impl RowWriters {
    pub fn acked_numbers(&self) -> AckedRowNumbers {
        self.acked_numbers.each_ref().map(|n| n.load(SeqCst))
    }

    /// Inserts rows through one machine. An unacknowledged row is sent again. An acknowledged row is never sent again,
    /// so the test will notice if it is lost.
    pub fn insert_through_machine(&self, machine: usize) {
        let (last, mut session) = (&self.acked_numbers[machine - 1], None);
        while !self.is_stopped.load(SeqCst) {
            let n = last.load(SeqCst) + 1;
            let sql = format!("INSERT INTO noted VALUES ({machine}, {n}, md5('{n}')) ON CONFLICT DO NOTHING");
            session = session.or_else(|| connect(machine_address(machine, 5432)).ok());
            match session.as_mut().map(|session| query(session, &sql)) {
                Some(Ok(_)) => last.store(n, SeqCst),
                _ => session = None,
            }
            std::thread::park_timeout(INSERT_INTERVAL);
        }
    }

    pub fn wait_for_commits_on_every_machine(&self) {
        let before = self.acked_numbers();
        retry_until_ok("every machine takes commits", || {
            let now = self.acked_numbers();
            let go_on = now.iter().zip(before).all(|(now, before)| *now > before + 2);
            go_on.then_some(()).ok_or(format!("{now:?} after {before:?}"))
        });
    }
}

/// Checks that every acknowledged row exists, both in the heap and through the index.
pub fn check_acked_rows(server: SocketAddr, acknowledged: AckedRowNumbers, label: &str) {
    for (client, last) in MACHINES.into_iter().zip(acknowledged) {
        for unused in ["seqscan", "indexscan"] {
            let sql = format!(
                "BEGIN; SET redoubt.read_consistency = session; SET enable_bitmapscan = off; SET enable_{unused} = off; COMMIT;
                 SELECT count(*) FROM noted WHERE client = {client} AND n <= {last} AND digest = md5(n::text)"
            );
            let found = retry_until_ok("rows can be read", || query_once(server, &sql));
            assert_eq!(found, last.to_string(), "rows of client {client} in {label}, without {unused}");
        }
    }
}

/// Runs SQL in a new session, and returns the first value of the result.
pub fn query_once(server: SocketAddr, sql: &str) -> Result<String, String> {
    query(&mut connect(server)?, sql)
}

fn connect(server: SocketAddr) -> Result<RawClient, String> {
    let mut session = RawClient::from_stream(TcpStream::connect(server).map_err(|error| error.to_string())?);
    session.send_bytes(&encode_startup(b"user\0postgres\0database\0postgres\0\0"));
    let first = session.receive().ok_or("closed")?;
    if (first.kind, &first.body[..]) != (b'R', &[0; 4][..]) {
        return Err(format!("not let in without a password: {}", first.error_text()));
    }
    first_value(&session.read_until_ready()).map(|_| session)
}

fn query(session: &mut RawClient, sql: &str) -> Result<String, String> {
    session.send(b'Q', &[sql.as_bytes(), b"\0"].concat());
    first_value(&session.read_until_ready())
}

fn first_value(messages: &[Message]) -> Result<String, String> {
    let first = |kind| messages.iter().find(|message| message.kind == kind);
    first(b'E').map_or(Ok(()), |error| Err(error.error_text()))?;
    first(b'Z').ok_or("closed")?;
    Ok(String::from_utf8_lossy(first(b'D').and_then(|row| row.row_values()[0]).unwrap_or_default()).into())
}
