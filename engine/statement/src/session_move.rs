//! Exports and restores this crate's state when a session moves to another instance. The rules are in
//! `engine/session/src/session_move.rs`.

use crate::transaction::StatementState;
use redoubt_functions::random::Prng;
use serde::{Deserialize, Serialize};

/// The part of a [`StatementState`] that is transferred when a session moves.
#[derive(Serialize, Deserialize)]
pub struct MovedStatementState {
    random: Prng,
    has_loaded_plpgsql: bool,
    #[serde(default)]
    has_loaded_hint_plan: bool,
    /// The last statement ID in the audit log.
    audited_statements: u64,
}

impl StatementState {
    /// Exports the state for a move. Must be called between transactions.
    ///
    /// # Errors
    /// Returns the reason why the session cannot move.
    pub fn export_for_move(&self) -> Result<MovedStatementState, &'static str> {
        let StatementState {
            random,
            has_loaded_plpgsql,
            has_loaded_hint_plan,
            audit,
            temporary_objects,
            triggers,
            // The session exports this itself, in the field where earlier releases expect it.
            has_loaded_auto_explain: _,
            // The roles are resolved again from the settings, and must come out the same.
            resolved_roles: _,
            // Caches.
            planning_caches: _,
            execution_cache: _,
            open_tables: _,
            internal_plans: _,
            domain_constraints: _,
            table_descriptions: _,
            cached_search_path: _,
            used_row_types: _,
            // These are specific to this instance.
            buffercache_pages: _,
            work_space: _,
            // These do not outlive a statement or transaction.
            client_text: _,
            security_definer_depth: _,
            is_recreating_definition: _,
            plan_only_call_depth: _,
            suppressed_notice_flag: _,
            has_read_session_state: _,
            call_depth: _,
            running_statements: _,
            is_in_executor: _,
            tables_in_maintenance: _,
            transaction_stats: _,
            schema_being_created: _,
        } = self;
        temporary_objects.check_session_may_move()?;
        triggers.check_session_may_move()?;
        Ok(MovedStatementState {
            random: random.borrow().clone(),
            has_loaded_plpgsql: has_loaded_plpgsql.get(),
            has_loaded_hint_plan: has_loaded_hint_plan.get(),
            audited_statements: audit.as_ref().map_or(0, |audit| audit.borrow().export_for_session_move()),
        })
    }

    /// Restores the state that another instance exported.
    pub fn restore_after_session_move(&mut self, moved: MovedStatementState) {
        let MovedStatementState { random, has_loaded_plpgsql, has_loaded_hint_plan, audited_statements } =
            moved;
        self.random.replace(random);
        self.has_loaded_plpgsql.set(has_loaded_plpgsql);
        self.has_loaded_hint_plan.set(has_loaded_hint_plan);
        if let Some(audit) = &mut self.audit {
            audit.get_mut().restore_after_session_move(audited_statements);
        }
    }
}
