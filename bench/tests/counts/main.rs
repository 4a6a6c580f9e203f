//! Measures the server's cost of one pgbench transaction in counts rather than time: system calls, flushes, parses,
//! plans and allocations. No count may exceed its limit in `bench/ceilings.json` by more than the margins below.
//!
//! One client does a short run and a long run. The cost of one transaction is the difference between them divided by
//! the number of extra transactions. This cancels out connecting, warming up and reading the counters.
//!
//! `ACCEPT=1 cargo test --release -p redoubt-bench --test counts` records the current counts as the new limits.

#[path = "../in_process/mod.rs"]
mod in_process;
mod tracer;

use in_process::InProcessServer;
use redoubt_conformance::{Server, pgbench_path, read_metrics, report_skipped, scratch_dir, unused_port};
use serde::{Deserialize, Serialize};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::Command;
use tracer::{SyscallCounts, Tracer};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The number of transactions in the short run, whose counts are subtracted from those of the long run.
const SHORT_RUN_TRANSACTIONS: u32 = 100;
const LONG_RUN_TRANSACTIONS: u32 = 1100;
/// How many times to measure a count that exceeds its limit. The minimum is taken as the server's true cost, because
/// other processes can only increase a count. For example, a thread that is preempted while it holds a lock makes other
/// threads call futex.
const MAX_ATTEMPTS: usize = 3;

/// A custom load that is not built into pgbench: an autocommit INSERT that takes its key from a sequence.
const INSERT_LOAD_NAME: &str = "insert";
const INSERT_SCRIPT: &str = "INSERT INTO numbered (n) VALUES (1);\n";

/// The workload and query protocol of each measured case. All workloads but one are built into pgbench.
const CASES: [(&str, &str); 7] = [
    (INSERT_LOAD_NAME, "extended"),
    ("tpcb-like", "simple"),
    ("tpcb-like", "extended"),
    ("tpcb-like", "prepared"),
    ("select-only", "simple"),
    ("select-only", "extended"),
    ("select-only", "prepared"),
];

/// The contents of `bench/ceilings.json`.
#[derive(Serialize, Deserialize)]
struct RecordedCostLimits {
    /// The limits on storage round trips and bytes, which `conformance/tests/server/round_trips.rs` uses.
    #[serde(flatten)]
    storage: serde_json::Map<String, serde_json::Value>,
    transactions: Vec<TransactionCost>,
}

/// The resource counts of one transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TransactionCost {
    load: String,
    protocol: String,
    syscalls: f64,
    flushes: f64,
    parses: f64,
    plans: f64,
    allocations: f64,
    allocated_bytes: f64,
}

impl TransactionCost {
    /// Returns each count's name, its value, and the relative and absolute margins by which it may exceed its limit.
    fn counts_with_tolerances(&self) -> [(&'static str, f64, f64, f64); 6] {
        // The counts of write loads depend on timing. A thread may already be asleep when its work arrives, which costs
        // two futex calls. Records that precede a commit may or may not be flushed with the next ones, and each flush
        // allocates its own buffers. Read-only loads are repeatable to within 1 %.
        let [calls, allocations, bytes] =
            if self.load == "select-only" { [0.02, 0.02, 0.02] } else { [0.25, 0.10, 0.30] };
        [
            ("syscalls", self.syscalls, calls, 0.5),
            ("flushes", self.flushes, calls, 0.02),
            // These are almost exact, because a cached statement is neither parsed nor planned. About one statement in
            // a thousand may be, when the catalog version has changed.
            ("parses", self.parses, 0.0, 0.005),
            ("plans", self.plans, 0.0, 0.005),
            ("allocations", self.allocations, allocations, 0.5),
            ("allocated_bytes", self.allocated_bytes, bytes, 64.0),
        ]
    }
}

impl TransactionCost {
    /// Returns the maximum of each count.
    fn max_of_each_count(&self, other: &TransactionCost) -> TransactionCost {
        let round = |a: f64, b: f64| (a.max(b) * 100.0).ceil() / 100.0;
        TransactionCost {
            load: self.load.clone(),
            protocol: self.protocol.clone(),
            syscalls: round(self.syscalls, other.syscalls),
            flushes: round(self.flushes, other.flushes),
            parses: round(self.parses, other.parses),
            plans: round(self.plans, other.plans),
            allocations: round(self.allocations, other.allocations),
            allocated_bytes: round(self.allocated_bytes, other.allocated_bytes),
        }
    }
}

/// A snapshot of the counters of both servers.
struct CounterSnapshot {
    syscalls: Option<SyscallCounts>,
    log_writes: f64,
    parses: f64,
    plans: f64,
    allocations: f64,
    allocated_bytes: f64,
}

/// The two measured servers: a separate process whose system calls are traced, and a server in this process whose
/// allocations are counted.
struct MeasuredServers {
    home: PathBuf,
    traced_server: Server,
    metrics_port: u16,
    tracer: Option<Tracer>,
    in_process_server: InProcessServer,
    pgbench: PathBuf,
}

impl MeasuredServers {
    fn start() -> MeasuredServers {
        let (home, metrics_port) = (scratch_dir("counts"), unused_port());
        let metrics = format!("redoubt.metrics_address=127.0.0.1:{metrics_port}");
        // Disable periodic background work, which is not part of a transaction's cost.
        let arguments = ["-c", "autovacuum=off", "-c", &metrics];
        let traced_server = Server::start_with(&home.join("data"), unused_port(), &arguments);
        let in_process_server = InProcessServer::create(&home);
        let pgbench = pgbench_path();
        let tracer = match Tracer::attach(traced_server.pid()) {
            Ok(tracer) => Some(tracer),
            Err(reason) => {
                report_skipped("system calls and flushes for each transaction", &reason);
                None
            }
        };
        let counted =
            MeasuredServers { home, traced_server, metrics_port, tracer, in_process_server, pgbench };
        std::fs::write(counted.script_path(), INSERT_SCRIPT).expect("the scratch directory is writable");
        for server in [&counted.traced_server, &counted.in_process_server.server] {
            counted.run(server, &["-i", "-q", "-s", "1"]);
            server.psql("CREATE TABLE numbered (id serial PRIMARY KEY, n int)");
        }
        counted
    }

    fn script_path(&self) -> PathBuf {
        self.home.join("insert.sql")
    }

    fn run(&self, server: &Server, arguments: &[&str]) {
        let mut command = Command::new(&self.pgbench);
        command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
        let output = command.args(arguments).arg("postgres").output().expect("pgbench starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "pgbench {arguments:?}\n{errors}\n{}", server.log_tail());
    }

    fn read_counters(&self) -> CounterSnapshot {
        let names = ["redoubt_parses_total", "redoubt_plans_total", "redoubt_log_writes_total"];
        let [parses, plans, log_writes] = read_metrics(self.metrics_port, names).expect("the server counts");
        let heap = ALLOCATOR.stats();
        CounterSnapshot {
            syscalls: self.tracer.as_ref().map(Tracer::syscall_counts),
            log_writes,
            parses,
            plans,
            allocations: (heap.allocations + heap.reallocations) as f64,
            allocated_bytes: heap.bytes_allocated as f64,
        }
    }

    /// Returns the total cost of running `transactions` transactions of a load, including connecting.
    fn measure_run(&self, load: &str, protocol: &str, transactions: u32) -> CounterSnapshot {
        let before = self.read_counters();
        let (count, script) = (transactions.to_string(), self.script_path());
        let (option, what) = if load == INSERT_LOAD_NAME {
            ("-f", script.to_str().expect("a path of our own"))
        } else {
            ("-b", load)
        };
        for server in [&self.traced_server, &self.in_process_server.server] {
            self.run(server, &["-n", option, what, "-M", protocol, "-t", &count, "--random-seed=7"]);
        }
        let after = self.read_counters();
        CounterSnapshot {
            syscalls: after
                .syscalls
                .zip(before.syscalls)
                .map(|(after, before)| after.difference_since(&before)),
            log_writes: after.log_writes - before.log_writes,
            parses: after.parses - before.parses,
            plans: after.plans - before.plans,
            allocations: after.allocations - before.allocations,
            allocated_bytes: after.allocated_bytes - before.allocated_bytes,
        }
    }

    /// Returns the cost of one transaction of a load, and a list of its system calls by name.
    fn transaction_cost(&self, load: &str, protocol: &str) -> (TransactionCost, String) {
        let (short, long) = (
            self.measure_run(load, protocol, SHORT_RUN_TRANSACTIONS),
            self.measure_run(load, protocol, LONG_RUN_TRANSACTIONS),
        );
        let each = |long: f64, short: f64| {
            ((long - short) / f64::from(LONG_RUN_TRANSACTIONS - SHORT_RUN_TRANSACTIONS)).max(0.0)
        };
        let calls = long.syscalls.zip(short.syscalls);
        let calls = calls
            .map(|(long, short)| {
                long.per_extra_transaction(&short, LONG_RUN_TRANSACTIONS - SHORT_RUN_TRANSACTIONS)
            })
            .unwrap_or_default();
        let cost = TransactionCost {
            load: load.into(),
            protocol: protocol.into(),
            syscalls: calls.total_calls(),
            // Flushes submitted through io_uring do not appear as system calls.
            flushes: calls.flush_count().max(each(long.log_writes, short.log_writes)),
            parses: each(long.parses, short.parses),
            plans: each(long.plans, short.plans),
            allocations: each(long.allocations, short.allocations),
            allocated_bytes: each(long.allocated_bytes, short.allocated_bytes),
        };
        (cost, calls.to_string())
    }
}

impl MeasuredServers {
    /// Returns the limits to record: for each count, the maximum over several attempts.
    fn measure_cost_limits(&self) -> Vec<TransactionCost> {
        let of_case = |(load, protocol)| {
            let counts = (0..MAX_ATTEMPTS).map(|_| self.transaction_cost(load, protocol).0);
            counts.reduce(|a, b| a.max_of_each_count(&b)).expect("there are attempts")
        };
        CASES.into_iter().map(of_case).collect()
    }
}

fn limits_path() -> PathBuf {
    redoubt_conformance::project_path("bench/ceilings.json")
}

/// Describes the counts of `cost` that exceed their limits. The result is empty if none does.
fn describe_excess(cost: &TransactionCost, ceiling: &TransactionCost) -> String {
    let mut out = String::new();
    for ((name, count, ..), (_, most, share, absolute)) in
        cost.counts_with_tolerances().into_iter().zip(ceiling.counts_with_tolerances())
    {
        if count > most * (1.0 + share) + absolute {
            // Writing to a String cannot fail.
            let _written = writeln!(
                out,
                "{} {}: {count:.2} {name} a transaction, {most:.2} recorded",
                cost.load, cost.protocol
            );
        }
    }
    out
}

#[test]
fn transactions_cost_no_more_than_recorded() {
    let counted = MeasuredServers::start();
    let accept = std::env::var_os("ACCEPT").is_some();
    let text = std::fs::read_to_string(limits_path()).expect("bench/ceilings.json exists");
    let mut recorded: RecordedCostLimits =
        serde_json::from_str(&text).expect("bench/ceilings.json can be read");
    if accept {
        assert!(counted.tracer.is_some(), "what cannot be counted here cannot be recorded here");
        recorded.transactions = counted.measure_cost_limits();
        let text = serde_json::to_string_pretty(&recorded).expect("numbers can be written");
        std::fs::write(limits_path(), text + "\n").expect("bench/ceilings.json can be written");
        return;
    }
    let ceilings = recorded.transactions;
    let mut faults = String::new();
    for (load, protocol) in CASES {
        let ceiling = ceilings.iter().find(|ceiling| ceiling.load == load && ceiling.protocol == protocol);
        let mut last = String::new();
        for _ in 0..MAX_ATTEMPTS {
            let (cost, calls) = counted.transaction_cost(load, protocol);
            println!("{cost:?}\n    {calls}");
            last = match ceiling {
                Some(ceiling) => describe_excess(&cost, ceiling),
                None => format!("{load} {protocol} has no ceiling\n"),
            };
            if last.is_empty() {
                break;
            }
            last.push_str(&format!("    {calls}\n"));
        }
        faults.push_str(&last);
    }
    assert!(faults.is_empty(), "\n{faults}If that is as it should be, ACCEPT=1 records it.");
    let home = counted.home.clone();
    drop(counted);
    std::fs::remove_dir_all(&home).expect("the servers' directory can be removed");
}
