//! Generators of random work that Redoubt has to answer as PostgreSQL does. Each covers one dimension; see `README.md`.

mod changes;
mod interleavings;
mod migrations;
mod partitions;
mod rephrased;
mod schemas;
mod session;
mod shapes;
mod switches;
mod types;

use crate::side_by_side::{Rows, SideBySide, rows, sorted_rows};
use crate::{RandomQueries, Suite, TABLES, Tally};
use switches::Switches;

pub use migrations::replay;
pub use schemas::SchemaHistory;
pub use switches::SWITCHES_QUERY;

/// Every generator.
pub const ALL: &[Generator] = &[
    Generator { name: "queries", cases: 400, run: queries },
    Generator { name: "ordered", cases: 3000, run: ordered },
    Generator { name: "views", cases: 600, run: views },
    partitions::GENERATOR,
    types::GENERATOR,
    changes::GENERATOR,
    interleavings::GENERATOR,
    rephrased::GENERATOR,
    schemas::GENERATOR,
    migrations::GENERATOR,
    shapes::GENERATOR,
];

/// One kind of random work.
pub struct Generator {
    /// What `--only` calls it.
    pub name: &'static str,
    /// How many cases of a seed run by default, and in `make test-all`.
    pub cases: usize,
    run: fn(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String>,
}

impl Generator {
    /// Runs the first cases of a seed, and checks what they leave. An error when the run cannot go on.
    pub fn run_and_check(&self, servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
        let mut tally = (self.run)(servers, seed, cases)?;
        servers.record_damage(&mut tally, "after the last case", &[]);
        Ok(tally)
    }
}

/// Two new servers on 127.0.0.1.
pub struct Servers<'a> {
    /// Where Redoubt listens.
    pub our_port: u16,
    /// Where PostgreSQL listens.
    pub their_port: u16,
    /// PostgreSQL's programs.
    pub suite: &'a Suite,
    /// Runs `redoubt ctl check` with these options.
    pub check_integrity: &'a dyn Fn(&[String]) -> Result<(), String>,
}

impl Servers<'_> {
    /// Checks these tables of the database `postgres`; without any, all of it with its catalogs.
    fn check_tables(&self, tables: &[impl AsRef<str>]) -> Result<(), String> {
        let tables = tables.iter().map(|table| format!("--table={}", table.as_ref()));
        (self.check_integrity)(&tables.chain(["--database=postgres".into()]).collect::<Vec<_>>())
    }

    /// Counts damage as a difference. `case` is what has led to it.
    fn record_damage(&self, tally: &mut Tally, case: &str, tables: &[&str]) {
        tally.different.extend(self.check_tables(tables).err().map(|report| (case.into(), report)));
    }
}

/// The generator of this name.
pub fn named(name: &str) -> Result<&'static Generator, String> {
    ALL.iter().find(|generator| generator.name == name).ok_or_else(|| {
        let names: Vec<&str> = ALL.iter().map(|generator| generator.name).collect();
        format!("no generator is called {name}; there are {}", names.join(", "))
    })
}

fn queries(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
    ask_each(servers, seed, RandomQueries::new(seed).take(cases), sorted_rows)
}

fn ordered(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
    let mut queries = RandomQueries::new(seed);
    ask_each(servers, seed, (0..cases).map(|_| queries.ordered()), rows)
}

fn views(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
    let mut queries = RandomQueries::new(seed);
    ask_each(servers, seed, (0..cases).map(|_| queries.over_views()), sorted_rows)
}

fn ask_each(
    servers: &Servers,
    seed: u64,
    queries: impl Iterator<Item = String>,
    rows: Rows,
) -> Result<Tally, String> {
    /// A SET discards cached plans, which some runs of queries are meant to reuse.
    const QUERIES_PER_DRAW: usize = 10;
    let (mut both, mut switches) = (SideBySide::new(servers, TABLES)?, Switches::new(servers, seed));
    let (mut tally, mut settings) = (Tally::default(), String::new());
    for (number, query) in queries.enumerate() {
        if number % QUERIES_PER_DRAW == 0 {
            settings = switches.draw();
            both.execute(&(switches.reset() + &settings))?;
        }
        tally.record(&format!("{settings}{query}"), both.ask(&query, rows)?);
    }
    Ok(tally)
}
