//! Simulation runs without injected bugs, in which no invariant may be violated.

mod clean;
mod instances;
mod scripts;
