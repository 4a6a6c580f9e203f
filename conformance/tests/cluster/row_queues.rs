//! Tests sessions that wait for the same row: their order, how they leave the queue, and the admission queue before
//! their transactions.

use crate::{Client, wait};
use redoubt_conformance::raw_client::{RawClient, encode_packet};
use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const UPDATE_ROW_1_SQL: &str = "UPDATE t SET n = n + 1 WHERE id = 1";
const UPDATE_ROW_2_SQL: &str = "UPDATE t SET n = n + 1 WHERE id = 2";
const LOCK_ROW_1_SQL: &str = "SELECT FROM t WHERE id = 1 FOR UPDATE";
const CANCELED_ERROR: &str = "57014 canceling statement due to user request";

struct QueueTest {
    server: Server,
    observer: Client,
}

impl QueueTest {
    fn start(arguments: &[&str]) -> Self {
        let server = Server::start_with(&scratch_dir("row-queues").join("data"), unused_port(), arguments);
        let observer = Client::connect(server.port).with_setup_sql(
            "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)",
        );
        Self { server, observer }
    }

    fn begin_and_run(&self, sql: &str) -> Client {
        Client::connect(self.server.port).with_setup_sql("BEGIN").with_setup_sql(sql)
    }

    /// Starts a new transaction that blocks on a lock in `sql`.
    fn start_blocked(&mut self, sql: &str) -> Client {
        let mut client = self.begin_and_run("");
        client.send_query(sql);
        self.wait_until_blocked(&client);
        client
    }

    fn wait_until_blocked(&mut self, client: &Client) {
        let is_blocked = format!("SELECT pg_blocking_pids({}) <> '{{}}'", backend_pid(client));
        wait("it waits", || self.observer.run(&is_blocked) == "t");
    }

    fn cancel(&self, client: &Client) {
        let mut request = RawClient::connect(self.server.port);
        request.send_bytes(&encode_packet(80_877_102, &client.cancel_key));
        request.read_until_closed();
    }
}

fn backend_pid(client: &Client) -> i32 {
    i32::from_be_bytes(*client.cancel_key.first_chunk().expect("a process id"))
}

#[test]
fn waiters_get_a_row_in_the_order_of_their_arrival() {
    let mut rows = QueueTest::start(&[]);
    let merge = "MERGE INTO t USING (SELECT) s ON id = 1 WHEN MATCHED THEN UPDATE SET n = n + 1";
    let mut statements = [UPDATE_ROW_1_SQL, UPDATE_ROW_1_SQL, LOCK_ROW_1_SQL, merge].into_iter().cycle();
    let mut holder = rows.begin_and_run(UPDATE_ROW_1_SQL);
    let mut waiters = VecDeque::from_iter(statements.by_ref().take(8).map(|sql| rows.start_blocked(sql)));
    let served = "SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction'";
    for (turn, sql) in statements.take(24).enumerate() {
        holder.run(if turn % 5 == 4 { "ROLLBACK" } else { "COMMIT" });
        holder = waiters.pop_front().expect("eight wait");
        wait("one has the row", || !rows.observer.run(served).is_empty());
        rows.observer.assert_result(served, &backend_pid(&holder).to_string());
        holder.read_result().expect("no error");
        waiters.push_back(rows.start_blocked(sql));
    }
    rows.observer.assert_result("SELECT n FROM t WHERE id = 1", "15");
}

#[test]
fn waiters_can_leave_a_row_queue_after_the_row_was_updated() {
    let mut rows = QueueTest::start(&[]);
    let mut holder = rows.begin_and_run(UPDATE_ROW_1_SQL);
    let repeatable = format!("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; {UPDATE_ROW_1_SQL}");
    let [mut first, mut second, mut repeatable, mut canceled, mut last] =
        [UPDATE_ROW_1_SQL, "DELETE FROM t WHERE id = 1", &repeatable, UPDATE_ROW_1_SQL, LOCK_ROW_1_SQL]
            .map(|sql| rows.start_blocked(sql));
    holder.run("COMMIT");
    first.read_result().expect("it has the row");
    assert!(repeatable.read_result().is_err_and(|error| error.starts_with("40001")));
    rows.cancel(&canceled);
    assert_eq!(canceled.read_result(), Err(CANCELED_ERROR.into()));
    first.run("COMMIT");
    second.read_result().expect("it has the row");
    second.run("COMMIT");
    last.read_result().expect("the row has gone");
    rows.observer.assert_result("SELECT count(*) FROM pg_locks WHERE locktype = 'tuple'; TABLE t", "0\n2|0");
}

#[test]
fn a_waiter_is_not_moved_behind_a_lock_that_does_not_block_it() {
    let mut rows = QueueTest::start(&[]);
    let mut sharer = rows.begin_and_run("SELECT FROM t WHERE id = 1 FOR KEY SHARE");
    let mut holder = rows.begin_and_run(UPDATE_ROW_1_SQL);
    let [mut strong, mut weak] = [LOCK_ROW_1_SQL, UPDATE_ROW_1_SQL].map(|sql| rows.start_blocked(sql));
    holder.run("COMMIT");
    weak.read_result().expect("it passes");
    weak.run("COMMIT");
    sharer.run("COMMIT");
    strong.read_result().expect("it has the row");
}

#[test]
fn a_waiter_that_advances_in_the_row_lock_queue_rechecks_for_deadlock() {
    let mut rows = QueueTest::start(&["-cdeadlock_timeout=1h", "-clog_lock_waits=on"]);
    let mut holder = rows.begin_and_run(UPDATE_ROW_1_SQL);
    let [mut first, second] = [UPDATE_ROW_1_SQL; 2].map(|sql| rows.start_blocked(sql));
    let _last =
        rows.start_blocked(&format!("SET deadlock_timeout = 1; {UPDATE_ROW_2_SQL}; {UPDATE_ROW_1_SQL}"));
    let checks =
        || Server::read_log(&rows.server.dir).matches("still waiting for ExclusiveLock on tuple").count();
    wait("it has looked", || checks() == 1);
    holder.run("COMMIT");
    first.read_result().expect("it has the row");
    wait("it has looked again", || checks() == 2);
    let is_behind =
        format!("SELECT {} = ANY (pg_blocking_pids({}))", backend_pid(&first), backend_pid(&second));
    wait("the next waits", || rows.observer.run(&is_behind) == "t");
    first
        .with_setup_sql("SET deadlock_timeout = 1")
        .assert_result(UPDATE_ROW_2_SQL, "40P01 deadlock detected");
}

/// Checks that a transaction can be canceled while it waits in the admission queue. The queue keeps advancing, so a
/// cancel may come too late; the test repeats until one arrives in time.
#[test]
fn a_transaction_that_waits_for_admission_can_be_canceled() {
    let crowd = 16 * std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2)) + 40;
    let mut rows = QueueTest::start(&[&format!("-cmax_connections={}", crowd + 10)]);
    rows.observer.run("CREATE SEQUENCE begun");
    let (port, is_over) = (rows.server.port, Arc::new(AtomicBool::new(false)));
    let crowd = Vec::from_iter((0..crowd).map(|number| {
        // Sessions with a timeout bypass the admission queue, and keep it slow for the others.
        let timeout = format!("SET lock_timeout = '{}h'", u8::from(number >= 20));
        let (mut client, is_over) = (Client::connect(port).with_setup_sql(&timeout), is_over.clone());
        move || {
            while !is_over.load(Ordering::Relaxed) {
                client.run("SELECT pg_advisory_xact_lock(1), pg_sleep(0.002)");
            }
        }
    }));
    let crowd = Vec::from_iter(crowd.into_iter().map(std::thread::spawn));
    let mut client = Client::connect(port);
    let is_queued =
        format!("SELECT wait_event = 'Admission' FROM pg_stat_activity WHERE pid = {}", backend_pid(&client));
    wait("a statement is canceled before it has begun", || {
        client.run("SELECT pg_advisory_xact_lock(1), setval('begun', 1)");
        client.send_query("SELECT nextval('begun')");
        if rows.observer.run(&is_queued) == "t" {
            rows.cancel(&client);
        }
        client.read_result() == Err(CANCELED_ERROR.into())
            && client.run("SELECT last_value FROM begun") == "1"
    });
    is_over.store(true, Ordering::Relaxed);
    crowd.into_iter().for_each(|thread| thread.join().expect("no error"));
}
