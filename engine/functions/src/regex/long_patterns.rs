//! What ends the parsing of a long pattern early.

use crate::interrupts::check_if_large;
use crate::regex::parse::Parser;
use crate::regex::syntax_tree::MAX_NODES;
use redoubt_error::PgResult;

/// Parsing a longer pattern looks for interrupts.
pub(crate) const LONG_PATTERN_BYTES: usize = 64 << 10;

impl Parser {
    /// For each atom that is read.
    pub(crate) fn check_growth(&self) -> PgResult<()> {
        if self.tree.nodes.len() > 2 * MAX_NODES {
            return Err(super::too_complex());
        }
        if self.is_long { check_if_large() } else { Ok(()) }
    }
}
