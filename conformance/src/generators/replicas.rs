//! Repeats a generator's queries on a reader and a standby, which must return the same results as the writer's row
//! executor.
//!
//! The generator records its queries. Before their tables change, it runs a round: one transaction deletes rows from
//! some tables, and a second one reinserts them. The replicas are queried while each transaction is open or prepared,
//! and after it has ended.

mod transaction;

use super::Servers;
use super::ageing::REPLAN;
use crate::raw_client::{Message, RawClient};
use crate::rng::SeededRng;
use crate::side_by_side::{
    Comparison, RowExtractor, SETTINGS, SideBySide, Tally, compare_named, first_error, query_rows,
    sorted_rows,
};
use transaction::{ASYNCHRONOUS, COMMITS, Ending, ROLLBACKS, Table};

const ROW_EXECUTOR: &str = "SET LOCAL redoubt.executor = row; ";
const DATAFUSION: &str = "SET LOCAL redoubt.executor = datafusion; ";
/// SQL that makes the planner use DataFusion wherever it can. Used for a query that DataFusion can run only in part.
const PARTLY_DATAFUSION: &str = "SET LOCAL redoubt.datafusion_above_cost = 0; ";
/// A statement that makes all earlier log records durable, including those of open transactions.
const FLUSH_STATEMENT: &str = "COMMENT ON SCHEMA replicas IS 'a mark'";
const TABLES_PER_ROUND: usize = 3;
/// The minimum number of times per round that the replicas are synchronized with the writer and compared. Each recorded
/// query is run at only one in this many of those points.
const SYNC_POINTS: usize = 4;
/// The number of scans needed to cache a table. The column cache loads a changed block only after eight scans have read
/// its page.
const SCANS_UNTIL_CACHED: usize = 9;
const ALL_TABLES: &str = "SELECT oid::regclass FROM pg_class \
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
pub(super) struct Replicas(Option<Sessions>);

struct Sessions {
    /// The sessions that run the transactions. PostgreSQL runs them too, so that both servers' tables stay the same.
    transactions: SideBySide,
    writer: RawClient,
    reader: RawClient,
    standby: RawClient,
    /// A second session on the reader, which keeps a snapshot open while a transaction ends.
    old_snapshot: RawClient,
    dice: SeededRng,
    /// The queries that the generator has recorded since they were last run on the replicas.
    queries: Vec<Query>,
    /// Full scans of the tables being changed. They run at every comparison with the replicas, so that the column cache
    /// contains the tables.
    scans: Vec<Query>,
    sync_points: usize,
    /// The statements run so far in the current round of replica checks.
    script: String,
}

#[derive(Clone)]
struct Query {
    text: String,
    rows: RowExtractor,
}

impl Replicas {
    pub(super) fn new(servers: &Servers, seed: u64) -> Result<Replicas, String> {
        servers.replicas.map(|ports| Sessions::open(servers, ports, seed)).transpose().map(Replicas)
    }

    /// Records a query, with its settings, to be run on the replicas later. Statements that write are skipped then.
    pub(super) fn record(&mut self, text: &str, rows: RowExtractor) {
        if let Some(sessions) = &mut self.0 {
            sessions.queries.push(Query { text: text.into(), rows });
        }
    }

    /// Runs the recorded queries on the replicas while some of these tables change. No other session may be in a
    /// transaction.
    pub(super) fn run_round(&mut self, tables: &[&str], tally: &mut Tally) -> Result<(), String> {
        let sessions = self.0.as_mut().filter(|sessions| !sessions.queries.is_empty());
        sessions.map_or(Ok(()), |sessions| sessions.run_round(tables, tally))
    }

    /// Runs one query on the replicas while the generator's own transactions, described by `script`, are in progress.
    /// They must not hold an exclusive lock on any table.
    pub(super) fn check_now(
        &mut self,
        text: &str,
        state: &'static str,
        script: &[String],
        tally: &mut Tally,
    ) -> Result<(), String> {
        let Some(sessions) = &mut self.0 else { return Ok(()) };
        (sessions.scans, sessions.script) =
            (vec![Query { text: text.into(), rows: sorted_rows }], script.join("\n"));
        sessions.sync_and_compare(state, tally)
    }

    /// Compares all tables on the writer and the replicas after a generator has finished.
    pub(super) fn compare_tables(self, tally: &mut Tally) -> Result<(), String> {
        let Some(mut sessions) = self.0 else { return Ok(()) };
        let tables = query_rows(&mut sessions.writer, ALL_TABLES)?;
        let texts = tables.iter().map(|table| format!("TABLE ONLY {table}")).chain([ALL_TABLES.into()]);
        sessions.scans = texts.map(|text| Query { text, rows: sorted_rows }).collect();
        sessions.sync_and_compare("at the end", tally)
    }
}

impl Sessions {
    fn open(servers: &Servers, ports: ReplicaPorts, seed: u64) -> Result<Sessions, String> {
        let session = |port, settings: &str, in_recovery| {
            let mut client = RawClient::session(port);
            let role = query_rows(&mut client, &format!("{SETTINGS}; {settings}SELECT pg_is_in_recovery()"))?;
            if role == [in_recovery] { Ok(client) } else { Err(format!("port {port} has another role")) }
        };
        let mut transactions = SideBySide::new(servers, "CREATE SCHEMA IF NOT EXISTS replicas")?;
        transactions.execute("RESET statement_timeout; SET TimeZone = 'UTC'")?;
        // Only this setting makes the reader catch up with the writer before a query.
        let on_reader = || session(ports.reader, "SET redoubt.read_consistency = session; ", "t");
        Ok(Sessions {
            transactions,
            writer: session(servers.redoubt_port, "", "f")?,
            reader: on_reader()?,
            standby: session(ports.standby, "", "t")?,
            old_snapshot: on_reader()?,
            dice: SeededRng::new(seed ^ (2 << 32)),
            queries: Vec::new(),
            scans: Vec::new(),
            sync_points: 0,
            script: String::new(),
        })
    }

    fn run_round(&mut self, names: &[&str], tally: &mut Tally) -> Result<(), String> {
        let (mut names, mut tables) = (names.to_vec(), Vec::new());
        while tables.len() < TABLES_PER_ROUND && !names.is_empty() {
            let name = names.swap_remove(self.dice.below(names.len()));
            tables.push(Table::copy_some_rows(&mut self.transactions, name, &mut self.dice)?);
        }
        self.scans =
            tables.iter().flat_map(Table::scans).map(|text| Query { text, rows: sorted_rows }).collect();
        self.transactions.postgres.query(REPLAN);
        let removal = String::from_iter(tables.iter().map(|table| table.removal(&mut self.dice)));
        if self.dice.chance(40) {
            self.transact(&removal, ROLLBACKS, tally)?;
        }
        if self.transact(&removal, COMMITS, tally)? {
            self.transact(&String::from_iter(tables.iter().map(Table::insertion)), COMMITS, tally)?;
        }
        while self.sync_points < SYNC_POINTS {
            self.sync_and_compare("beside no transaction", tally)?;
        }
        for (name, client) in [
            ("blocks from the reader's cache", &mut self.reader),
            ("blocks from the standby's cache", &mut self.standby),
        ] {
            let hits =
                query_rows(client, "SELECT coalesce(sum(blks_hit), 0) FROM redoubt_column_cache()")?.concat();
            let most = tally.on_replicas.entry(name).or_default();
            *most = hits.parse::<usize>().map_err(|error| format!("{name}: {error}"))?.max(*most);
        }
        tally.history.push(std::mem::take(&mut self.script));
        (self.queries, self.sync_points) = (Vec::new(), 0);
        self.transactions.execute(&String::from_iter(tables.iter().map(Table::clean_up)))
    }

    /// Runs a change in a transaction, and checks the replicas at each of its stages. Returns false if the tables'
    /// constraints reject the change.
    fn transact(&mut self, change: &str, endings: &[Ending], tally: &mut Tally) -> Result<bool, String> {
        let begin = format!("BEGIN; {change}SET CONSTRAINTS ALL IMMEDIATE");
        if self.transactions.query_both(&begin)?.iter().any(|answer| first_error(answer).is_some()) {
            return self.transactions.execute("ROLLBACK").map(|()| false);
        }
        self.script += &format!("{begin}; ");
        self.sync_and_compare("beside an open transaction", tally)?;
        // Scan one table often enough to be cached while it has the open transaction's rows. The other tables keep
        // their older cached columns.
        for client in [&mut self.reader, &mut self.standby] {
            (0..SCANS_UNTIL_CACHED)
                .try_for_each(|_| run_read_only(client, DATAFUSION, &self.scans[0]).map(drop))?;
        }
        query_rows(
            &mut self.old_snapshot,
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT; SAVEPOINT asking",
        )?;
        let scans = self.scans.clone();
        let before = scans
            .iter()
            .map(|scan| run_read_only(&mut self.writer, ROW_EXECUTOR, scan))
            .collect::<Result<Vec<_>, _>>()?;
        for (statement, state) in *self.dice.pick(endings) {
            self.script += &format!("{statement}; ");
            self.transactions.execute(statement)?;
            if *state == ASYNCHRONOUS {
                // Query the reader before anything else makes the commit durable.
                let found = run_read_only(&mut self.reader, ROW_EXECUTOR, &scans[0])?;
                let expected = run_read_only(&mut self.writer, ROW_EXECUTOR, &scans[0])?;
                self.record_comparison(
                    state,
                    ("the reader", ROW_EXECUTOR),
                    &scans[0],
                    [&expected, &found],
                    tally,
                );
            }
            self.sync_and_compare(state, tally)?;
        }
        for (scan, expected) in scans.iter().zip(&before) {
            for executor in [ROW_EXECUTOR, DATAFUSION] {
                let found = self.old_snapshot.query(&format!("ROLLBACK TO asking; {executor}{}", scan.text));
                self.record_comparison(
                    "in an earlier snapshot",
                    ("the reader", executor),
                    scan,
                    [expected, &found],
                    tally,
                );
            }
        }
        query_rows(&mut self.old_snapshot, "ROLLBACK").map(|_| true)
    }

    /// Waits until the replicas have caught up with the writer, and then compares the results of the table scans and of
    /// some of the recorded queries.
    fn sync_and_compare(&mut self, state: &'static str, tally: &mut Tally) -> Result<(), String> {
        let unlimited = "SET LOCAL statement_timeout = 0";
        query_rows(&mut self.writer, &format!("{unlimited}; {FLUSH_STATEMENT}"))?;
        let lsn = query_rows(&mut self.writer, &format!("{unlimited}; SELECT pg_switch_wal()"))?.concat();
        for statement in ["RESET statement_timeout", &format!("WAIT FOR LSN '{lsn}'"), SETTINGS] {
            query_rows(&mut self.standby, statement)?;
        }
        let share = self.queries.iter().skip(self.sync_points % SYNC_POINTS).step_by(SYNC_POINTS);
        self.sync_points += 1;
        for query in Vec::from_iter(self.scans.iter().chain(share).cloned()) {
            let expected = run_read_only(&mut self.writer, ROW_EXECUTOR, &query)?;
            // Skip statements that write or fail. READ ONLY allows ANALYZE, but recovery does not.
            let is_analyze = |message: &Message| message.kind == b'C' && message.body.starts_with(b"ANALYZE");
            if first_error(&expected).is_some() || expected.iter().any(is_analyze) {
                continue;
            }
            let answers = [
                ("the reader", in_both_executors(&mut self.reader, &query)?),
                ("the standby", in_both_executors(&mut self.standby, &query)?),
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
        tally: &mut Tally,
    ) {
        let outcome = match compare_named(["the writer", name], expected, found, query.rows) {
            Comparison::Same => state,
            Comparison::Unsupported(_) if executor == DATAFUSION => return,
            Comparison::Different(what) | Comparison::Unsupported(what) => {
                let case = format!("on {name}, {state}: {executor}{}\n  after: {}", query.text, self.script);
                return tally.record(&case, Comparison::Different(what));
            }
            Comparison::BothFailed | Comparison::TimedOut | Comparison::Unordered => "not compared",
        };
        *tally.on_replicas.entry(outcome).or_default() += 1;
    }
}

/// Runs a query in both executors, and returns each response with the setting that produced it.
fn in_both_executors(
    client: &mut RawClient,
    query: &Query,
) -> Result<[(&'static str, Vec<Message>); 2], String> {
    let mut in_executor = |executor| run_read_only(client, executor, query).map(|answer| (executor, answer));
    let mut by_columns = in_executor(DATAFUSION)?;
    if first_error(&by_columns.1).is_some_and(|error| error.starts_with("0A000")) {
        by_columns = in_executor(PARTLY_DATAFUSION)?;
    }
    Ok([by_columns, in_executor(ROW_EXECUTOR)?])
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
