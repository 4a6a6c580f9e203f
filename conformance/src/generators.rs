//! Generators of random work that Redoubt has to answer as PostgreSQL does. Each covers one dimension; see `README.md`.

mod changes;
mod interleavings;
mod rephrased;
mod schemas;
mod types;

use crate::side_by_side::{SideBySide, rows, sorted_rows};
use crate::{RandomQueries, Suite, TABLES, Tally};

/// Every generator.
pub const ALL: &[Generator] = &[
    Generator { name: "queries", cases: 400, run: queries },
    Generator { name: "ordered", cases: 3000, run: ordered },
    types::GENERATOR,
    changes::GENERATOR,
    interleavings::GENERATOR,
    rephrased::GENERATOR,
    schemas::GENERATOR,
];

/// One kind of random work.
pub struct Generator {
    /// What `--only` calls it.
    pub name: &'static str,
    /// How many cases of a seed run by default, and in `make test`.
    pub cases: usize,
    /// Runs the first cases of a seed. An error when the run cannot go on.
    pub run: fn(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String>,
}

/// Two new servers on 127.0.0.1.
pub struct Servers<'a> {
    /// Where Redoubt listens.
    pub our_port: u16,
    /// Where PostgreSQL listens.
    pub their_port: u16,
    /// PostgreSQL's programs.
    pub suite: &'a Suite,
}

/// The generator of this name.
pub fn named(name: &str) -> Result<&'static Generator, String> {
    ALL.iter().find(|generator| generator.name == name).ok_or_else(|| {
        let names: Vec<&str> = ALL.iter().map(|generator| generator.name).collect();
        format!("no generator is called {name}; there are {}", names.join(", "))
    })
}

fn queries(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
    SideBySide::new(servers, TABLES)?.tally(RandomQueries::new(seed).take(cases), sorted_rows)
}

fn ordered(servers: &Servers, seed: u64, cases: usize) -> Result<Tally, String> {
    let mut queries = RandomQueries::new(seed);
    SideBySide::new(servers, TABLES)?.tally((0..cases).map(|_| queries.ordered()), rows)
}
