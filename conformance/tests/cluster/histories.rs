//! Clients append to lists and increment a register while instances are killed, paused and switched over. Every
//! snapshot seen by any client, on any instance, must be a prefix of a single history that contains all acknowledged
//! commits.
//!
//! `REDOUBT_FAILOVERS` sets how often each fault is injected (`make failover`).

use crate::{Client, Cluster, loopback_address, wait};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

const LIST_COUNT: usize = 4;
/// Lists are trimmed to this many elements, so that vacuum has work to do and reads stay short.
const MAX_LIST_LEN: u64 = 300;
pub const SCHEMA_SQL: &str =
    "CREATE TABLE lists (list int, n bigint, pad text DEFAULT repeat('x', 900), PRIMARY KEY (list, n));
                      CREATE TABLE register AS SELECT 0::bigint AS total";
const READ_SNAPSHOT_SQL: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ;
                    SELECT coalesce(max(n), 0), count(n) FROM generate_series(0, 3) l LEFT JOIN lists ON list = l GROUP BY l ORDER BY l;
                    SELECT total, (SELECT coalesce(max(n), 0) FROM lists WHERE list = 0) FROM register; COMMIT";

/// The lengths of the lists.
type ListLengths = [u64; LIST_COUNT];

#[derive(Default)]
pub struct History {
    acked_lengths: [AtomicU64; LIST_COUNT],
    observed_snapshots: Mutex<Vec<ListLengths>>,
    /// The time of the last acknowledgement, and the longest gap between acknowledgements since this was last reset.
    last_commit_and_longest_gap: Mutex<(Option<Instant>, Duration)>,
    is_stopped: AtomicBool,
}

/// A guard that stops all other test clients when one of them fails.
struct StopGuard<'a>(&'a History);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, SeqCst);
    }
}

impl History {
    fn acked_lengths(&self) -> ListLengths {
        self.acked_lengths.each_ref().map(|length| length.load(SeqCst))
    }

    /// Repeats a step until the run is over, reconnecting whenever a fault has ended the session.
    fn repeat_until_stopped(&self, address: SocketAddr, step: impl Fn(&mut Client) -> Result<(), String>) {
        let _ending = StopGuard(self);
        while !self.is_stopped.load(SeqCst) {
            let session = Client::connect_at(address, "postgres").and_then(|mut client| {
                (0..500).take_while(|_| !self.is_stopped.load(SeqCst)).try_for_each(|_| step(&mut client))
            });
            if let Err(error) = session {
                std::thread::park_timeout(Duration::from_millis(2));
                // A recovery conflict is allowed: vacuum has truncated a table, and a failover does not wait for its
                // readers.
                assert!(
                    ["closed", "57P0", "72000", "57014 this reader", "40001 terminating connection"]
                        .iter()
                        .any(|accident| error.starts_with(accident)),
                    "{error}"
                );
            }
        }
    }

    fn append_to_list(&self, list: usize, client: &mut Client) -> Result<(), String> {
        let length = client.try_run(&format!(
            "INSERT INTO lists SELECT {list}, coalesce(max(n), 0) + 1 FROM lists WHERE list = {list} RETURNING n;
             DELETE FROM lists WHERE list = {list} AND n = (SELECT max(n) - {MAX_LIST_LEN} FROM lists WHERE list = {list});
             UPDATE register SET total = total + 1"
        ))?;
        let length = length.parse().expect("a number");
        assert!(self.acked_lengths[list].swap(length, SeqCst) < length, "an acknowledged commit is lost");
        let (last, longest) = &mut *self.last_commit_and_longest_gap.lock().expect("no panic");
        *longest = last.replace(Instant::now()).map_or(*longest, |last| last.elapsed().max(*longest));
        Ok(())
    }

    fn read_snapshot(&self, client: &mut Client, consistency: &str) -> Result<(), String> {
        client.try_run(&format!("SET redoubt.read_consistency = {consistency}"))?;
        let before = self.acked_lengths();
        let numbers: Vec<u64> = client
            .try_run(READ_SNAPSHOT_SQL)?
            .split(['|', '\n'])
            .map(|n| n.parse().expect("a number"))
            .collect();
        let lengths: ListLengths = std::array::from_fn(|list| numbers[2 * list]);
        let whole = lengths
            .iter()
            .flat_map(|length| [*length, MAX_LIST_LEN.min(*length)])
            .chain([lengths.iter().sum(), lengths[0]]);
        assert_eq!(numbers, whole.collect::<Vec<_>>(), "read skew, or a lost update");
        assert!(
            consistency == "eventual" || is_prefix(&before, &lengths),
            "a stale read: {lengths:?} after {before:?}"
        );
        self.observed_snapshots.lock().expect("no panic").push(lengths);
        Ok(())
    }

    /// Runs clients against these cluster addresses and their reader addresses while faults are injected.
    pub fn run_clients(&self, addresses: &[SocketAddr], faults: impl FnOnce()) {
        std::thread::scope(|scope| {
            let _ending = StopGuard(self);
            for (list, address) in (0..LIST_COUNT).zip(addresses.iter().cycle()) {
                scope.spawn(move || {
                    self.repeat_until_stopped(*address, |client| self.append_to_list(list, client))
                });
            }
            for address in addresses {
                scope.spawn(|| {
                    self.repeat_until_stopped(*address, |client| self.read_snapshot(client, "session"))
                });
            }
            for (consistency, address) in
                ["session", "eventual", "eventual"].into_iter().zip(addresses.iter().cycle())
            {
                let readers = SocketAddr::new(address.ip(), address.port() + 1);
                scope.spawn(move || {
                    self.repeat_until_stopped(readers, |client| self.read_snapshot(client, consistency))
                });
            }
            faults();
        });
    }

    /// Reads a final snapshot from each instance, and checks that all observed snapshots are consistent.
    pub fn check_snapshots(&self, instances: &[SocketAddr]) {
        for address in instances {
            wait("a last look", || {
                Client::connect_at(*address, "postgres")
                    .and_then(|mut client| self.read_snapshot(&mut client, "session"))
                    .is_ok()
            });
        }
        let mut seen = self.observed_snapshots.lock().expect("no panic");
        seen.sort_unstable();
        assert_eq!(seen.windows(2).find(|pair| !is_prefix(&pair[0], &pair[1])), None, "a long fork");
        println!("{} commits, {} snapshots", self.acked_lengths().iter().sum::<u64>(), seen.len());
    }

    /// Records and checks a history of operations on a writer and two readers while faults are injected. Returns, for
    /// each fault, the sorted lengths of the periods without a commit.
    pub fn run_with_faults(&self, cluster: &Cluster, faults: &[Fault]) -> Vec<(&'static str, Vec<Duration>)> {
        let (rounds, port) = (failover_rounds(), cluster.server.port);
        let mut silences: Vec<_> = faults.iter().map(|(name, _)| (*name, Vec::new())).collect();
        self.run_clients(&[loopback_address(port)], || {
            for at in (0..rounds).flat_map(|_| 0..faults.len()) {
                wait("vacuum", || cluster.server.try_psql("VACUUM lists, register").is_ok());
                self.wait_for_progress();
                self.take_longest_commit_gap();
                faults[at].1(cluster);
                self.wait_for_progress();
                silences[at].1.push(self.take_longest_commit_gap());
                cluster.wait_for_readers();
            }
        });
        self.check_snapshots(&[2, 3, 4].map(|own| loopback_address(port + own)));
        println!("The longest time without a commit:");
        for (accident, times) in &mut silences {
            times.sort_unstable();
            let [p50, p99, most] =
                [50, 99, 100].map(|percent| times[(times.len() * percent).div_ceil(100) - 1].as_millis());
            println!("{accident:<14} {rounds} times: p50 {p50} ms, p99 {p99} ms, at most {most} ms");
        }
        silences
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(SeqCst)
    }

    pub fn wait_for_progress(&self) {
        self.wait_for_lists_to_grow(LIST_COUNT);
    }

    pub fn wait_for_some_progress(&self) {
        self.wait_for_lists_to_grow(1);
    }

    fn wait_for_lists_to_grow(&self, count: usize) {
        let before = self.acked_lengths();
        let grown =
            || before.iter().zip(self.acked_lengths()).filter(|(before, now)| *now >= *before + 20).count();
        wait("clients go on", || self.is_stopped.load(SeqCst) || grown() >= count);
        assert!(!self.is_stopped.load(SeqCst), "a client has failed");
    }

    pub fn take_longest_commit_gap(&self) -> Duration {
        std::mem::take(&mut self.last_commit_and_longest_gap.lock().expect("no panic").1)
    }
}

pub fn failover_rounds() -> usize {
    std::env::var("REDOUBT_FAILOVERS").map_or(3, |rounds| rounds.parse().expect("a number"))
}

fn is_prefix(earlier: &ListLengths, later: &ListLengths) -> bool {
    earlier.iter().zip(later).all(|(earlier, later)| earlier <= later)
}

pub type Fault = (&'static str, fn(&Cluster));

pub const FAULTS: [Fault; 4] = [
    ("writer killed", |cluster| cluster.kill("writer")),
    ("switchover", |cluster| wait("a switchover", || cluster.run("ctl failover").contains("the writer"))),
    ("reader killed", |cluster| {
        cluster.kill(&format!("instance-{}", cluster.instances_with_role("reader")[0]["id"]))
    }),
    ("writer paused", |cluster| {
        let paused = cluster.pause("writer");
        let pid_file = cluster.server.dir.join("writer/pid");
        wait("it is deposed", || std::fs::read_to_string(&pid_file).is_ok_and(|pid| pid.trim() != paused.0));
    }),
];

#[test]
fn all_clients_see_the_same_history() {
    let defaults = ["redoubt.writer_lease_ms=1500", "redoubt.switchover_wait_ms=250"];
    let cluster =
        Cluster::start(2, &[&defaults[..], &["shared_buffers=1MB", "redoubt.file_cache_size=1MB"]].concat());
    cluster.connect_writer().with_setup_sql("SET synchronous_commit = remote_apply").run(SCHEMA_SQL);
    History::default().run_with_faults(&cluster, &FAULTS);
    cluster.server.assert_integrity();
}
