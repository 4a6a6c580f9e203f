//! Analytic queries: how long each takes on each peer, and whether its answer is PostgreSQL's.

use crate::peer::{Peer, PeerName, output_of};
use crate::results::Results;
use redoubt_conformance::{Suite, members};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::path::Path;
use std::process::{Command, Stdio};

/// Seconds after which a query is given up.
const LIMIT_SECONDS: u32 = 300;
/// How DataFusion's refusal of a query that it is forced to run ends; it falls back to nothing.
const REFUSAL: &str = " in DataFusion is not supported yet";
/// Times that each query is run on each peer.
const ROUNDS: u32 = 3;
/// More over readers: one core may be slower than the other for seconds.
const READER_ROUNDS: u32 = 7;
/// Passes whose queries are divided among readers.
const READERS: [&str; 3] = ["one reader", "two readers", "three readers"];

type Generator = dyn Fn(&Path) -> std::io::Result<()>;

/// Tables and the queries over them.
pub struct Workload {
    /// What the results call it.
    pub name: String,
    /// Makes the tables.
    pub schema: String,
    /// Each is loaded from a CSV file of its name.
    pub tables: Vec<String>,
    /// Run after the load.
    pub indexes: String,
    /// Writes the files into a directory.
    pub generate: Box<Generator>,
    /// What is timed.
    pub queries: Vec<Query>,
    /// A script of pgbench that goes on beside the last pass, 500 times a second, and changes no answer.
    pub writes: String,
    /// Only peers without copies in other processes take part: most of the time would go into loading.
    pub is_large: bool,
}

/// One of them.
pub struct Query {
    /// What is timed.
    pub text: String,
    /// If ties leave open which rows it returns: then their number and the answer to this are compared.
    pub check: Option<String>,
}

/// A query on a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Answered {
    /// The peer's name.
    pub peer: String,
    /// `redoubt.executor` where it is forced, or what else is special about the pass.
    pub executor: Option<String>,
    /// From 1.
    pub query: u32,
    /// Seconds of each run; none if it failed.
    pub seconds: Vec<f64>,
    /// What is wrong with it, if something is: another answer than PostgreSQL's, or an error.
    pub trouble: Option<String>,
    /// What the executor that was forced has no counterpart for; it has said so and run nothing.
    #[serde(default)]
    pub refused: Option<String>,
}

/// Loads the data and runs all queries on all peers, in turn. The first peer's answers are held to be right. Without
/// PostgreSQL, which is for sizes that would take it too long, no executor is forced either.
pub fn run(
    suite: &Suite,
    peers: &mut [Peer],
    workload: &Workload,
    with_readers: bool,
    results: &mut Results,
) -> Result<(), String> {
    let takes_part =
        |peer: &Peer| !workload.is_large || matches!(peer.name, PeerName::PgSingle | PeerName::Embedded);
    let all: Vec<&Peer> = peers.iter().filter(|peer| takes_part(peer)).collect();
    let Some(first) = all.first() else { return Ok(()) };
    let has_postgres = first.name == PeerName::PgSingle;
    if !has_postgres {
        results.note_skipped("comparing answers with pg-single's, which does not take part")?;
    }
    if results.has_answers(&workload.name, &all) {
        return Ok(());
    }
    let dir = first.home.with_file_name("analytics");
    let explain = |error: std::io::Error| format!("{}: {error}", dir.display());
    std::fs::create_dir_all(&dir).and_then(|()| (workload.generate)(&dir)).map_err(explain)?;
    all.iter().try_for_each(|peer| load(suite, peer, workload, &dir))?;
    let home = first.home.with_file_name("readers");
    let mut passes = Passes { suite, workload, answers: HashMap::new(), all: Vec::new() };
    for peer in peers.iter_mut().filter(|peer| takes_part(peer)) {
        passes.pass(peer, None, ROUNDS);
        if peer.name.is_redoubt() {
            for executor in ["row", "datafusion"].into_iter().filter(|_| has_postgres) {
                passes.pass(peer, Some(executor), 1);
            }
            peer.kill_and_start()?;
            peer.wait_until_ready(suite)?;
            passes.pass(peer, Some("restarted"), 1);
            passes.beside_writes(peer, &workload.writes, &dir)?;
        } else {
            passes.pass(peer, Some(NO_WORKERS), 1);
        }
    }
    if with_readers {
        passes.over_readers(&home, &dir)?;
    }
    for (seconds, query) in crate::duckdb::measure(&dir, workload, ROUNDS)?.into_iter().zip(1..) {
        passes.all.push(Answered { peer: "duckdb".into(), query, seconds, ..Answered::default() });
    }
    std::fs::remove_dir_all(&dir).map_err(explain)?;
    results.note_answers(&workload.name, passes.all)
}

/// PostgreSQL's pass on one core, which is all that the row executor has.
pub const NO_WORKERS: &str = "no workers";

/// Passes over all queries.
struct Passes<'a> {
    suite: &'a Suite,
    workload: &'a Workload,
    /// Those that were first given.
    answers: HashMap<u32, Vec<String>>,
    all: Vec<Answered>,
}

impl Passes<'_> {
    fn pass(&mut self, peer: &Peer, kind: Option<&str>, rounds: u32) {
        self.passes_in_turns(peer, &[kind], rounds);
    }

    /// The kinds take turns with each query, so that they meet the same machine.
    fn passes_in_turns(&mut self, peer: &Peer, kinds: &[Option<&str>], rounds: u32) {
        let names: Vec<_> = kinds.iter().flatten().copied().collect();
        eprintln!("{}: {} {}", self.workload.name, peer.name, names.join(", "));
        for query in 1..=self.workload.queries.len() as u32 {
            let new = |kind: &Option<&str>| Answered {
                peer: peer.name.to_string(),
                executor: kind.map(Into::into),
                query,
                ..Answered::default()
            };
            let mut all: Vec<_> = kinds.iter().map(new).collect();
            for _ in 0..rounds {
                for answered in all.iter_mut().filter(|one| one.trouble.is_none() && one.refused.is_none()) {
                    let Err(error) = self.ask(peer, answered) else { continue };
                    let reason =
                        error.lines().find_map(|line| Some(&line[line.find("ERROR:")?..])).unwrap_or(&error);
                    let noted =
                        if reason.contains(REFUSAL) { &mut answered.refused } else { &mut answered.trouble };
                    *noted = Some(reason.into());
                }
            }
            self.all.append(&mut all);
        }
    }

    /// A cluster of its own, whose readers have one core each as far as there are cores.
    fn over_readers(&mut self, home: &Path, dir: &Path) -> Result<(), String> {
        let settings = [format!("--readers={}", READERS.len()), "redoubt.metrics_address=".into()];
        let peer = Peer::start(PeerName::Processes, self.suite, home, &settings)?;
        load(self.suite, &peer, self.workload, dir)?;
        peer.sql(self.suite, "SET synchronous_commit = remote_apply; CREATE TABLE loaded ()")?;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for at in 0..READERS.len() {
            let pid = members::pid(&home.join("data"), &format!("instance-{}", at + 2));
            output_of(Command::new("taskset").args(["-apc", &(at % cores).to_string(), &pid]))?;
        }
        self.passes_in_turns(&peer, &READERS.map(Some), READER_ROUNDS);
        drop(peer);
        std::fs::remove_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))
    }

    fn beside_writes(&mut self, peer: &Peer, script: &str, dir: &Path) -> Result<(), String> {
        std::fs::write(dir.join("writes.sql"), script).map_err(|error| error.to_string())?;
        let mut pgbench = self.suite.program("pgbench");
        pgbench.args([
            "-n",
            "-c4",
            "-R500",
            "-T86400",
            "-Mprepared",
            "-fwrites.sql",
            "-h127.0.0.1",
            "-Upostgres",
        ]);
        pgbench.arg(format!("-p{}", peer.port())).arg("postgres");
        let mut writer = pgbench
            .current_dir(dir)
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| format!("pgbench: {error}"))?;
        self.pass(peer, Some("writes"), ROUNDS);
        if let Ok(Some(status)) = writer.try_wait() {
            return Err(format!("pgbench has ended early: {status}"));
        }
        writer.kill().and_then(|()| writer.wait()).map(drop).map_err(|error| format!("pgbench: {error}"))
    }

    /// Runs a query once, and notes psql's time of it.
    fn ask(&mut self, peer: &Peer, answered: &mut Answered) -> Result<(), String> {
        let mut settings = format!("SET statement_timeout = '{LIMIT_SECONDS}s'; ");
        if let Some(executor @ ("row" | "datafusion")) = answered.executor.as_deref() {
            settings.push_str(&format!("SET redoubt.executor = '{executor}'"));
        }
        if answered.executor.as_deref() == Some(NO_WORKERS) {
            settings.push_str("SET max_parallel_workers_per_gather = 0");
        }
        let readers = READERS.iter().position(|kind| answered.executor.as_deref() == Some(kind));
        settings.extend(readers.map(|at| format!("SET redoubt.max_readers_per_query = {}", at + 1)));
        let (mut psql, Query { text, check }) =
            (self.suite.program("psql"), &self.workload.queries[answered.query as usize - 1]);
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-c", &settings, "-c", "\\timing", "-c", text])
            .args(peer.address())
            // The first reader's own port.
            .args(readers.map(|_| format!("-p{}", peer.port() + 3)));
        let mut rows: Vec<String> = output_of(&mut psql)?.lines().map(str::to_string).collect();
        let time_ms: Option<f64> = rows.pop().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        answered.seconds.push(time_ms.ok_or("psql has told no time")? / 1000.0);
        if let Some(check) = check {
            if answered.seconds.len() > 1 || answered.executor.is_some() {
                return Ok(());
            }
            rows = vec![rows.len().to_string(), peer.sql(self.suite, check)?];
        }
        // Queries whose ORDER BY leaves ties may give them in any order.
        rows.sort_unstable();
        let expected = self.answers.entry(answered.query).or_insert_with(|| rows.clone());
        if *expected == rows { Ok(()) } else { Err("another answer than the first peer's".into()) }
    }
}

fn load(suite: &Suite, peer: &Peer, workload: &Workload, dir: &Path) -> Result<(), String> {
    peer.sql(suite, &format!("DROP TABLE IF EXISTS {}; {}", workload.tables.join(", "), workload.schema))?;
    for table in &workload.tables {
        let (mut psql, copy) =
            (suite.program("psql"), format!("\\copy {table} FROM {table}.csv (FORMAT csv)"));
        let time = output_of(
            psql.args(["-Xq", "-c", "\\timing", "-c", &copy]).args(peer.address()).current_dir(dir),
        )?;
        eprintln!("{}: {} has loaded {table}. {time}", workload.name, peer.name);
    }
    peer.sql(suite, &workload.indexes)?;
    peer.sql(suite, "VACUUM ANALYZE").map(drop)
}
