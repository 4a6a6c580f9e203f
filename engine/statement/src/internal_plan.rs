//! Plans of the statements that the executor makes up: what foreign keys do to the rows that refer to a key.

use crate::executor::Origin;
use crate::plan_cache::CachedPlan;
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_analyze::Params;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_plan::Plan;
use std::collections::HashMap;
use std::sync::Arc;

/// Plans that are remembered per session.
const MAX_PLANS: usize = 256;

/// Plans by text, parameter types, and whether they keep half-detached partitions.
#[derive(Default)]
pub(crate) struct InternalPlans(HashMap<(String, Vec<Oid>, bool), CachedPlan>);

impl Transaction<'_> {
    /// A plan for a statement of the server's own, its tables locked. All names in the text are qualified.
    pub fn internal_plan(self, text: &str, types: &[Oid]) -> PgResult<Arc<Plan>> {
        self.internal_plan_with(text, types, false)
    }

    /// The same with or without a partition whose detach is pending, at any isolation level.
    pub(crate) fn internal_plan_with(
        self,
        text: &str,
        types: &[Oid],
        keeps_pending: bool,
    ) -> PgResult<Arc<Plan>> {
        let key = (text.to_string(), types.to_vec(), keeps_pending);
        let known = self.state.internal_plans.borrow_mut().0.remove(&key);
        if let Some(cached) = known
            && let Some(planned) = self.reuse(&cached)?
        {
            self.state.internal_plans.borrow_mut().0.insert(key, cached);
            return Ok(planned.plan);
        }
        let statements = redoubt_sql::parse(text)?;
        let dml = match statements.as_slice() {
            [statement] => statement.kind.as_dml(),
            _ => None,
        };
        let dml = dml.ok_or_else(|| PgError::internal("an internal statement cannot be planned"))?;
        let look = || {
            let mut scope = StatementScope::current(self)?;
            scope.keeps_pending = Some(keeps_pending);
            Ok(scope)
        };
        let params = Params::fixed(types.to_vec());
        let (planned, cached) = self.plan_to_keep(|| {
            self.plan_locked(look, |scope| self.plan_under(scope, &dml, &params, Origin::Server))
        })?;
        if let Some(cached) = cached {
            let mut plans = self.state.internal_plans.borrow_mut();
            if plans.0.len() >= MAX_PLANS {
                plans.0.clear();
            }
            plans.0.insert(key, cached);
        }
        Ok(planned.plan)
    }
}
