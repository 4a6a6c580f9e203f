//! Generators of random workloads for which Redoubt must return the same results as PostgreSQL. Each covers one area of
//! behaviour; see `README.md`.

mod ageing;
mod changes;
mod hints;
mod interleavings;
mod migrations;
mod old_tables;
mod partitions;
mod rephrased;
mod replicas;
mod schemas;
mod scripted;
mod session;
mod session_state;
mod shapes;
mod switches;
mod types;
mod view_definitions;

use crate::random_queries::{NESTED_TABLES, PUSHDOWN_TABLES};
use crate::side_by_side::{Comparison, RowExtractor, SideBySide, compare, rows, sorted_rows};
use crate::{RandomQueries, Suite, TABLES, Tally};
use ageing::Ageing;
use hints::Hints;
use replicas::Replicas;
use std::process::Command;
use switches::PlannerSwitches;
use view_definitions::ViewChecker;

pub use old_tables::OLD_DIRECTORIES;
pub use replicas::ReplicaPorts;
pub use schemas::SchemaHistory;
pub use switches::SWITCHES_QUERY;

/// The settings that Redoubt must be started with, so that generators can use logical replication.
pub const REDOUBT_SETTINGS: &[&str] = &["wal_level=logical"];

/// All generators.
pub const ALL: &[Generator] = &[
    Generator { name: "queries", cases: 400, run: queries },
    Generator { name: "ordered", cases: 3000, run: ordered },
    Generator { name: "views", cases: 750, run: views },
    partitions::GENERATOR,
    types::GENERATOR,
    changes::GENERATOR,
    interleavings::GENERATOR,
    rephrased::GENERATOR,
    schemas::GENERATOR,
    migrations::GENERATOR,
    shapes::GENERATOR,
    scripted::PROTOCOL,
    scripted::ROUTINES,
    scripted::ROW_LOCKS,
    session_state::GENERATOR,
];

/// A generator of one kind of random workload.
pub struct Generator {
    /// The name that selects this generator in `--only`.
    pub name: &'static str,
    /// The number of cases per seed, by default and in `make test-all`.
    pub cases: usize,
    run: fn(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String>,
}

impl Generator {
    /// Runs the first `cases` cases of a seed, and checks the integrity of the resulting data. Before that, it writes
    /// to any tables that already exist in Redoubt's data directory. An error that ends the run early counts as a
    /// difference.
    pub fn run_and_check(&self, servers: &Servers, seed: u64, cases: usize) -> Tally {
        let mut tally = Tally::default();
        match switches::set_batch_rows(servers, seed)
            .and_then(|()| old_tables::write(servers, seed, &mut tally))
            .and_then(|()| (self.run)(servers, seed, cases, &mut tally))
            .and_then(|()| Replicas::new(servers, seed)?.compare_tables(&mut tally))
        {
            Ok(()) => servers.record_corruption(&mut tally, "after the last case", &[]),
            Err(error) => tally.record("the seed ends here", Comparison::Different(error)),
        }
        tally
    }
}

/// The two servers under comparison, on 127.0.0.1. PostgreSQL is new; Redoubt is new or runs on a data directory from
/// an earlier release.
pub struct Servers<'a> {
    /// Redoubt's port.
    pub redoubt_port: u16,
    /// PostgreSQL's port.
    pub postgres_port: u16,
    /// The ports of Redoubt's reader and standby, if it has them.
    pub replicas: Option<ReplicaPorts>,
    /// Whether `redoubt_port` is the port of a [`crate::SwitchoverProxy`]. If so, generators omit work that would
    /// prevent a session from being moved to the new writer.
    pub has_switchovers: bool,
    /// The suite that provides PostgreSQL's programs.
    pub suite: &'a Suite,
    /// A function that runs `redoubt ctl check` with the given options.
    pub check_integrity: &'a dyn Fn(&[String]) -> Result<(), String>,
}

impl Servers<'_> {
    /// Checks the integrity of these tables of the database `postgres`. With no tables, checks the whole database and
    /// its catalogs.
    fn check_tables(&self, tables: &[impl AsRef<str>]) -> Result<(), String> {
        let tables = tables.iter().map(|table| format!("--table={}", table.as_ref()));
        (self.check_integrity)(&tables.chain(["--database=postgres".into()]).collect::<Vec<_>>())
    }

    /// Checks the tables and records any corruption as a difference. `case` describes the statements that led to it.
    fn record_corruption(&self, tally: &mut Tally, case: &str, tables: &[&str]) {
        if let Err(report) = self.check_tables(tables) {
            tally.record(case, Comparison::Different(report));
        }
    }

    /// Returns a command that runs one of PostgreSQL's client programs against the database `postgres` on `port`.
    fn client(&self, program: &str, port: u16) -> Command {
        let mut command = self.suite.program(program);
        command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres", "-d", "postgres"]);
        command
    }

    fn dump(&self, port: u16, options: &[&str]) -> Result<String, String> {
        let output = self
            .client("pg_dump", port)
            .args(options)
            .output()
            .map_err(|error| format!("pg_dump: {error}"))?;
        if !output.status.success() {
            return Err(format!("pg_dump of port {port}: {}", String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into())
    }
}

/// Returns the generator with this name.
pub fn by_name(name: &str) -> Result<&'static Generator, String> {
    ALL.iter().find(|generator| generator.name == name).ok_or_else(|| {
        let names: Vec<&str> = ALL.iter().map(|generator| generator.name).collect();
        format!("no generator is called {name}; there are {}", names.join(", "))
    })
}

/// Replays and minimizes a script printed by a failed case. The script's session names identify the generator that it
/// came from.
pub fn replay(servers: &Servers, script: &str) -> Result<Tally, String> {
    if scripted::is_script(script) {
        scripted::replay(servers, script)
    } else {
        migrations::replay(servers, script)
    }
}

fn queries(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String> {
    let tables = [NESTED_TABLES, &["t1", "t2", "t3", "documents", "scratch", "scratch_parts"]].concat();
    QueryWorkload { set_up: TABLES, tables: &tables, rows: sorted_rows }.run(
        servers,
        seed,
        RandomQueries::new(seed).take(cases),
        tally,
    )
}

fn ordered(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String> {
    let mut queries = RandomQueries::new(seed);
    let tables = [NESTED_TABLES, &["t1", "t2"]].concat();
    QueryWorkload { set_up: TABLES, tables: &tables, rows }.run(
        servers,
        seed,
        (0..cases).map(|_| queries.ordered_query()),
        tally,
    )
}

fn views(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String> {
    let mut queries = RandomQueries::new(seed);
    let queries = (0..cases).map(|number| {
        if number % 5 == 4 { queries.pushdown_hazard_query() } else { queries.view_statement() }
    });
    let tables = [NESTED_TABLES, &["t1", "t3", "scratch", "entries", "sought"]].concat();
    QueryWorkload { set_up: &[TABLES, PUSHDOWN_TABLES].concat(), tables: &tables, rows: sorted_rows }
        .run(servers, seed, queries, tally)
}

/// The set-up for a run of [`RandomQueries`], and how its results are compared.
struct QueryWorkload<'a> {
    set_up: &'a str,
    /// The tables that get random schema changes and maintenance during the run.
    tables: &'a [&'a str],
    rows: RowExtractor,
}

impl QueryWorkload<'_> {
    fn run(
        &self,
        servers: &Servers,
        seed: u64,
        queries: impl Iterator<Item = String>,
        tally: &mut Tally,
    ) -> Result<(), String> {
        /// The number of queries between changes of the settings. A SET discards cached plans, which some sequences of
        /// queries are meant to reuse.
        const QUERIES_PER_SETTINGS: usize = 10;
        const QUERIES_PER_AGEING: usize = 15;
        /// SQL that resets the scratch tables. Their contents may differ between the servers, because whether a
        /// statement on them fails with a multi-row subquery error depends on the plan.
        const REFILL: &str = "DELETE FROM scratch; INSERT INTO scratch SELECT a, b FROM s2; \
        DELETE FROM scratch_parts; INSERT INTO scratch_parts SELECT a, b FROM s2";
        let (mut both, mut switches) =
            (SideBySide::new(servers, self.set_up)?, PlannerSwitches::new(servers, seed));
        let (mut ageing, mut settings) = (Ageing::new(servers, seed, &[])?, String::new());
        let mut replicas = Replicas::new(servers, seed)?;
        let mut definitions = ViewChecker::new(servers);
        let mut hints = Hints::new(&mut both.redoubt, seed);
        ageing.age_each(self.tables, tally)?;
        for (number, query) in queries.enumerate() {
            if number % QUERIES_PER_SETTINGS == 0 {
                settings = format!("{}SET ROLE {}; ", switches.random_settings(), ageing.role());
                both.execute(&(switches.reset() + &settings))?;
            }
            if number % QUERIES_PER_AGEING == 0 {
                ageing.both.execute(REFILL)?;
                replicas.run_round(self.tables, tally)?;
                ageing.age_one_of(self.tables, tally)?;
            }
            let case = format!("{settings}{query}");
            let hinted = hints.maybe_add_to(&query, self.tables);
            let [theirs, ours] = both.query_both(&hinted)?;
            let answers = match compare(&theirs, &ours, self.rows) {
                Comparison::Same => definitions.check(&case, &theirs, self.rows)?,
                answers => answers,
            };
            tally.record(&format!("{settings}{hinted}"), answers);
            replicas.record(&case, self.rows);
        }
        replicas.run_round(self.tables, tally)?;
        ageing.unsubscribe(tally)
    }
}
