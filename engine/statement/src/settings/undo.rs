//! Undoes or keeps changes of parameters when a transaction or subtransaction ends.

use super::value::Value;
use super::{Parameter, SettingSource, Settings, derived};

/// The parameter that an undo entry applies to. Custom parameters (`a.b`) have no definition, and are identified by
/// name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UndoTarget {
    Builtin(Parameter),
    Custom(String),
}

#[derive(Clone, Debug)]
pub(super) struct UndoEntry {
    pub(super) nesting_level: u32,
    pub(super) is_set_local: bool,
    pub(super) target: UndoTarget,
    pub(super) previous: Option<(Value, SettingSource)>,
}

impl Settings {
    /// Ends nesting level `level` and all deeper ones. When a subtransaction commits, its undo entries pass to its
    /// parent. When the transaction commits (`level` 1 or 0), only SET LOCAL is undone.
    pub fn end_nesting_level(&mut self, level: u32, commit: bool) {
        if self.undo_stack.is_empty() {
            return;
        }
        if commit && level > 1 {
            // Unlike other settings, READ ONLY is undone when the subtransaction that set it commits.
            let own =
                self.undo_stack.iter().rposition(|entry| entry.nesting_level < level).map_or(0, |at| at + 1);
            let is_mode =
                |entry: &mut UndoEntry| entry.target == UndoTarget::Builtin(Parameter::TransactionReadOnly);
            let modes: Vec<_> = self.undo_stack.extract_if(own.., is_mode).collect();
            modes.into_iter().rev().for_each(|entry| self.apply_undo_entry(entry));
            for entry in &mut self.undo_stack[own..] {
                entry.nesting_level = entry.nesting_level.min(level - 1);
            }
            return;
        }
        // A committed SET overrides all earlier changes of its parameter. Later changes (SET LOCAL) have already been
        // undone when the loop reaches it.
        let mut settled: Vec<UndoTarget> = Vec::new();
        let mut affects_plans = false;
        while self.undo_stack.last().is_some_and(|entry| entry.nesting_level >= level || commit) {
            let entry = self.undo_stack.pop().expect("just seen");
            if commit && settled.contains(&entry.target) {
                continue;
            }
            if commit && !entry.is_set_local {
                settled.push(entry.target);
            } else {
                affects_plans |=
                    matches!(entry.target, UndoTarget::Builtin(known) if derived::may_affect_plans(known));
                self.apply_undo_entry(entry);
            }
        }
        if affects_plans {
            self.refresh_derived();
        }
    }

    pub(super) fn apply_undo_entry(&mut self, entry: UndoEntry) {
        match (entry.target, entry.previous) {
            (UndoTarget::Builtin(parameter), Some(previous)) => {
                self.values[parameter as usize] = previous;
                self.queue_report(parameter);
            }
            (UndoTarget::Builtin(_), None) => unreachable!("known parameters always have a value"),
            (UndoTarget::Custom(name), Some(previous)) => {
                self.custom_values.insert(name, previous);
            }
            // As in PostgreSQL, a custom parameter stays defined, with an empty value, once it has been mentioned.
            (UndoTarget::Custom(name), None) => {
                self.custom_values.insert(name, (Value::Text(String::new()), SettingSource::Session));
            }
        }
    }
}
