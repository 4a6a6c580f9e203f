//! Tests schema migrations under load at each isolation level, with a reader and failovers. Every snapshot on every
//! instance must have the correct total balance, complete invoices and no orphans, and the same rows with and without
//! indexes.
//!
//! Each migration recipe runs once, and is repeated for `REDOUBT_MIGRATION_SECONDS` if that is set.

mod index_builds;
mod recipes;

use crate::histories::FAULTS;
use crate::{Client, Cluster, loopback_address, wait};
use recipes::MIGRATION_SCRIPTS;
use redoubt_conformance::SeededRng;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

const ISOLATION_LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
/// The number of schema migrations between failovers. It is coprime to the total number of migrations, so that a long
/// run interrupts each of them.
const MIGRATIONS_PER_FAILOVER: usize = 5;
const FORCE_INDEX_SCAN_SQL: &str =
    "SET LOCAL enable_seqscan = off; SET LOCAL enable_indexscan = on; SET LOCAL enable_bitmapscan = off";
const FORCE_SEQ_SCAN_SQL: &str =
    "SET LOCAL enable_seqscan = on; SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off";
/// The errors after which a client retries: conflicts, and the effects of a failover on a session.
const TRANSIENT_ERRORS: &[&str] = &["40001", "40P01", "closed", "57P0", "72000", "57014 this reader"];

/// Invariants, as (query, the result that it must return in every snapshot).
const INVARIANTS: &[(&str, &str)] = &[
    ("SELECT count(state::text), sum(balance) FROM account WHERE id > 0", "100|10000"),
    ("SELECT count(*), sum(balance) FROM account WHERE branch >= 0", "100|10000"),
    ("SELECT count(*), sum(balance) FROM account WHERE balance > -1000000000", "100|10000"),
    ("SELECT sum(balance_of(id)) FROM generate_series(1, 100) id", "10000"),
    ("SELECT count(*), sum(balance) FROM statement WHERE id > 0", "100|10000"),
    ("SELECT * FROM invoice WHERE NOT EXISTS (SELECT FROM customer WHERE id = invoice.customer)", ""),
    ("SELECT * FROM line WHERE NOT EXISTS (SELECT FROM invoice WHERE id = line.invoice)", ""),
    // A rewriting ALTER TABLE is not MVCC-safe. The locks are taken before the snapshot, so that no rewrite can happen
    // in between.
    (
        "LOCK invoice, line IN ACCESS SHARE MODE;
         SELECT * FROM invoice WHERE total IS DISTINCT FROM (SELECT sum(amount) FROM line WHERE line.invoice = id)",
        "",
    ),
];

/// A function that runs the statements of one transaction at the given isolation level.
type Workload = fn(&mut Client, &mut SeededRng, &str) -> Result<(), String>;

struct WorkloadState {
    /// The number of transactions that each client has committed.
    commit_counts: Vec<AtomicUsize>,
    completed_migrations: AtomicUsize,
    is_stopped: AtomicBool,
}

/// A guard that stops the other clients when one exits.
struct StopGuard<'a>(&'a WorkloadState);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, SeqCst);
    }
}

#[test]
fn invariants_hold_through_migrations_and_failovers() {
    let length = Duration::from_secs(number_from_env("REDOUBT_MIGRATION_SECONDS", 0));
    let cluster = Cluster::start(1, &["redoubt.switchover_wait_ms=250", "deadlock_timeout=100ms"]);
    cluster
        .connect_writer()
        .with_setup_sql("SET synchronous_commit = remote_apply")
        .run(include_str!("migrations/shop.sql"));
    let port = cluster.server.port;
    let on_writer = ISOLATION_LEVELS.iter().flat_map(|level| {
        [transfer, delete_or_recreate_customer, check_random_invariant].map(|work| (port, *level, work))
    });
    let on_reader =
        ISOLATION_LEVELS[..2].iter().map(|level| (port + 1, *level, check_random_invariant as Workload));
    let clients: Vec<(u16, &str, Workload)> = on_writer.chain(on_reader).collect();
    let commit_counts = clients.iter().map(|_| AtomicUsize::new(0)).collect();
    let load = &WorkloadState {
        commit_counts,
        completed_migrations: AtomicUsize::new(0),
        is_stopped: AtomicBool::new(false),
    };
    let (started, mut failovers) = (Instant::now(), 0);
    std::thread::scope(|scope| {
        let _ending = StopGuard(load);
        for (number, client) in clients.into_iter().enumerate() {
            scope.spawn(move || load.run_client(number, client));
        }
        scope.spawn(|| load.repeat_until_stopped(port, |client| load.migrate(client)));
        for done in (1..).take_while(|done| *done <= MIGRATION_SCRIPTS.len() || started.elapsed() < length) {
            wait("a recipe ends", || load.is_stopped() || load.completed_migrations.load(SeqCst) >= done);
            assert!(!load.is_stopped(), "a client has failed");
            if done % MIGRATIONS_PER_FAILOVER == 0 {
                FAULTS[failovers % 2].1(&cluster);
                failovers += 1;
                load.wait_for_commits();
                cluster.wait_for_readers();
            }
        }
    });
    for mut client in [cluster.connect_writer(), cluster.connect_reader()] {
        for (query, expected) in INVARIANTS {
            client.assert_result(&format!("{FORCE_INDEX_SCAN_SQL}; {query}"), expected);
            client.assert_result(&format!("{FORCE_SEQ_SCAN_SQL}; {query}"), expected);
        }
    }
    cluster.server.assert_integrity();
    println!(
        "{:?} recipes, {failovers} failovers, commits by client: {:?}",
        load.completed_migrations, load.commit_counts
    );
}

impl WorkloadState {
    fn is_stopped(&self) -> bool {
        self.is_stopped.load(SeqCst)
    }

    /// Repeats `step` until the load is stopped, reconnecting whenever a fault has ended the session.
    fn repeat_until_stopped(&self, port: u16, mut step: impl FnMut(&mut Client) -> Result<(), String>) {
        let _ending = StopGuard(self);
        let check =
            |error: &str| assert!(TRANSIENT_ERRORS.iter().any(|start| error.starts_with(start)), "{error}");
        while !self.is_stopped() {
            let session = Client::connect_at(loopback_address(port), "postgres").and_then(|mut client| {
                // Reconnect periodically, because otherwise the sessions of a promoted reader would stay on the writer.
                for _ in (0..100).take_while(|_| !self.is_stopped()) {
                    if let Err(error) = step(&mut client) {
                        check(&error);
                        client.try_run("ROLLBACK")?;
                    }
                }
                Ok(())
            });
            if let Err(error) = session {
                check(&error);
                std::thread::park_timeout(Duration::from_millis(10));
            }
        }
    }

    fn run_client(&self, number: usize, (port, level, work): (u16, &str, Workload)) {
        let mut rng = SeededRng::new(number as u64);
        self.repeat_until_stopped(port, |client| {
            let scans = rng.pick(&[
                FORCE_INDEX_SCAN_SQL,
                FORCE_INDEX_SCAN_SQL,
                FORCE_INDEX_SCAN_SQL,
                FORCE_SEQ_SCAN_SQL,
            ]);
            run_sql(client, &format!("BEGIN ISOLATION LEVEL {level}; {scans}"))?;
            work(client, &mut rng, level)?;
            run_sql(client, "COMMIT")?;
            self.commit_counts[number].fetch_add(1, SeqCst);
            Ok(())
        });
    }

    fn migrate(&self, client: &mut Client) -> Result<(), String> {
        // An interrupted build leaves an invalid index behind.
        for index in
            run_sql(client, "SELECT indexrelid::regclass FROM pg_index WHERE NOT indisvalid")?.lines()
        {
            run_sql(client, &format!("DROP INDEX CONCURRENTLY {index}"))?;
        }
        let done = self.completed_migrations.load(SeqCst);
        for step in MIGRATION_SCRIPTS[done % MIGRATION_SCRIPTS.len()] {
            run_sql(client, &step.replace("<round>", &done.to_string()))?;
            self.wait_for_commits();
        }
        self.completed_migrations.fetch_add(1, SeqCst);
        Ok(())
    }

    fn wait_for_commits(&self) {
        let before: Vec<usize> = self.commit_counts.iter().map(|count| count.load(SeqCst)).collect();
        let all_went_on =
            || self.commit_counts.iter().zip(&before).all(|(count, before)| count.load(SeqCst) > *before);
        wait("every client commits", || self.is_stopped() || all_went_on());
    }
}

/// Transfers money between two accounts. At isolation levels above READ COMMITTED it computes the new balances from
/// values that it has read, so that a missed conflict changes the sum.
fn transfer(client: &mut Client, rng: &mut SeededRng, level: &str) -> Result<(), String> {
    // Take the snapshot before the locks.
    run_sql(client, "SELECT 1")?;
    let (first, amount) = (rng.between(1, 99), rng.between(-9, 9));
    for (id, amount) in [(first, amount), (rng.between(first + 1, 100), -amount)] {
        let old = if level == ISOLATION_LEVELS[0] {
            "balance".into()
        } else {
            run_sql(client, &format!("SELECT balance_of({id})"))?
        };
        let moved = rng.next_below(2);
        let update = format!(
            "UPDATE account SET balance = {old} + {amount}, branch = branch + {moved} WHERE id = {id} RETURNING id"
        );
        assert_eq!(run_sql(client, &update)?, id.to_string(), "{level}: {update}");
    }
    Ok(())
}

/// Deletes a customer with all rows that reference it, or recreates it. Each isolation level has its own customers.
fn delete_or_recreate_customer(client: &mut Client, rng: &mut SeededRng, level: &str) -> Result<(), String> {
    let id = rng.next_below(10) * ISOLATION_LEVELS.len()
        + ISOLATION_LEVELS.iter().position(|other| *other == level).expect("a level");
    if run_sql(client, &format!("DELETE FROM customer WHERE id = {id} RETURNING id"))?.is_empty() {
        let [a, b] = [(); 2].map(|()| rng.between(1, 50));
        run_sql(
            client,
            &format!(
                "INSERT INTO customer VALUES ({id}); INSERT INTO invoice VALUES ({id}, {id}, {a} + {b})"
            ),
        )?;
        run_sql(client, &format!("INSERT INTO line VALUES ({id}, 1, {a}), ({id}, 2, {b})"))?;
    }
    Ok(())
}

fn check_random_invariant(client: &mut Client, rng: &mut SeededRng, level: &str) -> Result<(), String> {
    let (query, expected) = *rng.pick(INVARIANTS);
    if !query.starts_with("LOCK") {
        run_sql(client, "SELECT 1")?;
    }
    assert_eq!(
        run_sql(client, query)?,
        expected,
        "{level} on {:?}: {query}",
        client.try_run(crate::INSTANCE_AND_ROLE_QUERY)
    );
    Ok(())
}

fn run_sql(client: &mut Client, sql: &str) -> Result<String, String> {
    client.try_run(sql).map_err(|error| format!("{error}: {sql}"))
}

pub(crate) fn number_from_env(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}
