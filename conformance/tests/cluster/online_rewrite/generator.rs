//! Random online rewrites beside random writes and faults, compared with PostgreSQL running the plain statements.
//!
//! Each writer has its own rows, so different writers' transactions commute. A transaction enters its text into a
//! journal, with the number of ALTER TABLEs that it sees. PostgreSQL then runs the journal, with the plain statements
//! at those places. So a commit whose response was lost needs no handling.
//!
//! `REDOUBT_REWRITE_SECONDS` makes the run longer, and `REDOUBT_REWRITE_SEED` chooses its first episode.

use crate::histories::FAULTS;
use crate::migrations::number_from_env;
use crate::{Client, Cluster, loopback_address, wait};
use redoubt_conformance::{
    SeededRng, Suite, TestServer, copy_suite_for_postgres_user, scratch_dir, unused_port,
};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

const WRITERS: i32 = 3;
/// Writer `w` has the IDs and keys from `w * IDS_PER_WRITER` on. A third of them exist at first.
const IDS_PER_WRITER: i32 = 600;

const SCHEMA_SQL: &str = "DROP SCHEMA public CASCADE; CREATE SCHEMA public;
    CREATE TABLE journal (writer int, number int, alters int, sql text);
    CREATE FUNCTION long(n int) RETURNS text RETURN (SELECT string_agg(md5((n + g)::text), '') FROM generate_series(1, n) g);
    CREATE TABLE t (id int PRIMARY KEY, k int, n int, body text, tags int[]) LAYOUT;
    CREATE INDEX t_k ON t (k); CREATE INDEX ON t ((n % 7)) WHERE n > 3; CREATE INDEX ON t USING gin (tags);
    CREATE INDEX ON t USING brin (n); CREATE INDEX ON t USING hash (body); CREATE INDEX ON t USING gist (point(k, k));
    CREATE TABLE child (id int REFERENCES t ON UPDATE CASCADE ON DELETE CASCADE, n int);
    INSERT INTO t SELECT g, g, 0, long(CASE g % 90 WHEN 0 THEN 300 ELSE 1 END), ARRAY[g % 5] FROM generate_series(0, 1799, 3) g";
const LAYOUTS: [&str; 2] = [
    "WITH (fillfactor = 80); ALTER TABLE t ADD UNIQUE (k) DEFERRABLE INITIALLY DEFERRED",
    "PARTITION BY HASH (id); CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
     CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
];

/// `$a` and `$b` are two of the writer's IDs.
const CHANGES: [&str; 10] = [
    "INSERT INTO t (id, k, n, body, tags) VALUES ($a, $b, 1, long({1|1|90|400}), ARRAY[1, $b])",
    "INSERT INTO t (id, k, n, body) VALUES ($a, $a, 2, 'new') ON CONFLICT (id) DO {NOTHING|UPDATE SET n = t.n + 1}",
    "UPDATE t SET {n = n + 1|body = long({1|200})|tags = ARRAY[$b]|body = body} WHERE id BETWEEN $a AND $a + {0|9}",
    "UPDATE t SET id = $b WHERE id = $a",
    "UPDATE t SET k = $a + $b - k WHERE k IN ($a, $b)",
    "DELETE FROM t WHERE id = $a",
    "INSERT INTO child SELECT id, n FROM t WHERE id BETWEEN $a AND $a + 3",
    "INSERT INTO child VALUES (NULL, $a)",
    "SAVEPOINT s; UPDATE t SET n = n + 100 WHERE id BETWEEN $a AND $a + 9; {ROLLBACK TO|RELEASE} s",
    "SAVEPOINT s; DELETE FROM t WHERE id BETWEEN $a AND $a + 9; ROLLBACK TO s",
];
/// `$n` is the number of the statement. A partition key cannot change its type, so the first is not for all layouts.
const ALTERATIONS: [&str; 6] = [
    "ALTER id TYPE bigint",
    "ALTER n TYPE {bigint|int|numeric} USING n + {0|1|1000}",
    "ALTER k TYPE {int|bigint}, ALTER body TYPE {text|varchar} USING body || 'x'",
    "ADD size_$n int GENERATED ALWAYS AS ($n) STORED, ADD seven_$n int DEFAULT 7",
    "ALTER n SET NOT NULL",
    "ALTER tags TYPE {int|bigint}[]",
];
const REPACKS: [&str; 2] = ["REPACK (CONCURRENTLY) t", "REPACK (CONCURRENTLY) t USING INDEX t_k"];
const CONTENTS_QUERY: &str =
    "SELECT id, k, n, md5(t::text) FROM t ORDER BY id; SELECT * FROM child ORDER BY 1, 2";
/// What no alteration changes, through an index and without one.
const KEYS_QUERY: &str = "SET enable_seqscan = off; SELECT count(*), sum(id::bigint * k) FROM t WHERE k >= 0;
    RESET enable_seqscan; SELECT count(*), sum(id::bigint * k) FROM t";
const ALTER_COUNT_QUERY: &str = "SELECT relchecks FROM pg_class WHERE oid = 't'::regclass";

struct Episode<'a> {
    cluster: &'a Cluster,
    seed: u64,
    has_faults: bool,
    /// Whether one writer is to enter a change into the journal without making it.
    loses_change: AtomicBool,
    is_stopped: AtomicBool,
    commits: AtomicUsize,
}

impl Episode<'_> {
    fn connect(&self) -> Client {
        let mut client = None;
        wait("a writer answers", || {
            client = Client::connect_at(loopback_address(self.cluster.server.port), "postgres").ok();
            client.is_some()
        });
        client.expect("it was waited for")
    }

    /// Fails for an error that neither the random statements nor a fault explain.
    fn check_error(&self, error: &str, sql: &str) {
        let is_fault = ["closed", "57P0", "08", "25006"].iter().any(|start| error.starts_with(start));
        assert!(
            error.starts_with("23505") || is_fault && self.has_faults,
            "seed {}: {error}: {sql}",
            self.seed
        );
    }

    fn write(&self, writer: i32) {
        let (mut rng, mut client) = (SeededRng::new(self.seed * 100 + writer as u64), self.connect());
        for number in (0..).take_while(|_| !self.is_stopped.load(SeqCst)) {
            let changes = (0..rng.between(1, 3)).map(|_| {
                let [a, b] = [(); 2]
                    .map(|()| (writer * IDS_PER_WRITER + rng.between(0, IDS_PER_WRITER - 10)).to_string());
                let template = *rng.pick(&CHANGES);
                rng.expand_alternatives(template).replace("$a", &a).replace("$b", &b)
            });
            let sql = Vec::from_iter(changes).join("; ");
            let lost = match self.loses_change.swap(false, SeqCst) {
                true => format!("; INSERT INTO t (id, k, n) VALUES (-1 - {number}, -1 - {number}, 0)"),
                false => String::new(),
            };
            let gid = format!("'writer {writer}'");
            let ending = if lost.is_empty() { rng.next_below(8) } else { usize::MAX };
            let end = if ending < 2 { format!("PREPARE TRANSACTION {gid}") } else { "COMMIT".into() };
            // No ALTER TABLE commits while the transaction has the lock.
            let text = format!(
                "BEGIN; {sql}; LOCK t IN ACCESS SHARE MODE;
                 INSERT INTO journal VALUES ({writer}, {number}, ({ALTER_COUNT_QUERY}), $${sql}{lost}$$); {end}"
            );
            let result = client.try_run(&text).and_then(|_| match ending {
                0 => client.try_run(&format!("COMMIT PREPARED {gid}")),
                1 => client.try_run(&format!("ROLLBACK PREPARED {gid}")),
                _ => Ok(String::new()),
            });
            let Err(error) = result else {
                self.commits.fetch_add(1, SeqCst);
                continue;
            };
            self.loses_change.fetch_or(!lost.is_empty(), SeqCst);
            self.check_error(&error, &text);
            if !error.starts_with("23505") || client.try_run("ROLLBACK").is_err() {
                wait("no prepared transaction is left", || {
                    client = self.connect();
                    client
                        .try_run(&format!("COMMIT PREPARED {gid}"))
                        .is_err_and(|error| error.starts_with("42704"))
                });
            }
        }
    }

    fn vacuum(&self) {
        while !self.is_stopped.load(SeqCst) {
            let _ = self.connect().try_run("VACUUM t").inspect_err(|error| self.check_error(error, "VACUUM"));
            self.wait_for_commits(10);
        }
    }

    fn wait_for_commits(&self, count: usize) {
        let goal = self.commits.load(SeqCst) + count;
        wait("the writers commit", || self.commits.load(SeqCst) >= goal || self.is_stopped.load(SeqCst));
    }

    /// Runs one rewrite. Without a fault, a snapshot from before it must see the same keys afterwards.
    fn rewrite(&self, sql: &str, rng: &mut SeededRng) {
        let old = (!self.has_faults && rng.chance(60)).then(|| {
            let mut old = self.connect();
            let name = old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()");
            let import = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'");
            (old, self.connect().with_setup_sql(&import).run(&format!("{KEYS_QUERY}; COMMIT")))
        });
        let (mut holder, mut admin) = (self.connect(), self.connect());
        let _may_be_closed = holder.try_run("BEGIN; LOCK t IN ACCESS SHARE MODE");
        admin.send_query(sql);
        self.wait_for_commits(rng.next_below(30));
        let strikes_early = rng.chance(50);
        if !strikes_early {
            let _may_be_closed = holder.try_run("COMMIT");
            self.wait_for_commits(rng.next_below(5));
        }
        if self.has_faults && rng.chance(50) {
            rng.pick(&FAULTS[..2]).1(self.cluster);
            self.cluster.wait_for_readers();
        }
        drop(holder);
        if let Err(error) = admin.read_result() {
            assert!(!error.starts_with("23505"), "seed {}: {error}: {sql}", self.seed);
            self.check_error(&error, sql);
        }
        if let Some((mut old, keys)) = old {
            assert_eq!(old.run(KEYS_QUERY), keys, "seed {}: an old snapshot after {sql}", self.seed);
        }
    }

    /// Runs some rewrites, and returns the subcommands of the ALTER TABLEs that have committed.
    fn run_rewrites(&self, is_partitioned: bool, rng: &mut SeededRng) -> Vec<String> {
        let mut alters = Vec::new();
        for _ in 0..3 {
            if rng.chance(35) {
                self.rewrite(rng.pick::<&str>(&REPACKS), rng);
                continue;
            }
            let template = *rng.pick(&ALTERATIONS[usize::from(is_partitioned)..]);
            let commands = rng.expand_alternatives(template).replace("$n", &alters.len().to_string());
            let commands = format!("{commands}, ADD CHECK (n >= 0)");
            self.rewrite(&format!("ALTER TABLE CONCURRENTLY t {commands}"), rng);
            if self.connect().run(ALTER_COUNT_QUERY) != alters.len().to_string() {
                alters.push(commands);
            }
        }
        self.wait_for_commits(5);
        alters
    }

    /// Returns the tables' contents in Redoubt and in PostgreSQL.
    fn run(&self, postgres: &mut Client) -> [String; 2] {
        let mut rng = SeededRng::new(self.seed);
        let layout = rng.next_below(LAYOUTS.len());
        let schema = SCHEMA_SQL.replace("LAYOUT", LAYOUTS[layout]);
        self.connect().run(&schema);
        let alters = std::thread::scope(|threads| {
            let _stop = StopOnDrop(&self.is_stopped);
            for writer in 0..WRITERS {
                threads.spawn(move || {
                    let _stop = StopOnDrop(&self.is_stopped);
                    self.write(writer)
                });
            }
            threads.spawn(|| self.vacuum());
            self.run_rewrites(layout == 1, &mut rng)
        });
        let mut redoubt = self.connect();
        postgres.run(&schema);
        for count in 0..=alters.len() {
            let journal = format!("SELECT sql FROM journal WHERE alters = {count} ORDER BY writer, number");
            for sql in redoubt.run(&journal).lines() {
                postgres.run(&format!("BEGIN; {sql}; COMMIT"));
            }
            alters.get(count).map(|commands| postgres.run(&format!("ALTER TABLE t {commands}")));
        }
        [redoubt.run(CONTENTS_QUERY), postgres.run(CONTENTS_QUERY)]
    }
}

/// Stops all threads of an episode when one ends or fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[test]
fn random_rewrites_give_what_postgresql_does() {
    let home = scratch_dir("online-rewrite");
    let suite = copy_suite_for_postgres_user(&Suite::fetch().expect("PostgreSQL"), &home).expect("a copy");
    let mut reference = TestServer::postgres(&suite, &[], home.join("postgresql"), unused_port());
    reference.start_fresh().expect("PostgreSQL starts");
    let mut postgres = Client::connect(reference.port);
    let cluster = Cluster::start(1, &["max_prepared_transactions=10", "redoubt.switchover_wait_ms=250"]);
    let episode = |seed: u64, loses_change: bool| Episode {
        cluster: &cluster,
        seed,
        has_faults: seed.is_multiple_of(3),
        loses_change: loses_change.into(),
        is_stopped: false.into(),
        commits: 0.into(),
    };
    let (first, began) = (number_from_env("REDOUBT_REWRITE_SEED", 1), Instant::now());
    let length = Duration::from_secs(number_from_env("REDOUBT_REWRITE_SECONDS", 0));
    for seed in (first..).take_while(|seed| *seed < first + 3 || began.elapsed() < length) {
        let episode = episode(seed, false);
        let [ours, theirs] = episode.run(&mut postgres);
        let difference = ours.lines().zip(theirs.lines()).find(|(ours, theirs)| ours != theirs);
        assert!(ours == theirs, "seed {seed}: {difference:?}");
        cluster.server.assert_integrity();
        println!("seed {seed}: {} transactions", episode.commits.into_inner());
    }
    let [ours, theirs] = episode(1, true).run(&mut postgres);
    assert!(ours != theirs, "a lost change is not noticed");
}
