//! Evicts a prepared statement's plan, and later rebuilds it without any effect visible to the client.

use super::plan_choice::CustomPlanStats;
use super::{CachedPlan, PlanConditions};
use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{Oid, Settings as FormatSettings};
use std::sync::{Arc, Weak};

/// What a prepared statement remembers about its plan after the plan is evicted from the cache.
pub struct EvictedPlan {
    /// The format settings that the plan was built with. Their address is compared to detect a change to the session's
    /// settings.
    formats: Weak<FormatSettings>,
    custom_plan_stats: CustomPlanStats,
}

/// The conditions under which a statement's names resolve as they did for an earlier plan. While they hold, replanning
/// does not check USAGE on the schemas, because running the earlier plan would not check it either.
#[derive(Clone)]
pub struct NameResolutionConditions {
    conditions: PlanConditions,
    valid_only_for_user: Option<Oid>,
}

impl NameResolutionConditions {
    /// Whether the names in the statement still resolve to the same objects as when its evicted plan was built.
    pub fn is_valid(&self, scope: &StatementScope<'_>) -> bool {
        self.conditions.are_unchanged(scope)
            && self.valid_only_for_user.is_none_or(|user| user == scope.session_info().user_oid())
    }

    /// Interns the dependency list, so that it is shared with other sessions.
    pub fn into_interned(mut self) -> Self {
        self.conditions.catalog_dependencies.intern();
        self
    }
}

impl CachedPlan {
    /// Returns the conditions under which the plan's names were resolved.
    pub fn name_resolution_conditions(&self) -> NameResolutionConditions {
        NameResolutionConditions {
            conditions: self.conditions.clone(),
            valid_only_for_user: self.planned.valid_only_for_user,
        }
    }

    /// Whether the plan can be evicted. It cannot if it has a constant such as `date 'today'`, which replanning would
    /// evaluate again.
    pub fn is_evictable(&self) -> bool {
        self.planned.constants_evaluated_at_us.is_none()
    }

    /// Drops the plan and its cached executor state, and returns the state needed to rebuild the plan.
    pub fn evict(self) -> EvictedPlan {
        EvictedPlan {
            formats: Arc::downgrade(&self.conditions.formats),
            custom_plan_stats: self.custom_plan_stats.into_inner(),
        }
    }
}

impl EvictedPlan {
    /// Rebuilds an evicted plan, without sending notices or checking privileges. Like any cached plan, it must be
    /// revalidated before it runs.
    ///
    /// Returns `None` if the settings have changed or planning fails. The statement is then planned like any other
    /// whose plan is stale.
    pub fn rebuild(
        self,
        scope: &StatementScope<'_>,
        plan: impl FnOnce() -> PgResult<PlannedStatement>,
    ) -> PgResult<Option<CachedPlan>> {
        let tx = scope.tx;
        if self.formats.as_ptr() != Arc::as_ptr(&tx.settings.formats()) {
            return Ok(None);
        }
        let recording = scope.catalog().start_recording();
        let (planned, reads_past) = tx.state.modes.past_reads.watch(|| tx.without_notices(plan));
        let (Ok(planned), false) = (propagate_transient_error(planned)?, reads_past) else { return Ok(None) };
        let Some(made_under) = PlanConditions::from_recording(scope, recording) else { return Ok(None) };
        let mut cached = CachedPlan::new(scope, made_under, planned).for_prepared_statement();
        *cached.custom_plan_stats.get_mut() = self.custom_plan_stats;
        Ok(Some(cached))
    }
}
