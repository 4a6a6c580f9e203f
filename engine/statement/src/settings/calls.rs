//! Settings for the time of a call: SET in the definition of a function.

use super::derived::Derived;
use super::value::Value;
use super::{Parameter, Settings, Source, Target, Undo, check_context};
use redoubt_error::{PgError, PgResult, code};
use std::sync::Arc;

/// What a parameter was before a call that sets it.
#[derive(Debug)]
pub struct BeforeCall {
    target: Target,
    previous: Option<(Value, Source)>,
    /// How many changes could be undone then.
    undo: usize,
    before: Derived,
    after: Derived,
}

impl super::SessionSettings {
    /// Runs something under other values, as a function with SET clauses is run.
    ///
    /// # Errors
    /// Those of SET and of `run`.
    pub fn during<T>(&self, values: &[(&str, &str)], run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        let Some(((name, text), rest)) = values.split_first() else { return run() };
        let before = self.set_for_call(name, text, true)?;
        let result = self.during(rest, run);
        self.end_call(before);
        result
    }
}

impl Settings {
    /// Sets a parameter for the time of a call (`SET` of a function). What is given back ends it.
    ///
    /// # Errors
    /// As [`Settings::set`].
    pub fn set_for_call(&mut self, name: &str, text: &str, superuser: bool) -> PgResult<BeforeCall> {
        let (undo, before) = (self.undo.len(), self.derived());
        let Some(parameter) = self.assignable(name) else {
            self.set_custom(name, Some(text), true, 0)?;
            // The call's end undoes it, not the transaction's.
            let Some(Undo { target, previous, .. }) = self.undo.pop() else {
                unreachable!("every change leaves an entry");
            };
            return Ok(BeforeCall { target, previous, undo, after: before.clone(), before });
        };
        check_context(parameter, superuser)?;
        if parameter.is(super::Flag::NoReset) {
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
        self.note_report(parameter);
        self.refresh();
        let target = Target::Known(parameter);
        Ok(BeforeCall { target, previous, undo, after: self.derived(), before })
    }

    /// A call has ended: the parameter is what it was before.
    pub fn end_call(&mut self, call: BeforeCall) {
        let BeforeCall { target, previous, undo, before, after } = call;
        // A plain SET in the function outlives the call. Should it be rolled back, the value is the caller's again.
        if self.undo.iter().skip(undo).any(|entry| entry.target == target && !entry.local)
            && let Some(first) = self.undo.iter_mut().skip(undo).find(|entry| entry.target == target)
        {
            first.previous = previous;
            return;
        }
        // A SET LOCAL does not.
        let first = undo.min(self.undo.len());
        self.undo.extract_if(first.., |entry| entry.target == target).for_each(drop);
        self.restore(Undo { level: 0, local: true, target, previous });
        // Whoever has changed nothing finds the same as before, and its plans good.
        if Arc::ptr_eq(&self.formats, &after.0) {
            (self.formats, self.search_path) = before;
        } else {
            self.refresh();
        }
    }

    /// How many changes can be undone.
    pub fn changes(&self) -> usize {
        self.undo.len()
    }

    /// Undoes all but so many changes, those of a plain SET too. Says whether there were any.
    pub fn undo_since(&mut self, changes: usize) -> bool {
        if self.undo.len() <= changes {
            return false;
        }
        self.undo.split_off(changes).into_iter().rev().for_each(|entry| self.restore(entry));
        self.refresh();
        true
    }
}
