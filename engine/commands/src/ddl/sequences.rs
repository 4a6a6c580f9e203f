//! DDL for sequences.

pub(crate) mod sequence;
pub(crate) mod sequence_options;
