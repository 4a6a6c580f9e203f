//! Repeats a generator's queries on a reader and a standby, which must return the same results as the writer's row
//! executor.
//!
//! The generator records its queries. Before their tables change, it runs a round: one transaction deletes rows from
//! some tables, and a second one reinserts them. The replicas are queried while each transaction is open or prepared,
//! and after it has ended.

mod transaction;

use super::Servers;
use super::ageing::DISCARD_PLANS_SQL;
use crate::raw_client::{Message, RawClient};
use crate::rng::SeededRng;
use crate::side_by_side::{
    Comparison, ComparisonTally, RowExtractor, SESSION_SETTINGS_SQL, SessionPair, compare_named_responses,
    first_error, query_rows, sorted_rows,
};
use transaction::{ASYNC_COMMIT_STATE, COMMIT_ENDINGS, ROLLBACK_ENDINGS, Table, TransactionEnding};

const USE_ROW_EXECUTOR_SQL: &str = "SET LOCAL redoubt.executor = row; ";
const USE_DATAFUSION_SQL: &str = "SET LOCAL redoubt.executor = datafusion; ";
/// SQL that makes the planner use DataFusion wherever it can. Used for a query that DataFusion can run only in part.
const PREFER_DATAFUSION_SQL: &str = "SET LOCAL redoubt.datafusion_above_cost = 0; ";
/// A statement that makes all earlier log records durable, including those of open transactions.
const FLUSH_LOG_SQL: &str = "COMMENT ON SCHEMA replicas IS 'a mark'";
const TABLES_PER_ROUND: usize = 3;
/// The minimum number of sync points in one round of replica checks. At a sync point, the replicas catch up with the
/// writer and their results are compared with the writer's. The recorded queries are split into this many sets, and
/// each sync point runs one set.
const MIN_SYNC_POINTS: usize = 4;
/// The number of scans after which a table is in the column cache. The cache loads a changed block only after eight
/// scans have read its page.
const SCANS_UNTIL_CACHED: usize = 9;
const LIST_TABLES_SQL: &str = "SELECT oid::regclass FROM pg_class \
    WHERE relkind IN ('r', 'm') AND relispopulated AND relpersistence <> 't' AND oid >= 16384";

/// The ports of Redoubt's replicas.
#[derive(Clone, Copy)]
pub struct ReplicaPorts {
    /// The port of a reader on the writer's volume.
    pub reader: u16,
    /// The port of a standby that follows the writer's archive.
    pub standby: u16,
}

/// Checks queries on Redoubt's replicas. Its methods do nothing if there are no replicas.
pub(super) struct ReplicaChecker(Option<ReplicaSessions>);

struct ReplicaSessions {
    /// The sessions that run the transactions. PostgreSQL runs them too, so that both servers' tables stay the same.
    transaction_sessions: SessionPair,
    writer: RawClient,
    reader: RawClient,
    standby: RawClient,
    /// A second session on the reader, which keeps a snapshot open while a transaction ends.
    old_snapshot_session: RawClient,
    rng: SeededRng,
    /// The queries that the generator has recorded since they were last run on the replicas.
    recorded_queries: Vec<Query>,
    /// Queries that fully scan the tables being changed. They run at every comparison with the replicas, so that the
    /// tables are loaded into the column cache.
    table_scans: Vec<Query>,
    sync_point_count: usize,
    /// The statements run so far in the current round of replica checks.
    script: String,
}

#[derive(Clone)]
struct Query {
    text: String,
    extract_rows: RowExtractor,
}

impl ReplicaChecker {
    pub(super) fn new(servers: &Servers, seed: u64) -> Result<ReplicaChecker, String> {
        servers
            .replicas
            .map(|ports| ReplicaSessions::open(servers, ports, seed))
            .transpose()
            .map(ReplicaChecker)
    }

    /// Records a query, with its settings, to be run on the replicas later. A recorded statement that writes is skipped
    /// when its turn comes.
    pub(super) fn record_query(&mut self, text: &str, extract_rows: RowExtractor) {
        if let Some(sessions) = &mut self.0 {
            sessions.recorded_queries.push(Query { text: text.into(), extract_rows });
        }
    }

    /// Runs the recorded queries on the replicas while transactions change some of `tables`. No other session may be in
    /// a transaction.
    pub(super) fn run_round(&mut self, tables: &[&str], tally: &mut ComparisonTally) -> Result<(), String> {
        let sessions = self.0.as_mut().filter(|sessions| !sessions.recorded_queries.is_empty());
        sessions.map_or(Ok(()), |sessions| sessions.run_round(tables, tally))
    }

    /// Runs one query on the replicas while the generator's own transactions are in progress. `script` describes those
    /// transactions. They must not hold an exclusive lock on any table.
    pub(super) fn check_now(
        &mut self,
        text: &str,
        state: &'static str,
        script: &[String],
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        let Some(sessions) = &mut self.0 else { return Ok(()) };
        (sessions.table_scans, sessions.script) =
            (vec![Query { text: text.into(), extract_rows: sorted_rows }], script.join("\n"));
        sessions.sync_and_compare(state, tally)
    }

    /// Compares all tables on the writer and the replicas after a generator has finished.
    pub(super) fn compare_tables(self, tally: &mut ComparisonTally) -> Result<(), String> {
        let Some(mut sessions) = self.0 else { return Ok(()) };
        let tables = query_rows(&mut sessions.writer, LIST_TABLES_SQL)?;
        let texts = tables.iter().map(|table| format!("TABLE ONLY {table}")).chain([LIST_TABLES_SQL.into()]);
        sessions.table_scans = texts.map(|text| Query { text, extract_rows: sorted_rows }).collect();
        sessions.sync_and_compare("at the end", tally)
    }
}

impl ReplicaSessions {
    fn open(servers: &Servers, ports: ReplicaPorts, seed: u64) -> Result<ReplicaSessions, String> {
        let session = |port, settings: &str, in_recovery| {
            let mut client = RawClient::open_session(port);
            let role = query_rows(
                &mut client,
                &format!("{SESSION_SETTINGS_SQL}; {settings}SELECT pg_is_in_recovery()"),
            )?;
            if role == [in_recovery] { Ok(client) } else { Err(format!("port {port} has another role")) }
        };
        let mut transaction_sessions = SessionPair::new(servers, "CREATE SCHEMA IF NOT EXISTS replicas")?;
        transaction_sessions.execute("RESET statement_timeout; SET TimeZone = 'UTC'")?;
        // Only this setting makes the reader catch up with the writer before a query.
        let on_reader = || session(ports.reader, "SET redoubt.read_consistency = session; ", "t");
        Ok(ReplicaSessions {
            transaction_sessions,
            writer: session(servers.redoubt_port, "", "f")?,
            reader: on_reader()?,
            standby: session(ports.standby, "", "t")?,
            old_snapshot_session: on_reader()?,
            rng: SeededRng::new(seed ^ (2 << 32)),
            recorded_queries: Vec::new(),
            table_scans: Vec::new(),
            sync_point_count: 0,
            script: String::new(),
        })
    }

    fn run_round(&mut self, names: &[&str], tally: &mut ComparisonTally) -> Result<(), String> {
        let (mut names, mut tables) = (names.to_vec(), Vec::new());
        while tables.len() < TABLES_PER_ROUND && !names.is_empty() {
            let name = names.swap_remove(self.rng.next_below(names.len()));
            tables.push(Table::copy_some_rows(&mut self.transaction_sessions, name, &mut self.rng)?);
        }
        self.table_scans = tables
            .iter()
            .flat_map(Table::scan_queries)
            .map(|text| Query { text, extract_rows: sorted_rows })
            .collect();
        self.transaction_sessions.postgres.query(DISCARD_PLANS_SQL);
        let removal = String::from_iter(tables.iter().map(|table| table.delete_rows_sql(&mut self.rng)));
        if self.rng.chance(40) {
            self.run_transaction(&removal, ROLLBACK_ENDINGS, tally)?;
        }
        if self.run_transaction(&removal, COMMIT_ENDINGS, tally)? {
            self.run_transaction(
                &String::from_iter(tables.iter().map(Table::reinsert_rows_sql)),
                COMMIT_ENDINGS,
                tally,
            )?;
        }
        while self.sync_point_count < MIN_SYNC_POINTS {
            self.sync_and_compare("beside no transaction", tally)?;
        }
        for (name, client) in [
            ("blocks from the reader's cache", &mut self.reader),
            ("blocks from the standby's cache", &mut self.standby),
        ] {
            let hits =
                query_rows(client, "SELECT coalesce(sum(blks_hit), 0) FROM redoubt_column_cache()")?.concat();
            let most = tally.replica_match_counts.entry(name).or_default();
            *most = hits.parse::<usize>().map_err(|error| format!("{name}: {error}"))?.max(*most);
        }
        tally.schema_change_history.push(std::mem::take(&mut self.script));
        (self.recorded_queries, self.sync_point_count) = (Vec::new(), 0);
        self.transaction_sessions.execute(&String::from_iter(tables.iter().map(Table::drop_copy_sql)))
    }

    /// Runs a change in a transaction, and checks the replicas at each of its stages. Returns false if the tables'
    /// constraints reject the change.
    fn run_transaction(
        &mut self,
        change: &str,
        endings: &[TransactionEnding],
        tally: &mut ComparisonTally,
    ) -> Result<bool, String> {
        let begin = format!("BEGIN; {change}SET CONSTRAINTS ALL IMMEDIATE");
        if self.transaction_sessions.query_both(&begin)?.iter().any(|answer| first_error(answer).is_some()) {
            return self.transaction_sessions.execute("ROLLBACK").map(|()| false);
        }
        self.script += &format!("{begin}; ");
        self.sync_and_compare("beside an open transaction", tally)?;
        // Scan one table often enough to be cached while it has the open transaction's rows. The other tables keep
        // their older cached columns.
        for client in [&mut self.reader, &mut self.standby] {
            (0..SCANS_UNTIL_CACHED).try_for_each(|_| {
                run_read_only(client, USE_DATAFUSION_SQL, &self.table_scans[0]).map(drop)
            })?;
        }
        query_rows(
            &mut self.old_snapshot_session,
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT; SAVEPOINT asking",
        )?;
        let scans = self.table_scans.clone();
        let before = scans
            .iter()
            .map(|scan| run_read_only(&mut self.writer, USE_ROW_EXECUTOR_SQL, scan))
            .collect::<Result<Vec<_>, _>>()?;
        for (statement, state) in *self.rng.pick(endings) {
            self.script += &format!("{statement}; ");
            self.transaction_sessions.execute(statement)?;
            if *state == ASYNC_COMMIT_STATE {
                // Query the reader before anything else makes the commit durable.
                let found = run_read_only(&mut self.reader, USE_ROW_EXECUTOR_SQL, &scans[0])?;
                let expected = run_read_only(&mut self.writer, USE_ROW_EXECUTOR_SQL, &scans[0])?;
                self.record_comparison(
                    state,
                    ("the reader", USE_ROW_EXECUTOR_SQL),
                    &scans[0],
                    [&expected, &found],
                    tally,
                );
            }
            self.sync_and_compare(state, tally)?;
        }
        for (scan, expected) in scans.iter().zip(&before) {
            for executor in [USE_ROW_EXECUTOR_SQL, USE_DATAFUSION_SQL] {
                let found =
                    self.old_snapshot_session.query(&format!("ROLLBACK TO asking; {executor}{}", scan.text));
                self.record_comparison(
                    "in an earlier snapshot",
                    ("the reader", executor),
                    scan,
                    [expected, &found],
                    tally,
                );
            }
        }
        query_rows(&mut self.old_snapshot_session, "ROLLBACK").map(|_| true)
    }

    /// Waits until the replicas have caught up with the writer, and then compares the results of the table scans and of
    /// some of the recorded queries.
    fn sync_and_compare(&mut self, state: &'static str, tally: &mut ComparisonTally) -> Result<(), String> {
        let unlimited = "SET LOCAL statement_timeout = 0";
        query_rows(&mut self.writer, &format!("{unlimited}; {FLUSH_LOG_SQL}"))?;
        let lsn = query_rows(&mut self.writer, &format!("{unlimited}; SELECT pg_switch_wal()"))?.concat();
        for statement in ["RESET statement_timeout", &format!("WAIT FOR LSN '{lsn}'"), SESSION_SETTINGS_SQL] {
            query_rows(&mut self.standby, statement)?;
        }
        let share = self
            .recorded_queries
            .iter()
            .skip(self.sync_point_count % MIN_SYNC_POINTS)
            .step_by(MIN_SYNC_POINTS);
        self.sync_point_count += 1;
        for query in Vec::from_iter(self.table_scans.iter().chain(share).cloned()) {
            let expected = run_read_only(&mut self.writer, USE_ROW_EXECUTOR_SQL, &query)?;
            // Skip statements that write or fail. READ ONLY allows ANALYZE, but recovery does not.
            let is_analyze = |message: &Message| message.kind == b'C' && message.body.starts_with(b"ANALYZE");
            if first_error(&expected).is_some() || expected.iter().any(is_analyze) {
                continue;
            }
            let answers = [
                ("the reader", run_in_both_executors(&mut self.reader, &query)?),
                ("the standby", run_in_both_executors(&mut self.standby, &query)?),
            ];
            for (name, answers) in answers {
                for (executor, found) in answers {
                    self.record_comparison(state, (name, executor), &query, [&expected, &found], tally);
                }
            }
        }
        Ok(())
    }

    fn record_comparison(
        &self,
        state: &'static str,
        (name, executor): (&str, &str),
        query: &Query,
        [expected, found]: [&[Message]; 2],
        tally: &mut ComparisonTally,
    ) {
        let outcome = match compare_named_responses(["the writer", name], expected, found, query.extract_rows)
        {
            Comparison::Same => state,
            Comparison::Unsupported(_) if executor == USE_DATAFUSION_SQL => return,
            Comparison::Different(what) | Comparison::Unsupported(what) => {
                let case = format!("on {name}, {state}: {executor}{}\n  after: {}", query.text, self.script);
                return tally.record(&case, Comparison::Different(what));
            }
            Comparison::BothFailed | Comparison::TimedOut | Comparison::RanInDifferentOrder => "not compared",
        };
        *tally.replica_match_counts.entry(outcome).or_default() += 1;
    }
}

/// Runs a query in both executors, and returns each response with the setting that produced it.
fn run_in_both_executors(
    client: &mut RawClient,
    query: &Query,
) -> Result<[(&'static str, Vec<Message>); 2], String> {
    let mut in_executor = |executor| run_read_only(client, executor, query).map(|answer| (executor, answer));
    let mut by_columns = in_executor(USE_DATAFUSION_SQL)?;
    if first_error(&by_columns.1).is_some_and(|error| error.starts_with("0A000")) {
        by_columns = in_executor(PREFER_DATAFUSION_SQL)?;
    }
    Ok([by_columns, in_executor(USE_ROW_EXECUTOR_SQL)?])
}

fn run_read_only(client: &mut RawClient, executor: &str, query: &Query) -> Result<Vec<Message>, String> {
    let answer = client.query(&format!("BEGIN READ ONLY; {executor}{}", query.text));
    if answer.last().is_none_or(|last| last.kind != b'Z') {
        return Err(format!(
            "a server closed the connection with {:?} on: {}",
            first_error(&answer),
            query.text
        ));
    }
    // A rollback does not undo a PREPARE.
    client.query(if query.text.contains("PREPARE ") { "ROLLBACK; DEALLOCATE ALL" } else { "ROLLBACK" });
    Ok(answer)
}
