//! Tests that no client learns of a commit before it is durable.
//!
//! Each case pauses the device's flushes, commits, and lets the sessions run until they have responded or are waiting
//! for the quorum. No client may know of the commit at that point. Then either flushing resumes and all clients must
//! learn of the commit, or the machine is killed. Every commit that was revealed to a client must survive.
//! `DURABILITY_SEED` selects the cases.

use crate::cases::{Case, DEPENDENT_UPDATE, SCHEMA_SQL, random_case};
use crate::client::{PollingClient, Protocol, query_value};
use crate::in_process::InProcessServer;
use crate::options;
use redoubt_conformance::SeededRng;
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::scratch_dir;
use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::EmbeddedCluster;
use std::path::Path;
use std::time::{Duration, Instant};

const CASE_COUNT: usize = 400;
const SETTINGS: &[(&str, &str)] =
    &[("wal_level", "logical"), ("max_prepared_transactions", "300"), ("log_min_messages", "panic")];

#[test]
fn no_client_learns_of_a_commit_before_it_is_durable() {
    let seed = std::env::var("DURABILITY_SEED").map_or(7, |text| text.parse().expect("a seed is a number"));
    let home = scratch_dir("durability");
    let faults = run(&home, seed);
    assert!(faults.is_empty(), "DURABILITY_SEED={seed}\n{}", faults.join("\n"));
    std::fs::remove_dir_all(&home).expect("the directory can be removed");
}

#[test]
fn an_asynchronous_commit_is_acknowledged_at_once_and_seen_by_later_statements() {
    let machine = TestMachine::create(&scratch_dir("asynchronous"));
    let setup = split_statements("BEGIN / SET LOCAL synchronous_commit = off / INSERT INTO t VALUES (1)", 0);
    let mut writer = machine.connect(Protocol::Simple, &setup);
    let mut reader = machine.connect(Protocol::Simple, &[]);
    machine.storage.pause_flushes();
    writer.send(&["COMMIT".into()]);
    wait_until("the commit is answered", || writer.has_full_response());
    reader.send(&["SELECT 'found' FROM t".into()]);
    wait_until("the reader has begun", || {
        reader.has_full_response() || machine.is_waiting_for_flush(reader.pid)
    });
    machine.storage.resume_flushes();
    wait_until("the query is answered", || reader.has_full_response());
    assert!(reader.received_text().contains("found"));
}

#[test]
fn transactions_updating_one_row_do_not_wait_for_a_flush_before_commit() {
    let mut machine = TestMachine::create(&scratch_dir("hot-row"));
    query_value(&mut machine.client, "INSERT INTO hot VALUES (1, 0), (2, 0), (3, 0)");
    let protocols = [Protocol::Simple, Protocol::Extended].repeat(4);
    let mut peers = Vec::from_iter(protocols.into_iter().map(|protocol| machine.connect(protocol, &[])));
    let mut worker = machine.connect(Protocol::Simple, &["BEGIN".into()]);
    machine.storage.pause_flushes();
    for peer in &mut peers {
        peer.send(&split_statements(
            &format!("BEGIN / {DEPENDENT_UPDATE} / INSERT INTO history VALUES (1) / COMMIT"),
            1,
        ));
        wait_until("it waits for the flush", || machine.is_waiting_for_flush(peer.pid));
        wait_until("all but COMMIT is answered", || peer.received_text().contains("INSERT 0 1"));
    }
    worker.send(&["SELECT 'job ' || id FROM hot ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED".into()]);
    wait_until("the row is skipped", || worker.received_text().contains("job 2"));
    assert!(peers.iter_mut().all(|peer| !peer.received_text().contains("COMMIT")));
    machine.storage.resume_flushes();
    wait_until("all have committed", || peers.iter_mut().all(PollingClient::has_full_response));
    assert_eq!(query_value(&mut machine.client, "SELECT n FROM hot WHERE id = 1"), "8");
}

#[test]
fn a_dependent_transaction_waits_until_catalog_changes_are_durable() {
    let mut machine = TestMachine::create(&scratch_dir("dependent-ddl"));
    query_value(&mut machine.client, "INSERT INTO hot VALUES (1, 0)");
    let setup = format!("BEGIN / CREATE FUNCTION f() RETURNS int RETURN 1 / {DEPENDENT_UPDATE}");
    let mut peers =
        [&*setup, "BEGIN"].map(|setup| machine.connect(Protocol::Simple, &split_statements(setup, 1)));
    machine.storage.pause_flushes();
    for (peer, request) in peers
        .iter_mut()
        .zip(["COMMIT".into(), format!("{DEPENDENT_UPDATE} / INSERT INTO history VALUES (1)")])
    {
        peer.send(&split_statements(&request, 1));
        wait_until("it has run", || machine.is_waiting_for_flush(peer.pid) || peer.has_full_response());
        assert!(!peer.has_full_response());
    }
}

#[test]
fn copy_to_a_file_waits_for_the_commits_that_its_query_depends_on() {
    let home = scratch_dir("dependent-copy");
    let (mut machine, file) = (TestMachine::create(&home), home.join("rows"));
    query_value(&mut machine.client, "INSERT INTO hot VALUES (1, 0)");
    let copy = format!("COPY ({DEPENDENT_UPDATE} RETURNING n) TO '{}'", file.display());
    let mut peers =
        [DEPENDENT_UPDATE, &copy].map(|request| (machine.connect(Protocol::Simple, &[]), request));
    machine.storage.pause_flushes();
    for (peer, request) in &mut peers {
        peer.send(&split_statements(request, 1));
        wait_until("it waits for the flush", || machine.is_waiting_for_flush(peer.pid));
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap_or_default(), "");
    machine.storage.resume_flushes();
    wait_until("the rows are copied", || peers[1].0.has_full_response());
    assert_eq!(std::fs::read_to_string(&file).unwrap_or_default(), "2\n");
}

#[test]
fn exporting_data_waits_until_the_commits_it_depends_on_are_durable() {
    let home = scratch_dir("dependent-exports");
    let (mut machine, remote) = (TestMachine::create(&home), TestMachine::create(&home));
    let setup = format!(
        "CREATE EXTENSION postgres_fdw;
         CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{}');
         CREATE USER MAPPING FOR postgres SERVER s;
         CREATE FOREIGN TABLE far (id int) SERVER s OPTIONS (table_name 't');
         INSERT INTO hot SELECT generate_series(0, 3), 0;
         SELECT pg_advisory_lock(1)",
        remote.server.server.port
    );
    query_value(&mut machine.client, &setup);
    let copy = format!("COPY hot TO '{}'", home.join("hot").display());
    let ways = ["NULL", &copy, "PERFORM pg_export_snapshot()", "INSERT INTO far VALUES (1)"];
    for (number, way) in ways.into_iter().enumerate() {
        let [mut first, mut second] = [(); 2].map(|()| machine.connect(Protocol::Simple, &[]));
        machine.storage.pause_flushes();
        first.send(&split_statements(DEPENDENT_UPDATE, number));
        wait_until("it has committed", || machine.is_waiting_for_flush(first.pid));
        // If the session waits for the advisory lock, it has already exported the data.
        let block = format!("DO $$ BEGIN {DEPENDENT_UPDATE}; {way}; PERFORM pg_advisory_lock(1); END $$");
        second.send(&split_statements(&block, number));
        let has_left = || machine.server.host.instance.wait_event(second.pid) == Some(("Lock", "advisory"));
        wait_until(way, || machine.is_waiting_for_flush(second.pid) || has_left());
        assert_eq!(has_left(), way == "NULL", "{way}");
        machine.storage.resume_flushes();
        wait_until(way, has_left);
        query_value(&mut machine.client, &format!("SELECT pg_cancel_backend({})", second.pid));
        wait_until(way, || first.has_full_response() && second.has_full_response());
    }
}

fn run(home: &Path, seed: u64) -> Vec<String> {
    let (mut dice, mut machine, mut publisher) =
        (SeededRng::new(seed), TestMachine::create(home), TestMachine::create(home));
    query_value(&mut publisher.client, "CREATE PUBLICATION p FOR TABLE replicated");
    let source = format!("host=127.0.0.1 port={} user=postgres", publisher.server.server.port);
    query_value(
        &mut machine.client,
        &format!("CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION p WITH (copy_data = false)"),
    );
    query_value(&mut machine.client, "SELECT pg_create_logical_replication_slot('stream', 'test_decoding')");
    let (mut faults, mut promises) = (Vec::new(), Vec::new());
    for number in 10..10 + CASE_COUNT {
        let kill = dice.chance(2).then(|| dice.next_below(1 << 30) as u64);
        let is_feedback = kill.is_none() && dice.chance(2);
        let promise = match is_feedback {
            true => Some(machine.run_subscriber_feedback_case(&mut publisher, number, &mut faults)),
            false => machine.run_case(
                &random_case(&mut dice, number > CASE_COUNT * 3 / 4),
                number,
                kill,
                &mut faults,
            ),
        };
        promises.extend(promise.map(|promise| promise.replace('#', &number.to_string())));
        if kill.is_some() || number == 9 + CASE_COUNT {
            machine = machine.restart(home, seed);
            let broken = promises.extract_if(.., |promise| {
                query_value(&mut machine.client, &format!("SELECT {promise}")) != "t"
            });
            faults.extend(broken.map(|promise| format!("lost in a crash: {promise}")));
        }
    }
    faults
}

struct TestMachine {
    client: RawClient,
    server: InProcessServer,
    storage: CrashSimStorage,
}

impl TestMachine {
    fn create(home: &Path) -> TestMachine {
        let storage = CrashSimStorage::new();
        let made = EmbeddedCluster::create_on_storage(storage.clone(), options()).expect("a new volume");
        let mut machine = TestMachine::new(InProcessServer::serve(home, made, true, SETTINGS), storage);
        query_value(&mut machine.client, SCHEMA_SQL);
        machine
    }

    fn new(server: InProcessServer, storage: CrashSimStorage) -> TestMachine {
        server.host.instance.start_subscriptions().expect("a thread");
        TestMachine { client: RawClient::open_session(server.server.port), server, storage }
    }

    fn restart(self, home: &Path, seed: u64) -> TestMachine {
        let storage = self.storage.clone();
        storage.kill(seed);
        drop(self);
        let opened = EmbeddedCluster::open_on_storage(storage.clone(), options()).expect("opened again");
        TestMachine::new(InProcessServer::serve(home, opened, false, SETTINGS), storage)
    }

    fn connect(&self, protocol: Protocol, setup: &[String]) -> PollingClient {
        PollingClient::connect(&self.server.host, self.server.server.port, protocol, setup)
    }

    /// Whether a session is waiting for a flush. This reads the wait event directly, because a query might have to wait
    /// for the flush itself.
    fn is_waiting_for_flush(&self, pid: i32) -> bool {
        matches!(self.server.host.instance.wait_event(pid), Some(("IO", "QuorumCommit")))
    }

    /// Runs one test case and adds any violations to `faults`. If a client has learned of the commit, returns the SQL
    /// condition that must then stay true even after a crash.
    fn run_case(
        &mut self,
        case: &Case,
        number: usize,
        kill: Option<u64>,
        faults: &mut Vec<String>,
    ) -> Option<&'static str> {
        let what = format!("case {number}: {case:?}");
        if case.clients.iter().any(|part| part.protocol == Protocol::Replication) {
            wait_until("the slot is free", || {
                query_value(&mut self.client, "SELECT active FROM pg_replication_slots") == "f"
            });
        }
        let connect = |part: &crate::cases::ClientScript| {
            self.connect(part.protocol, &split_statements(&part.setup, number))
        };
        let mut peers: Vec<_> = case.clients.iter().map(|part| (connect(part), part)).collect();
        let knows = |peer: &mut PollingClient, sign: &str| {
            peer.received_text().contains(&sign.replace('#', &number.to_string()))
        };
        self.storage.pause_flushes();
        for (peer, part) in &mut peers {
            peer.send(&split_statements(&part.request, number));
            wait_until(&what, || {
                // The session may be blocked on the row lock of a transaction that is itself waiting before its COMMIT.
                let is_blocked = matches!(self.server.host.instance.wait_event(peer.pid), Some(("Lock", _)));
                is_blocked
                    || self.is_waiting_for_flush(peer.pid)
                    || peer.has_full_response()
                    || part.commit_marker.is_some_and(|sign| knows(peer, sign))
            });
        }
        if let Some(seed) = kill {
            self.storage.kill(seed);
            wait_until(&what, || peers.iter().all(|(peer, _)| !self.is_waiting_for_flush(peer.pid)));
        }
        let is_early =
            peers.iter_mut().any(|(peer, part)| part.commit_marker.is_some_and(|sign| knows(peer, sign)));
        faults.extend(is_early.then(|| format!("told before the flush, {what}")));
        if kill.is_some() {
            return is_early.then_some(case.durable_condition);
        }
        self.storage.resume_flushes();
        for (peer, part) in &mut peers {
            let Some(sign) = part.commit_marker else { continue };
            wait_until(&what, || {
                // A plain query may have seen the state before the commit, so repeat it.
                if peer.has_full_response() && !knows(peer, sign) {
                    peer.send(&split_statements(&part.request, number));
                }
                knows(peer, sign)
            });
        }
        Some(case.durable_condition)
    }

    /// Checks that a subscriber confirms a change only once it is durable, because its feedback lets the publisher
    /// discard the change.
    fn run_subscriber_feedback_case(
        &mut self,
        publisher: &mut TestMachine,
        number: usize,
        faults: &mut Vec<String>,
    ) -> &'static str {
        let mut worker = None;
        wait_until("the worker streams", || {
            worker = query_value(
                &mut self.client,
                "SELECT pid FROM pg_stat_subscription WHERE received_lsn IS NOT NULL",
            )
            .parse()
            .ok();
            worker.is_some()
        });
        self.storage.pause_flushes();
        query_value(&mut publisher.client, &format!("INSERT INTO replicated VALUES ({number})"));
        let end = query_value(&mut publisher.client, "SELECT pg_current_wal_lsn()");
        let query = format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots");
        let mut is_confirmed = || query_value(&mut publisher.client, &query) == "t";
        wait_until("the worker commits", || {
            worker.is_some_and(|pid| self.is_waiting_for_flush(pid)) || is_confirmed()
        });
        faults.extend(is_confirmed().then(|| format!("confirmed before the flush, case {number}")));
        self.storage.resume_flushes();
        wait_until("the change is confirmed", is_confirmed);
        "EXISTS (SELECT FROM replicated WHERE id = #)"
    }
}

impl Drop for TestMachine {
    /// Resumes flushing, without which the nodes could not shut down after a failed assertion.
    fn drop(&mut self) {
        self.storage.resume_flushes();
    }
}

fn split_statements(text: &str, number: usize) -> Vec<String> {
    text.split(" / ").filter(|sql| !sql.is_empty()).map(|sql| sql.replace('#', &number.to_string())).collect()
}

#[track_caller]
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "it never came about: {what}");
        std::thread::park_timeout(Duration::from_micros(500));
    }
}
