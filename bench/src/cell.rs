//! The benchmark matrix. A cell, or [`BenchmarkCase`], is one combination of load, protocol and client count. A plan
//! selects the cells and their duration.

use std::fmt;

/// The number of idle sessions in the benchmark cases that include any.
const IDLE_SESSIONS: u32 = 2000;

/// The names of sysbench's OLTP scripts.
const SYSBENCH_LOADS: [&str; 9] = [
    "oltp_point_select",
    "oltp_read_only",
    "oltp_read_write",
    "oltp_write_only",
    "oltp_update_index",
    "oltp_update_non_index",
    "oltp_insert",
    "oltp_delete",
    "bulk_insert",
];

/// The names of the workloads that are defined by scripts in `bench/loads`.
pub const SCRIPTED_WORKLOADS: [&str; 3] = ["tpcc", "queue", "hot-row"];

/// A client count that is run only on Redoubt, because that many PostgreSQL backends would not fit in a small machine's
/// memory.
pub const HIGH_CLIENT_COUNT: u32 = 5000;

/// The benchmark cases that `--only headline` selects, over which the geometric mean is taken.
pub const HEADLINE_CASES: [BenchmarkCase; 8] = [
    BenchmarkCase::with_prepared_protocol(Workload::Tpcb, 1),
    BenchmarkCase::with_prepared_protocol(Workload::Tpcb, 8),
    BenchmarkCase::with_prepared_protocol(Workload::Tpcb, 64),
    BenchmarkCase::with_prepared_protocol(Workload::Tpcb, 500),
    BenchmarkCase::with_prepared_protocol(Workload::Select, 8),
    BenchmarkCase::with_prepared_protocol(Workload::Sysbench("oltp_read_only"), 8),
    BenchmarkCase::with_prepared_protocol(Workload::Sysbench("oltp_read_write"), 8),
    BenchmarkCase::with_prepared_protocol(Workload::Sysbench("oltp_write_only"), 64),
];

/// The benchmark cases that `--only contended` selects. They include TPC-B with 64 clients, as the baseline against
/// which the case with `HIGH_CLIENT_COUNT` clients is compared.
const CONTENDED_CASES: [BenchmarkCase; 6] = [
    BenchmarkCase::with_prepared_protocol(Workload::Scripted("tpcc"), 8),
    BenchmarkCase::with_prepared_protocol(Workload::Scripted("queue"), 8),
    BenchmarkCase::with_prepared_protocol(Workload::Scripted("hot-row"), 8),
    BenchmarkCase::with_prepared_protocol(Workload::Scripted("hot-row"), 64),
    BenchmarkCase::with_prepared_protocol(Workload::Tpcb, 64),
    BenchmarkCase::with_prepared_protocol(Workload::Tpcb, HIGH_CLIENT_COUNT),
];

/// A workload: built into pgbench, provided by sysbench, or defined in `bench/loads`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// pgbench's `tpcb-like` script, which has five statements in a transaction.
    Tpcb,
    /// `simple-update` (`-N`): TPC-B without the updates of the contended teller and branch tables.
    SimpleUpdate,
    /// pgbench's `select-only` script (`-S`).
    Select,
    /// One of sysbench's scripts.
    Sysbench(&'static str),
    /// A workload defined by scripts in `bench/loads`, one of [`SCRIPTED_WORKLOADS`].
    Scripted(&'static str),
}

impl Workload {
    /// Returns the load's name in the results and on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Workload::Tpcb => "tpcb",
            Workload::SimpleUpdate => "simple-update",
            Workload::Select => "select",
            Workload::Sysbench(script) | Workload::Scripted(script) => script,
        }
    }

    /// Returns the name by which pgbench or sysbench knows the script.
    pub fn script(self) -> &'static str {
        match self {
            Workload::Tpcb => "tpcb-like",
            Workload::SimpleUpdate => "simple-update",
            Workload::Select => "select-only",
            Workload::Sysbench(script) | Workload::Scripted(script) => script,
        }
    }
}

/// pgbench's `--protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// One Query message per statement.
    Simple,
    /// Parse, Bind, Execute for each statement.
    Extended,
    /// Each statement is parsed once, then run with Bind and Execute.
    Prepared,
}

impl Protocol {
    /// Returns the value for pgbench's `--protocol` option.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Simple => "simple",
            Protocol::Extended => "extended",
            Protocol::Prepared => "prepared",
        }
    }
}

/// One cell of the benchmark matrix: a load, a protocol and a number of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BenchmarkCase {
    /// The load that the clients run.
    pub load: Workload,
    /// The query protocol that the clients use.
    pub protocol: Protocol,
    /// The number of active clients.
    pub clients: u32,
    /// The number of additional idle sessions.
    pub idle_sessions: u32,
}

impl BenchmarkCase {
    const fn with_prepared_protocol(load: Workload, clients: u32) -> BenchmarkCase {
        BenchmarkCase { load, protocol: Protocol::Prepared, clients, idle_sessions: 0 }
    }
}

impl fmt::Display for BenchmarkCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.load.as_str(), self.protocol.as_str(), self.clients)?;
        if self.idle_sessions > 0 { write!(f, "+{}idle", self.idle_sessions) } else { Ok(()) }
    }
}

/// The parameters of a benchmark run: duration, rounds and data size.
#[derive(Clone, Debug)]
pub struct BenchmarkPlan {
    /// The duration of one round of one benchmark case on one server.
    pub seconds: u32,
    /// The number of rounds.
    pub rounds: u32,
    /// pgbench's scale factor.
    pub scale: u32,
    /// Seconds of load before each kill -9.
    pub load_seconds_before_kill: Vec<u32>,
    /// The number of clients in the load that runs when a server is killed.
    pub kill_test_clients: u32,
    is_quick: bool,
}

impl BenchmarkPlan {
    /// Returns the full or the quick plan, with overrides from the command line.
    pub fn new(
        is_quick: bool,
        seconds: Option<u32>,
        rounds: Option<u32>,
        scale: Option<u32>,
        kill_after_seconds: &[u32],
    ) -> BenchmarkPlan {
        let (default_seconds, default_rounds, default_scale) = if is_quick { (2, 2, 5) } else { (2, 3, 20) };
        BenchmarkPlan {
            seconds: seconds.unwrap_or(default_seconds),
            rounds: rounds.unwrap_or(default_rounds),
            scale: scale.unwrap_or(default_scale),
            load_seconds_before_kill: kill_after_seconds.to_vec(),
            kill_test_clients: 8,
            is_quick,
        }
    }

    /// Returns the benchmark cases to run: those whose names contain one of the words in `only`, or all if there are no
    /// such words. Words that name servers are ignored.
    pub fn selected_cases(&self, only: &[String]) -> Vec<BenchmarkCase> {
        let (loads, protocols, clients): (&[Workload], &[Protocol], &[u32]) = if self.is_quick {
            (&[Workload::Tpcb, Workload::Select], &[Protocol::Simple, Protocol::Prepared], &[8, 32])
        } else {
            (
                &[Workload::Tpcb, Workload::SimpleUpdate, Workload::Select],
                &[Protocol::Simple, Protocol::Extended, Protocol::Prepared],
                &[1, 8, 32, 128],
            )
        };
        let words: Vec<&String> =
            only.iter().filter(|word| crate::peer::ServerKind::by_name(word).is_none()).collect();
        let mut cells = Vec::new();
        for load in loads {
            for protocol in protocols {
                for clients in clients {
                    cells.push(BenchmarkCase {
                        load: *load,
                        protocol: *protocol,
                        clients: *clients,
                        idle_sessions: 0,
                    });
                }
            }
        }
        if !self.is_quick {
            for load in [Workload::Tpcb, Workload::Select] {
                cells.push(BenchmarkCase {
                    load,
                    protocol: Protocol::Prepared,
                    clients: 8,
                    idle_sessions: IDLE_SESSIONS,
                });
            }
        }
        let scripts: &[&'static str] = if self.is_quick { &["oltp_read_write"] } else { &SYSBENCH_LOADS };
        for script in scripts {
            // sysbench's driver prepares each statement once.
            let load = Workload::Sysbench(script);
            cells.push(BenchmarkCase { load, protocol: Protocol::Prepared, clients: 8, idle_sessions: 0 });
        }
        for cell in HEADLINE_CASES.into_iter().chain(CONTENDED_CASES) {
            if !self.is_quick && !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        let named = |cell: &BenchmarkCase| {
            let name = format!("{cell}/");
            words.is_empty()
                || words.iter().any(|word| match word.as_str() {
                    "headline" => HEADLINE_CASES.contains(cell),
                    "contended" => CONTENDED_CASES.contains(cell),
                    _ => name.contains(&format!("{word}/")),
                })
        };
        cells.retain(named);
        cells
    }

    /// Returns the part of a results file's name that identifies this plan.
    pub fn label(&self) -> String {
        format!("scale{}-{}s", self.scale, self.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_cells_by_name() {
        let check = |quick: bool, only: &[&str], expect: &str| {
            let only: Vec<String> = only.iter().map(|word| word.to_string()).collect();
            let plan = BenchmarkPlan::new(quick, None, None, None, &[]);
            let cells: Vec<String> =
                plan.selected_cases(&only).iter().map(BenchmarkCase::to_string).collect();
            assert_eq!(cells.join(" "), expect, "{only:?}");
        };
        check(true, &["tpcb/simple"], "tpcb/simple/8 tpcb/simple/32");
        check(true, &["select/prepared/8", "tpcb/simple/32"], "tpcb/simple/32 select/prepared/8");
        check(false, &["simple-update/extended/1"], "simple-update/extended/1");
        check(true, &["pg-single", "select/simple/8"], "select/simple/8");
        check(false, &["select/prepared/8+2000idle"], "select/prepared/8+2000idle");
        check(false, &["oltp_delete", "bulk_insert"], "oltp_delete/prepared/8 bulk_insert/prepared/8");
        check(true, &["nothing"], "");
        assert_eq!(BenchmarkPlan::new(false, None, None, None, &[]).selected_cases(&[]).len(), 55);
        assert_eq!(
            BenchmarkPlan::new(false, None, None, None, &[]).selected_cases(&["headline".into()]).len(),
            8
        );
        assert_eq!(
            BenchmarkPlan::new(true, None, None, None, &[]).selected_cases(&["pg-single".into()]).len(),
            9
        );
    }
}
