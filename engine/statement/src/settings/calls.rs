//! Settings that apply for the duration of a call: the SET clauses of a function definition.

use super::derived::DerivedSettings;
use super::value::Value;
use super::{Parameter, SettingSource, Settings, UndoEntry, UndoTarget, check_context_allows_set};
use redoubt_error::{PgError, PgResult, code};
use std::sync::Arc;

/// A parameter's saved state from before a call that sets it.
#[derive(Debug)]
pub struct SavedSetting {
    target: UndoTarget,
    previous: Option<(Value, SettingSource)>,
    /// The length of the undo stack before the call.
    undo_stack_len: usize,
    derived_before_call: DerivedSettings,
    derived_settings_during_call: DerivedSettings,
}

impl super::SessionSettings {
    /// Calls `run` with these values temporarily set, as for a function with SET clauses.
    ///
    /// # Errors
    /// Fails if a value cannot be set or `run` fails.
    pub fn with_temporary_values<T>(
        &self,
        values: &[(&str, &str)],
        run: impl FnOnce() -> PgResult<T>,
    ) -> PgResult<T> {
        let Some(((name, text), rest)) = values.split_first() else { return run() };
        let before = self.set_for_function_call(name, text, true)?;
        let result = self.with_temporary_values(rest, run);
        self.restore_after_function_call(before);
        result
    }
}

impl Settings {
    /// Sets a parameter for the duration of a call (a function's SET clause). Pass the result to
    /// [`Settings::restore_after_function_call`] afterwards.
    ///
    /// # Errors
    /// Same as [`Settings::set`].
    pub fn set_for_function_call(
        &mut self,
        name: &str,
        text: &str,
        superuser: bool,
    ) -> PgResult<SavedSetting> {
        let (undo_stack_len, derived_before_call) = (self.undo_stack.len(), self.derived_settings());
        let Some(parameter) = self.assignable_parameter(name) else {
            self.set_custom(name, Some(text), true, 0)?;
            // The change is undone at the end of the call, not of the transaction, so take it off the undo stack.
            let Some(UndoEntry { target, previous, .. }) = self.undo_stack.pop() else {
                unreachable!("every change leaves an entry");
            };
            return Ok(SavedSetting {
                target,
                previous,
                undo_stack_len,
                derived_settings_during_call: derived_before_call.clone(),
                derived_before_call,
            });
        };
        check_context_allows_set(parameter, superuser)?;
        if parameter.has_flag(super::Flag::NoReset) {
            let message = format!("parameter \"{name}\" cannot be set locally in functions");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let value = (self.check_value(parameter, text)?, SettingSource::Session);
        if parameter == Parameter::TransactionReadOnly
            && self.bool(parameter)
            && value.0 == Value::Bool(false)
        {
            return Err(super::read_write_after_query_error());
        }
        let previous = Some(std::mem::replace(&mut self.values[parameter as usize], value));
        self.queue_report(parameter);
        self.refresh_derived();
        let target = UndoTarget::Builtin(parameter);
        Ok(SavedSetting {
            target,
            previous,
            undo_stack_len,
            derived_settings_during_call: self.derived_settings(),
            derived_before_call,
        })
    }

    /// Restores a parameter to its previous value at the end of a call.
    pub fn restore_after_function_call(&mut self, call: SavedSetting) {
        let SavedSetting {
            target,
            previous,
            undo_stack_len,
            derived_before_call,
            derived_settings_during_call: derived_during_call,
        } = call;
        // A plain SET inside the function outlives the call. If it is rolled back, the caller's value must be restored.
        if self
            .undo_stack
            .iter()
            .skip(undo_stack_len)
            .any(|entry| entry.target == target && !entry.is_set_local)
            && let Some(first) =
                self.undo_stack.iter_mut().skip(undo_stack_len).find(|entry| entry.target == target)
        {
            first.previous = previous;
            return;
        }
        // A SET LOCAL inside the function does not outlive the call.
        let first = undo_stack_len.min(self.undo_stack.len());
        self.undo_stack.extract_if(first.., |entry| entry.target == target).for_each(drop);
        self.apply_undo_entry(UndoEntry { nesting_level: 0, is_set_local: true, target, previous });
        // If the call changed nothing else, restore the identical derived settings, so that the caller's plans stay
        // valid.
        if Arc::ptr_eq(&self.formats, &derived_during_call.0) {
            (self.formats, self.search_path) = derived_before_call;
        } else {
            self.refresh_derived();
        }
    }

    /// Returns the number of changes on the undo stack.
    pub fn undo_len(&self) -> usize {
        self.undo_stack.len()
    }

    /// Undoes all setting changes on the undo stack except the oldest `changes` entries. Changes made by a plain SET
    /// are undone too. Returns whether any were undone.
    pub fn undo_changes_after(&mut self, changes: usize) -> bool {
        if self.undo_stack.len() <= changes {
            return false;
        }
        self.undo_stack.split_off(changes).into_iter().rev().for_each(|entry| self.apply_undo_entry(entry));
        self.refresh_derived();
        true
    }
}
