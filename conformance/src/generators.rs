//! Generators of random workloads for which Redoubt must return the same results as PostgreSQL. Each covers one area of
//! behaviour; see `README.md`.

mod ageing;
mod changes;
mod dumps;
mod hints;
mod interleavings;
mod migrations;
mod old_tables;
mod partitions;
mod rechecks;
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

use crate::random_queries::{NESTED_QUERY_TABLES, PUSHDOWN_TABLES_SQL};
use crate::side_by_side::{
    Comparison, RowExtractor, SessionPair, compare_responses, rows_as_text, sorted_rows,
};
use crate::{CREATE_TABLES_SQL, ComparisonTally, RandomQueries, Suite};
use ageing::TableAger;
use hints::HintGenerator;
use replicas::ReplicaChecker;
use std::process::Command;
use switches::PlannerSwitches;
use view_definitions::ViewChecker;

pub use old_tables::OLD_DIRECTORIES;
pub use replicas::ReplicaPorts;
pub use schemas::DdlGenerator;
pub use switches::PLANNER_SWITCHES_QUERY;

/// The settings that Redoubt must be started with, so that generators can use logical replication.
pub const REDOUBT_SETTINGS: &[&str] = &["wal_level=logical"];

/// All generators.
pub const ALL_GENERATORS: &[Generator] = &[
    Generator { name: "queries", default_cases: 400, ages_tables: true, run: run_random_queries },
    Generator { name: "ordered", default_cases: 3000, ages_tables: true, run: run_ordered_queries },
    Generator { name: "views", default_cases: 750, ages_tables: true, run: run_view_queries },
    partitions::GENERATOR,
    types::GENERATOR,
    dumps::GENERATOR,
    changes::GENERATOR,
    interleavings::GENERATOR,
    rechecks::GENERATOR,
    rephrased::GENERATOR,
    schemas::GENERATOR,
    migrations::GENERATOR,
    shapes::GENERATOR,
    scripted::PROTOCOL_GENERATOR,
    scripted::ROUTINES_GENERATOR,
    scripted::ROW_LOCKS_GENERATOR,
    session_state::GENERATOR,
];

/// A generator of one kind of random workload.
pub struct Generator {
    /// The name that selects this generator in `--only`.
    pub name: &'static str,
    /// The number of cases per seed, by default and in `make test-all`.
    pub default_cases: usize,
    /// Whether it ages tables between its cases, which needs the same tables on both servers.
    pub ages_tables: bool,
    run: fn(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String>,
}

impl Generator {
    /// Runs the first `cases` cases of a seed, and checks the integrity of the resulting data. Any tables that already
    /// exist in Redoubt's data directory get test writes before the cases run. An error that ends the run early counts
    /// as a difference between the servers.
    pub fn run_and_check(&self, servers: &Servers, seed: u64, cases: usize) -> ComparisonTally {
        let mut tally = ComparisonTally::default();
        match switches::set_batch_rows(servers, seed)
            .and_then(|()| old_tables::write_to_existing_tables(servers, seed, &mut tally))
            .and_then(|()| (self.run)(servers, seed, cases, &mut tally))
            .and_then(|()| ReplicaChecker::new(servers, seed)?.compare_tables(&mut tally))
            .and_then(|()| dumps::check_dump(servers, "after the last case", &mut tally))
        {
            Ok(()) => servers.check_and_record_corruption(&mut tally, "after the last case", &[]),
            Err(error) => tally.record("the seed ends here", Comparison::Different(error)),
        }
        tally
    }
}

/// The two servers under comparison, on 127.0.0.1. PostgreSQL has a fresh data directory. Redoubt has a fresh one, or
/// one from an earlier release.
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
    /// Whether each schema that a generator builds is dumped and restored into a new cluster, which takes seconds.
    pub checks_dumps: bool,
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
    fn check_and_record_corruption(&self, tally: &mut ComparisonTally, case: &str, tables: &[&str]) {
        if let Err(report) = self.check_tables(tables) {
            tally.record(case, Comparison::Different(report));
        }
    }

    /// Returns a command that runs one of PostgreSQL's client programs against the database `postgres` on `port`.
    fn client_command(&self, program: &str, port: u16) -> Command {
        let mut command = self.suite.program_command(program);
        command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres", "-d", "postgres"]);
        command
    }

    fn dump(&self, port: u16, options: &[&str]) -> Result<String, String> {
        let output = self
            .client_command("pg_dump", port)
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
pub fn generator_by_name(name: &str) -> Result<&'static Generator, String> {
    ALL_GENERATORS.iter().find(|generator| generator.name == name).ok_or_else(|| {
        let names: Vec<&str> = ALL_GENERATORS.iter().map(|generator| generator.name).collect();
        format!("no generator is called {name}; there are {}", names.join(", "))
    })
}

/// Replays and minimizes a script printed by a failed case. The script's session names identify the generator that it
/// came from.
pub fn replay_script(servers: &Servers, script: &str) -> Result<ComparisonTally, String> {
    if scripted::is_script(script) {
        scripted::replay(servers, script)
    } else {
        migrations::replay(servers, script)
    }
}

fn run_random_queries(
    servers: &Servers,
    seed: u64,
    cases: usize,
    tally: &mut ComparisonTally,
) -> Result<(), String> {
    let tables = [NESTED_QUERY_TABLES, &["t1", "t2", "t3", "documents", "scratch", "scratch_parts"]].concat();
    QueryWorkload { set_up_sql: CREATE_TABLES_SQL, tables_to_alter: &tables, extract_rows: sorted_rows }.run(
        servers,
        seed,
        RandomQueries::new(seed).take(cases),
        tally,
    )
}

fn run_ordered_queries(
    servers: &Servers,
    seed: u64,
    cases: usize,
    tally: &mut ComparisonTally,
) -> Result<(), String> {
    let mut queries = RandomQueries::new(seed);
    let tables = [NESTED_QUERY_TABLES, &["t1", "t2"]].concat();
    QueryWorkload { set_up_sql: CREATE_TABLES_SQL, tables_to_alter: &tables, extract_rows: rows_as_text }.run(
        servers,
        seed,
        (0..cases).map(|_| queries.ordered_query()),
        tally,
    )
}

fn run_view_queries(
    servers: &Servers,
    seed: u64,
    cases: usize,
    tally: &mut ComparisonTally,
) -> Result<(), String> {
    let mut queries = RandomQueries::new(seed);
    let queries = (0..cases).map(|number| {
        if number % 5 == 4 { queries.pushdown_hazard_query() } else { queries.view_statement() }
    });
    let tables = [NESTED_QUERY_TABLES, &["t1", "t3", "scratch", "entries", "sought"]].concat();
    QueryWorkload {
        set_up_sql: &[CREATE_TABLES_SQL, PUSHDOWN_TABLES_SQL].concat(),
        tables_to_alter: &tables,
        extract_rows: sorted_rows,
    }
    .run(servers, seed, queries, tally)
}

/// The set-up for a run of [`RandomQueries`], and how its results are compared.
struct QueryWorkload<'a> {
    set_up_sql: &'a str,
    /// The tables that get random schema changes and maintenance during the run.
    tables_to_alter: &'a [&'a str],
    extract_rows: RowExtractor,
}

impl QueryWorkload<'_> {
    fn run(
        &self,
        servers: &Servers,
        seed: u64,
        queries: impl Iterator<Item = String>,
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        /// The number of queries between changes of the settings. A SET discards cached plans, which some sequences of
        /// queries are meant to reuse.
        const QUERIES_PER_SETTINGS_CHANGE: usize = 10;
        const QUERIES_PER_SCHEMA_CHANGE: usize = 15;
        /// SQL that resets the scratch tables, whose contents may have diverged between the servers. They can diverge
        /// because the plan decides whether a statement fails on a subquery that returns several rows.
        const REFILL_SCRATCH_SQL: &str = "DELETE FROM scratch; INSERT INTO scratch SELECT a, b FROM s2; \
        DELETE FROM scratch_parts; INSERT INTO scratch_parts SELECT a, b FROM s2";
        let (mut both, mut switches) =
            (SessionPair::new(servers, self.set_up_sql)?, PlannerSwitches::new(servers, seed));
        let (mut ageing, mut settings) = (TableAger::new(servers, seed, &[])?, String::new());
        let mut replicas = ReplicaChecker::new(servers, seed)?;
        let mut definitions = ViewChecker::new(servers);
        let mut hints = HintGenerator::new(&mut both.redoubt, seed);
        ageing.age_each_table(self.tables_to_alter, tally)?;
        for (number, query) in queries.enumerate() {
            if number % QUERIES_PER_SETTINGS_CHANGE == 0 {
                settings = format!("{}SET ROLE {}; ", switches.random_settings(), ageing.random_role());
                both.execute(&(switches.reset_sql() + &settings))?;
            }
            if number % QUERIES_PER_SCHEMA_CHANGE == 0 {
                ageing.sessions.execute(REFILL_SCRATCH_SQL)?;
                replicas.run_round(self.tables_to_alter, tally)?;
                ageing.randomly_alter_one_table(self.tables_to_alter, tally)?;
            }
            let case = format!("{settings}{query}");
            let hinted = hints.maybe_add_hints(&query, self.tables_to_alter);
            let [theirs, ours] = both.query_both(&hinted)?;
            let answers = match compare_responses(&theirs, &ours, self.extract_rows) {
                Comparison::Same => definitions.check(&case, &theirs, self.extract_rows)?,
                answers => answers,
            };
            tally.record(&format!("{settings}{hinted}"), answers);
            replicas.record_query(&case, self.extract_rows);
        }
        replicas.run_round(self.tables_to_alter, tally)?;
        ageing.unsubscribe(tally)
    }
}
