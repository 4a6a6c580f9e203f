//! The archive, and what is made from it: restores, clones and backtracks.

pub(crate) mod archiving;
pub(crate) mod backtrack;
pub(crate) mod cloning;
pub(crate) mod offline;
pub(crate) mod restore;
