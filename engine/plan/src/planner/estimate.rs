//! Estimates of row counts and costs.

pub(crate) mod cost;
pub(crate) mod element_selectivity;
pub(crate) mod extended;
pub(crate) mod index_cost;
pub(crate) mod join_cost;
pub(crate) mod join_size;
pub(crate) mod pattern_selectivity;
pub(crate) mod selectivity;
pub(crate) mod values;
