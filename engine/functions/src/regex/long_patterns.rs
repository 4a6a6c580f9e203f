//! Handling of long patterns: limits and interrupt checks during parsing, and a per-statement cache.

use crate::Env;
use crate::extension::cached_for_statement;
use crate::interrupts::check_interrupts_if_memory_use_is_high;
use crate::regex::parse::{Flags, Parser};
use crate::regex::syntax_tree::MAX_NODES;
use crate::regex::{MAX_CACHED_BYTES, MAX_CACHED_REGEXES, Regex};
use redoubt_error::PgResult;
use rustc_hash::{FxBuildHasher, FxHashSet};
use std::cell::RefCell;
use std::hash::BuildHasher;
use std::rc::Rc;

/// The pattern length above which the parser checks for interrupts.
pub(crate) const LONG_PATTERN_BYTES: usize = 64 << 10;

/// The maximum number of large regular expressions that one statement keeps compiled.
const MAX_LARGE_REGEXES_PER_STATEMENT: usize = MAX_CACHED_REGEXES;

/// A per-statement cache of large regular expressions that the statement has had to compile twice. It supplements the
/// per-thread cache, which outlives statements and therefore holds only a few large ones.
#[derive(Default)]
struct StatementRegexCache {
    seen_hashes: FxHashSet<u64>,
    compiled: Vec<(String, Flags, Rc<Regex>)>,
}

/// Returns a compiled pattern from the statement's cache, or else compiles it. Called for patterns that are not in the
/// thread's cache.
pub(super) fn compile(pattern: &str, flags: Flags, env: &dyn Env) -> PgResult<Rc<Regex>> {
    let shared = cached_for_statement::<RefCell<StatementRegexCache>>(env);
    let mut recurring = shared.borrow_mut();
    if let Some((.., regex)) =
        recurring.compiled.iter().find(|(known, with, _)| known == pattern && *with == flags)
    {
        return Ok(regex.clone());
    }
    let regex = Rc::new(Regex::new(pattern, flags)?);
    let is_large = regex.memory_bytes > MAX_CACHED_BYTES / MAX_CACHED_REGEXES;
    if is_large && !recurring.seen_hashes.insert(FxBuildHasher.hash_one(pattern)) {
        recurring.compiled.truncate(MAX_LARGE_REGEXES_PER_STATEMENT - 1);
        recurring.compiled.push((pattern.to_owned(), flags, regex.clone()));
    }
    Ok(regex)
}

impl Parser {
    /// Checks the size of the tree, and for long patterns also checks for interrupts. Called for each atom parsed.
    pub(crate) fn check_size_and_interrupts(&self) -> PgResult<()> {
        if self.tree.nodes.len() > 2 * MAX_NODES {
            return Err(super::too_complex_error());
        }
        if self.is_long_pattern { check_interrupts_if_memory_use_is_high() } else { Ok(()) }
    }
}
