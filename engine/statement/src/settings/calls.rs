//! Settings that apply for the duration of a call: the SET clauses of a function definition.

use super::derived::Derived;
use super::value::Value;
use super::{Parameter, Settings, Source, Target, Undo, check_context};
use redoubt_error::{PgError, PgResult, code};
use std::sync::Arc;

/// A parameter's saved state from before a call that sets it.
#[derive(Debug)]
pub struct SavedSetting {
    target: Target,
    previous: Option<(Value, Source)>,
    /// The length of the undo stack before the call.
    undo_len: usize,
    before: Derived,
    after: Derived,
}

impl super::SessionSettings {
    /// Calls `run` with these values temporarily set, as for a function with SET clauses.
    ///
    /// # Errors
    /// Fails if a value cannot be set or `run` fails.
    pub fn with_values<T>(&self, values: &[(&str, &str)], run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        let Some(((name, text), rest)) = values.split_first() else { return run() };
        let before = self.set_for_call(name, text, true)?;
        let result = self.with_values(rest, run);
        self.end_call(before);
        result
    }
}

impl Settings {
    /// Sets a parameter for the duration of a call (a function's SET clause). Pass the result to [`Settings::end_call`]
    /// afterwards.
    ///
    /// # Errors
    /// Same as [`Settings::set`].
    pub fn set_for_call(&mut self, name: &str, text: &str, superuser: bool) -> PgResult<SavedSetting> {
        let (undo_len, before) = (self.undo.len(), self.derived());
        let Some(parameter) = self.assignable_parameter(name) else {
            self.set_custom(name, Some(text), true, 0)?;
            // The change is undone at the end of the call, not of the transaction, so take it off the undo stack.
            let Some(Undo { target, previous, .. }) = self.undo.pop() else {
                unreachable!("every change leaves an entry");
            };
            return Ok(SavedSetting { target, previous, undo_len, after: before.clone(), before });
        };
        check_context(parameter, superuser)?;
        if parameter.has_flag(super::Flag::NoReset) {
            let message = format!("parameter \"{name}\" cannot be set locally in functions");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let value = (self.check(parameter, text)?, Source::Session);
        if parameter == Parameter::TransactionReadOnly
            && self.bool(parameter)
            && value.0 == Value::Bool(false)
        {
            return Err(super::too_late_for_read_write());
        }
        let previous = Some(std::mem::replace(&mut self.values[parameter as usize], value));
        self.queue_report(parameter);
        self.refresh();
        let target = Target::Known(parameter);
        Ok(SavedSetting { target, previous, undo_len, after: self.derived(), before })
    }

    /// Restores a parameter to its previous value at the end of a call.
    pub fn end_call(&mut self, call: SavedSetting) {
        let SavedSetting { target, previous, undo_len, before, after } = call;
        // A plain SET inside the function outlives the call. If it is rolled back, the caller's value must be restored.
        if self.undo.iter().skip(undo_len).any(|entry| entry.target == target && !entry.local)
            && let Some(first) = self.undo.iter_mut().skip(undo_len).find(|entry| entry.target == target)
        {
            first.previous = previous;
            return;
        }
        // A SET LOCAL inside the function does not outlive the call.
        let first = undo_len.min(self.undo.len());
        self.undo.extract_if(first.., |entry| entry.target == target).for_each(drop);
        self.restore(Undo { level: 0, local: true, target, previous });
        // If the call changed nothing else, restore the identical derived settings, so that the caller's plans stay
        // valid.
        if Arc::ptr_eq(&self.formats, &after.0) {
            (self.formats, self.search_path) = before;
        } else {
            self.refresh();
        }
    }

    /// Returns the number of changes on the undo stack.
    pub fn undo_len(&self) -> usize {
        self.undo.len()
    }

    /// Undoes the setting changes on the undo stack, except for the first `changes` of them. This includes changes made
    /// by a plain SET. Returns whether any were undone.
    pub fn undo_since(&mut self, changes: usize) -> bool {
        if self.undo.len() <= changes {
            return false;
        }
        self.undo.split_off(changes).into_iter().rev().for_each(|entry| self.restore(entry));
        self.refresh();
        true
    }
}
