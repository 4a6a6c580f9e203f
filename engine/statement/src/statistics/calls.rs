//! Call statistics for user-defined functions (`track_functions`).

use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_catalog::rows::PgProc;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::time::{Duration, Instant};

const SQL_LANGUAGE: Oid = 14;

/// The call statistics of one function.
#[derive(Clone, Copy, Default)]
pub struct FunctionCallStats {
    /// The number of calls that returned successfully.
    pub count: u64,
    /// The total time of those calls. Time in recursive calls is counted only once.
    pub total_time: Duration,
    /// The part of the total that was not spent in other tracked functions.
    pub self_time: Duration,
}

impl Transaction<'_> {
    /// Runs a function's body, and records the call if the function is tracked.
    ///
    /// # Errors
    /// Returns any error from the body.
    pub fn run_tracked_call<T>(self, function: &PgProc, run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        let is_tracked = match &*self.settings.text(Parameter::TrackFunctions) {
            "none" => false,
            "pl" => function.prolang != SQL_LANGUAGE,
            _ => true,
        };
        if !is_tracked {
            return run();
        }
        self.state.transaction_stats.borrow_mut().call_stack.push((function.oid, Duration::ZERO));
        let begun = Instant::now();
        let result = run();
        let (took, ledger) = (begun.elapsed(), &mut *self.state.transaction_stats.borrow_mut());
        let callers = &mut ledger.call_stack;
        let (_, in_others) = callers.pop().expect("it was pushed above");
        let value = result?;
        callers.last_mut().into_iter().for_each(|(_, in_others)| *in_others += took);
        let mut all = self.session_info.shared.table_counters.function_calls.lock();
        let in_all = all.entry((self.session_info.database, function.oid)).or_default();
        for calls in [in_all, ledger.function_calls.entry(function.oid).or_default()] {
            calls.count += 1;
            calls.self_time += took.saturating_sub(in_others);
            if callers.iter().all(|(caller, _)| *caller != function.oid) {
                calls.total_time += took;
            }
        }
        Ok(value)
    }
}
