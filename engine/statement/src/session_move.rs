//! Exports and restores this crate's state when a session moves to another instance. The rules are in
//! `engine/session/src/session_move.rs`.

use crate::session_state::{LibraryState, SessionState};
use redoubt_functions::random::Prng;
use redoubt_plan::hypothetical::HypotheticalIndexes;
use serde::{Deserialize, Serialize};

/// The part of a [`SessionState`] that is transferred when a session moves.
#[derive(Serialize, Deserialize)]
pub struct MovedStatementState {
    random: Prng,
    has_loaded_plpgsql: bool,
    #[serde(default)]
    has_loaded_hint_plan: bool,
    /// The last statement ID in the audit log.
    audited_statements: u64,
    #[serde(default)]
    hypothetical_indexes: HypotheticalIndexes,
}

impl SessionState {
    /// Exports the state for a move. Must be called between transactions.
    ///
    /// # Errors
    /// Returns the reason why the session cannot move.
    pub fn export_for_move(&self) -> Result<MovedStatementState, &'static str> {
        let SessionState {
            random,
            libraries,
            temporary_objects,
            triggers,
            // The roles are resolved again from the settings, and must come out the same.
            resolved_roles: _,
            // These are specific to this instance.
            caches: _,
            work_space: _,
            // These do not outlive a statement or transaction.
            modes: _,
            running_statements: _,
            transaction_stats: _,
        } = self;
        let LibraryState {
            audit,
            has_loaded_hint_plan,
            has_loaded_plpgsql,
            hypothetical_indexes,
            // The session exports this itself, in the field where the previous release expects it.
            has_loaded_auto_explain: _,
            // This does not outlive a statement.
            hinted_text: _,
            // This is specific to this instance.
            buffercache_pages: _,
        } = libraries;
        temporary_objects.check_session_may_move()?;
        triggers.check_session_may_move()?;
        Ok(MovedStatementState {
            random: random.borrow().clone(),
            has_loaded_plpgsql: has_loaded_plpgsql.get(),
            has_loaded_hint_plan: has_loaded_hint_plan.get(),
            audited_statements: audit.as_ref().map_or(0, |audit| audit.borrow().export_for_session_move()),
            hypothetical_indexes: HypotheticalIndexes::clone(&hypothetical_indexes.borrow()),
        })
    }

    /// Restores the state that another instance exported.
    pub fn restore_after_session_move(&mut self, moved: MovedStatementState) {
        let MovedStatementState {
            random,
            has_loaded_plpgsql,
            has_loaded_hint_plan,
            audited_statements,
            hypothetical_indexes,
        } = moved;
        self.random.replace(random);
        self.libraries.has_loaded_plpgsql.set(has_loaded_plpgsql);
        self.libraries.has_loaded_hint_plan.set(has_loaded_hint_plan);
        self.libraries.hypothetical_indexes.replace(hypothetical_indexes.into());
        if let Some(audit) = &mut self.libraries.audit {
            audit.get_mut().restore_after_session_move(audited_statements);
        }
    }
}
