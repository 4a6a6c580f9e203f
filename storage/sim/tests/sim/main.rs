//! Runs without planted bugs, in which nothing may be found.

mod clean;
mod instances;
mod scripts;
