//! Combo command ids: a row version has room for one command, but the transaction that made it may also end it.
//!
//! Only that transaction asks for either of the two, so it keeps the pair in memory and the row carries the pair's
//! number (PostgreSQL's `combocid.c`). Once the transaction is over, nobody asks any more, and the number is only
//! what `cmin` and `cmax` show.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use crate::xid::CommandId;

/// The command that a row version carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowCommand {
    /// The command that made the version, or the one that ended it, or a pair's number.
    pub number: u32,
    /// Whether it is a pair's number.
    pub is_combo: bool,
}

impl From<CommandId> for RowCommand {
    fn from(command: CommandId) -> Self {
        Self { number: command.get(), is_combo: false }
    }
}

/// The pairs of a connection's current transaction.
#[derive(Default)]
pub(crate) struct ComboCommands {
    /// Above the commands of all pairs; zero without any. Most questions need no more than that, and no lock.
    bound: AtomicU64,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    pairs: Vec<Pair>,
    numbers: FxHashMap<Pair, u32>,
}

/// What made a row version, and what ended it.
type Pair = (CommandId, CommandId);

impl ComboCommands {
    /// The command that made a row version of the current transaction.
    #[inline]
    pub(crate) fn made(&self, command: RowCommand) -> CommandId {
        if command.is_combo { self.pair(command.number).0 } else { CommandId::new(command.number) }
    }

    /// The command of the current transaction that ended a row version.
    #[inline]
    pub(crate) fn ended(&self, command: RowCommand) -> CommandId {
        if command.is_combo { self.pair(command.number).1 } else { CommandId::new(command.number) }
    }

    /// Whether a version was both made and ended before `command`, as far as that is known without its pair.
    #[inline]
    pub(crate) fn is_past(&self, carried: RowCommand, command: CommandId) -> bool {
        carried.is_combo && self.bound.load(Ordering::Relaxed) <= command.get().into()
    }

    /// A number without a pair means that the transaction has ended between the look at its state and this one: a
    /// thread that still reads for a cancelled statement may see that, and nobody sees its answer.
    fn pair(&self, number: u32) -> Pair {
        self.known.lock().pairs.get(number as usize).copied().unwrap_or((CommandId::MAX, CommandId::MAX))
    }

    /// What a version carries that `made` has made and `ended` ends.
    pub(crate) fn combine(&self, made: CommandId, ended: CommandId) -> RowCommand {
        let mut known = self.known.lock();
        let next = u32::try_from(known.pairs.len()).expect("memory ends before numbers do");
        let number = *known.numbers.entry((made, ended)).or_insert(next);
        if number == next {
            known.pairs.push((made, ended));
            self.bound.fetch_max(u64::from(made.max(ended).get()) + 1, Ordering::Relaxed);
        }
        RowCommand { number, is_combo: true }
    }

    /// Forgets them: the transaction is over.
    pub(crate) fn clear(&self) {
        if self.bound.load(Ordering::Relaxed) != 0 {
            *self.known.lock() = Known::default();
            self.bound.store(0, Ordering::Relaxed);
        }
    }
}
