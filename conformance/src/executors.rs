//! A proxy that runs every query in both of Redoubt's executors and compares the results.
//!
//! The proxy sits between psql and the server. Before it forwards a query, it runs the query with `redoubt.executor`
//! set to `datafusion` and, if that worked, to `row`, each inside a savepoint that is then rolled back. So both
//! executors see the same transaction, and the test file behaves as it would without the proxy. When DataFusion is
//! forced there is no fallback: a query that it rejects has not run, and a result that it returns was computed by it.

mod connection;
mod query_result;
mod statement;

use query_result::QueryResult;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard};

/// The end of the error message (SQLSTATE `0A000`) with which DataFusion rejects a query. The text before it is the
/// reason.
const UNSUPPORTED_SUFFIX: &str = " in DataFusion is not supported yet";

/// A query whose results differ between the two executors.
#[derive(Clone, Debug)]
pub struct ExecutorMismatch {
    /// The test file that contains the query.
    pub file: String,
    /// The text of the query.
    pub statement: String,
    /// The row executor's result, one line per row.
    pub row_executor_result: String,
    /// DataFusion's result, one line per row.
    pub datafusion_result: String,
}

impl std::fmt::Display for ExecutorMismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "== {}: {}\n-- row\n{}-- datafusion\n{}",
            self.file, self.statement, self.row_executor_result, self.datafusion_result
        )
    }
}

/// The outcomes of all queries compared so far.
#[derive(Clone, Debug, Default)]
pub struct ExecutorComparisonCounts {
    /// The number of queries seen.
    pub query_count: usize,
    /// The number of queries that DataFusion ran to completion.
    pub datafusion_completed_count: usize,
    /// The number of queries that DataFusion completed and that have no FROM clause. The planner may have evaluated
    /// these without running DataFusion.
    pub completed_fromless_query_count: usize,
    /// The number of queries that failed with the same error in both executors.
    pub failed_in_both_count: usize,
    /// The number of queries that did not run in DataFusion, by reason.
    pub not_run_reasons: BTreeMap<String, usize>,
    /// The queries whose results differ.
    pub mismatches: Vec<ExecutorMismatch>,
}

impl ExecutorComparisonCounts {
    /// Returns the number of queries that did not run in DataFusion.
    pub fn not_run_count(&self) -> usize {
        self.not_run_reasons.values().sum()
    }

    /// Formats the counts and the most common reasons as text.
    pub fn summary(&self, reasons: usize) -> String {
        let mut out = format!(
            "queries {}\n  ran in DataFusion {}, {} of them without FROM\n  failed alike in both executors {}\n  did not run in DataFusion {}\n",
            self.query_count,
            self.datafusion_completed_count,
            self.completed_fromless_query_count,
            self.failed_in_both_count,
            self.not_run_count()
        );
        let mut counted: Vec<(&String, &usize)> = self.not_run_reasons.iter().collect();
        counted.sort_by(|a, b| b.1.cmp(a.1).then(a.0.cmp(b.0)));
        for (reason, count) in counted.iter().take(reasons) {
            out.push_str(&format!("    {count:>6} {reason}\n"));
        }
        if counted.len() > reasons {
            let rest: usize = counted[reasons..].iter().map(|(_, count)| **count).sum();
            out.push_str(&format!("    {rest:>6} for {} other reasons\n", counted.len() - reasons));
        }
        out.push_str(&format!("disagreements {}\n", self.mismatches.len()));
        out
    }

    fn record(&mut self, file: &str, statement: &str, found: QueryOutcome) {
        self.query_count += 1;
        match found {
            QueryOutcome::NotRun(reason) => *self.not_run_reasons.entry(reason).or_default() += 1,
            QueryOutcome::Ran(answers) => {
                let [datafusion, row] = *answers;
                if !datafusion.agrees_with(&row, &statement::required_order(statement)) {
                    self.mismatches.push(ExecutorMismatch {
                        file: file.to_string(),
                        statement: statement.to_string(),
                        row_executor_result: row.to_text(),
                        datafusion_result: datafusion.to_text(),
                    });
                } else if datafusion.error.is_some() {
                    self.failed_in_both_count += 1;
                } else {
                    self.datafusion_completed_count += 1;
                    self.completed_fromless_query_count +=
                        usize::from(!statement::has_from_clause(statement));
                }
            }
        }
    }
}

/// The outcome of trying one query in both executors.
enum QueryOutcome {
    /// The query did not run in DataFusion. The string gives the reason.
    NotRun(String),
    /// The query ran, with these results from DataFusion and from the row executor.
    Ran(Box<[QueryResult; 2]>),
}

/// A proxy that compares the results of DataFusion and the row executor. It keeps listening until the process ends.
pub struct ExecutorProxy {
    /// The port that clients connect to.
    pub port: u16,
    shared: Arc<SharedProxyState>,
}

struct SharedProxyState {
    upstream_port: u16,
    state: Mutex<ComparisonState>,
}

#[derive(Default)]
struct ComparisonState {
    current_file: String,
    tally: ExecutorComparisonCounts,
}

impl ExecutorProxy {
    /// Starts the proxy on a free port, in front of the server on `upstream_port`.
    pub fn start(upstream_port: u16) -> std::io::Result<ExecutorProxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(SharedProxyState { upstream_port, state: Mutex::default() });
        let serving = Arc::clone(&shared);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = Arc::clone(&serving);
                // A broken connection is ignored here, because the client reports it.
                std::thread::spawn(move || connection::serve_client(&shared, client).ok());
            }
        });
        Ok(ExecutorProxy { port, shared })
    }

    /// Sets the name of the test file to which the following queries belong.
    pub fn begin_file(&self, file: &str) {
        self.shared.lock().current_file = file.to_string();
    }

    /// Returns the outcomes of all queries so far.
    pub fn tally(&self) -> ExecutorComparisonCounts {
        self.shared.lock().tally.clone()
    }
}

impl SharedProxyState {
    fn lock(&self) -> MutexGuard<'_, ComparisonState> {
        self.state.lock().expect("the tally's lock is not poisoned")
    }

    fn record_outcome(&self, statement: &str, found: QueryOutcome) {
        let mut state = self.lock();
        let ComparisonState { current_file, tally } = &mut *state;
        tally.record(current_file, statement, found);
    }
}
