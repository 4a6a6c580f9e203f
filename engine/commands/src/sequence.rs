//! How a sequence's data row advances, and a session's cached state for the sequences that it has used.
//!
//! The row is the only one in its relation and is updated in place, outside any transaction; the update is logged as an
//! ordinary redo record. As in PostgreSQL, only the response that ends the transaction waits for it to be durable
//! (decision 16 in `docs/decisions`). The number of values reserved at once and the value of `log_cnt` are as in
//! PostgreSQL's src/backend/commands/sequence.c.

use redoubt_access::SequenceRow;
use redoubt_buffer::RelNode;
use redoubt_catalog::rows::PgSequence;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use rustc_hash::FxHashMap;

/// The number of values that PostgreSQL logs in advance (`SEQ_LOG_VALS`). `log_cnt` counts down from it.
const VALUES_LOGGED_AHEAD: i64 = 32;

/// A range of values reserved from a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReservedValues {
    /// The sequence's row after the reservation.
    pub row: SequenceRow,
    /// The first value, which the current call returns.
    pub first_value: i64,
    /// The last of the reserved values. The session caches the values up to this one for later calls.
    pub last_value: i64,
}

/// Reserves as many values as the sequence's CACHE setting specifies, or as many as remain.
///
/// # Errors
/// `2200H` if the sequence is exhausted.
#[inline]
pub fn reserve_values(row: SequenceRow, of: &PgSequence, name: &str) -> PgResult<ReservedValues> {
    let mut next = row.last_value;
    let (mut first_value, mut last_value) = (next, next);
    let mut taken = 0;
    let mut wanted = of.seqcache;
    if !row.is_called {
        // The value in the row has not been used yet, so it is the first one.
        taken = 1;
        wanted -= 1;
    }
    let mut logged = row.log_cnt;
    if logged < wanted || !row.is_called {
        wanted += VALUES_LOGGED_AHEAD;
        logged = wanted;
    }
    while wanted > 0 {
        next = match next_value_in_bounds(next, of) {
            Some(value) => value,
            None if taken > 0 => break,
            None if of.seqcycle => {
                if of.seqincrement > 0 {
                    of.seqmin
                } else {
                    of.seqmax
                }
            }
            None => return Err(sequence_exhausted_error(of, name)),
        };
        wanted -= 1;
        if taken < of.seqcache {
            logged -= 1;
            taken += 1;
            last_value = next;
            if taken == 1 {
                first_value = next;
            }
        }
    }
    let row = SequenceRow { last_value, log_cnt: logged - wanted, is_called: true };
    Ok(ReservedValues { row, first_value, last_value })
}

/// Returns the value after this one, or `None` if that is out of bounds.
fn next_value_in_bounds(value: i64, of: &PgSequence) -> Option<i64> {
    value.checked_add(of.seqincrement).filter(|next| (of.seqmin..=of.seqmax).contains(next))
}

fn sequence_exhausted_error(of: &PgSequence, name: &str) -> PgError {
    let (bound, value) = if of.seqincrement > 0 { ("maximum", of.seqmax) } else { ("minimum", of.seqmin) };
    PgError::new(
        code::SEQUENCE_GENERATOR_LIMIT_EXCEEDED,
        format!("nextval: reached {bound} value of sequence \"{name}\" ({value})"),
    )
}

/// The session's cached state for one sequence.
#[derive(Clone, Copy, Debug)]
pub struct CachedSequenceState {
    /// The relation file of the sequence from which the cached values were reserved.
    pub rel_node: RelNode,
    /// The value that `nextval` last returned in this session, if any.
    pub current_value: Option<i64>,
    /// The reserved value that the session used most recently.
    pub last_used_value: i64,
    /// The last value that the session has reserved.
    pub last_reserved_value: i64,
    /// The step between reserved values.
    pub increment: i64,
}

/// The sequences that the session has used, for `currval`, `lastval` and CACHE.
#[derive(Default)]
pub struct SessionSequences {
    sequences: FxHashMap<Oid, CachedSequenceState>,
    /// The sequence that `nextval` was last called for.
    pub last_used_sequence: Option<Oid>,
}

impl SessionSequences {
    /// Returns the cached state for a sequence. Values reserved from storage that has since been replaced are
    /// discarded.
    pub fn cached_state_mut(&mut self, sequence: Oid, storage: RelNode) -> &mut CachedSequenceState {
        let known = self.sequences.entry(sequence).or_insert(CachedSequenceState {
            rel_node: storage,
            current_value: None,
            last_used_value: 0,
            last_reserved_value: 0,
            increment: 0,
        });
        if known.rel_node != storage {
            known.rel_node = storage;
            known.last_reserved_value = known.last_used_value;
        }
        known
    }

    /// Returns all cached state and the last used sequence, for moving the session to another instance.
    pub fn export_for_session_move(&self) -> (Vec<(Oid, CachedSequenceState)>, Option<Oid>) {
        let SessionSequences { sequences, last_used_sequence } = self;
        (sequences.iter().map(|(sequence, known)| (*sequence, *known)).collect(), *last_used_sequence)
    }

    /// Clears all cached state, for DISCARD SEQUENCES.
    pub fn discard(&mut self) {
        self.sequences.clear();
        self.last_used_sequence = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::types;

    fn make_pg_sequence(increment: i64, min: i64, max: i64, cache: i64, cycle: bool) -> PgSequence {
        PgSequence {
            seqrelid: 1,
            seqtypid: types::INT8,
            seqstart: min,
            seqincrement: increment,
            seqmax: max,
            seqmin: min,
            seqcache: cache,
            seqcycle: cycle,
        }
    }

    fn assert_reserved_values(of: &PgSequence, mut row: SequenceRow, calls: usize, expect: &str) {
        let mut shown = Vec::new();
        for _ in 0..calls {
            match reserve_values(row, of, "s") {
                Ok(taken) => {
                    shown.push(format!("{}-{}/{}", taken.first_value, taken.last_value, taken.row.log_cnt));
                    row = taken.row;
                }
                Err(error) => shown.push(error.message().to_string()),
            }
        }
        assert_eq!(shown.join(", "), expect);
    }

    /// Checks the reserved values against those that PostgreSQL 15 shows for the same definitions.
    #[test]
    fn reserved_values_follow_the_sequence_parameters() {
        let start = SequenceRow::starting_at;
        assert_reserved_values(
            &make_pg_sequence(1, 1, i64::MAX, 1, false),
            start(1),
            3,
            "1-1/32, 2-2/31, 3-3/30",
        );
        assert_reserved_values(
            &make_pg_sequence(1, 1, i64::MAX, 10, false),
            start(1),
            2,
            "1-10/32, 11-20/22",
        );
        assert_reserved_values(
            &make_pg_sequence(1, 1, 2, 1, false),
            start(1),
            3,
            "1-1/1, 2-2/0, nextval: reached maximum value of sequence \"s\" (2)",
        );
        assert_reserved_values(
            &make_pg_sequence(-1, -2, -1, 1, false),
            start(-1),
            3,
            "-1--1/1, -2--2/0, nextval: reached minimum value of sequence \"s\" (-2)",
        );
        assert_reserved_values(&make_pg_sequence(1, 1, 3, 2, true), start(1), 3, "1-2/1, 3-3/0, 1-2/1");
        assert_reserved_values(
            &make_pg_sequence(i64::MAX, i64::MIN, i64::MAX, 1, false),
            start(i64::MAX - 1),
            2,
            "9223372036854775806-9223372036854775806/0, nextval: reached maximum value of sequence \"s\" (9223372036854775807)",
        );
    }
}
