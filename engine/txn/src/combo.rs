//! Combo command IDs. A row version has space for only one command ID, but the transaction that inserted it may also
//! delete or update it.
//!
//! Only that transaction needs the two IDs, so it keeps the pair in memory and stores the pair's index in the row
//! (PostgreSQL's `combocid.c`). After the transaction ends, the index is only displayed in `cmin` and `cmax`.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use crate::xid::CommandId;

/// The command ID stored in a row version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowCommandId {
    /// The `cmin` or the `cmax`, or a combo command ID, which is the index of a (`cmin`, `cmax`) pair.
    pub number: u32,
    /// Whether `number` is a combo command ID, the index of a (`cmin`, `cmax`) pair.
    pub is_combo: bool,
}

impl From<CommandId> for RowCommandId {
    fn from(command: CommandId) -> Self {
        Self { number: command.get(), is_combo: false }
    }
}

/// The (`cmin`, `cmax`) pairs of a connection's current transaction.
#[derive(Default)]
pub(crate) struct ComboCommands {
    /// An exclusive upper bound on the command IDs in all (`cmin`, `cmax`) pairs, or zero if there are none. Most
    /// visibility checks need only this bound, and so take no lock.
    command_id_bound: AtomicU64,
    table: Mutex<ComboTable>,
}

#[derive(Default)]
struct ComboTable {
    pairs: Vec<CommandPair>,
    index_by_pair: FxHashMap<CommandPair, u32>,
}

/// The `cmin` and `cmax` of a row version.
type CommandPair = (CommandId, CommandId);

impl ComboCommands {
    /// Returns the command that inserted a row version of the current transaction.
    #[inline]
    pub(crate) fn cmin(&self, command: RowCommandId) -> CommandId {
        if command.is_combo { self.lookup_pair(command.number).0 } else { CommandId::new(command.number) }
    }

    /// Returns the command of the current transaction that deleted or updated a row version.
    #[inline]
    pub(crate) fn cmax(&self, command: RowCommandId) -> CommandId {
        if command.is_combo { self.lookup_pair(command.number).1 } else { CommandId::new(command.number) }
    }

    /// Whether a row version is known to have been both inserted and deleted before `command`, without looking up the
    /// (`cmin`, `cmax`) pair of its combo command ID.
    #[inline]
    pub(crate) fn is_combo_before_command(&self, stored: RowCommandId, command: CommandId) -> bool {
        stored.is_combo && self.command_id_bound.load(Ordering::Relaxed) <= command.get().into()
    }

    /// Returns the (`cmin`, `cmax`) pair for a combo command ID.
    ///
    /// The pair is missing only if the transaction ended after the caller checked its state. That can happen only to a
    /// thread that is still reading for a cancelled statement, whose result is discarded, so a dummy pair is returned.
    fn lookup_pair(&self, number: u32) -> CommandPair {
        self.table.lock().pairs.get(number as usize).copied().unwrap_or((CommandId::MAX, CommandId::MAX))
    }

    /// Returns the combo command ID for a row version inserted by command `cmin` and deleted or updated by command
    /// `cmax`.
    pub(crate) fn make_combo_id(&self, cmin: CommandId, cmax: CommandId) -> RowCommandId {
        let mut known = self.table.lock();
        let next = u32::try_from(known.pairs.len()).expect("memory ends before numbers do");
        let number = *known.index_by_pair.entry((cmin, cmax)).or_insert(next);
        if number == next {
            known.pairs.push((cmin, cmax));
            self.command_id_bound.fetch_max(u64::from(cmin.max(cmax).get()) + 1, Ordering::Relaxed);
        }
        RowCommandId { number, is_combo: true }
    }

    /// Discards all pairs at the end of the transaction.
    pub(crate) fn clear(&self) {
        if self.command_id_bound.load(Ordering::Relaxed) != 0 {
            *self.table.lock() = ComboTable::default();
            self.command_id_bound.store(0, Ordering::Relaxed);
        }
    }
}
