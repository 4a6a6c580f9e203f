//! Checks domain constraints when a value is converted to a domain (`domain_check_input` in PostgreSQL's
//! src/backend/utils/adt/domains.c).

use crate::env::StatementEnv;
use parking_lot::Mutex;
use redoubt_analyze::{AnalyzeContext, Params, analyze_check, domain_value_pseudo_table};
use redoubt_catalog::CatalogState;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::{ExecContext, RowEvaluator};
use redoubt_functions::{Datum, Env, Oid};
use redoubt_plan::metadata::PlannerContext;
use redoubt_plan::{CatalogReader, compile_row_program};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// A session's cache of compiled domain constraints.
#[derive(Default)]
pub(crate) struct DomainConstraintCache {
    by_domain: FxHashMap<Oid, CachedDomain>,
}

struct CachedDomain {
    /// The version of the catalogs that the constraints were compiled against.
    catalog_state: Option<CatalogState>,
    constraints: Arc<Mutex<DomainConstraints>>,
}

struct DomainConstraints {
    not_null: bool,
    constraint_names: Vec<Arc<str>>,
    /// The functions that the domain's CHECK conditions call.
    called_functions: Vec<Oid>,
    /// The compiled CHECK conditions, one per constraint name. They are taken out (leaving `None`) while they are
    /// evaluated, because a condition may use the same domain recursively.
    checks: Option<Vec<RowEvaluator>>,
}

impl DomainConstraints {
    /// Whether the constraints can be used now. They cannot while they are already being evaluated.
    fn can_evaluate_now(&self) -> bool {
        self.checks.is_some() || self.constraint_names.is_empty()
    }
}

/// Returns the index of the first CHECK constraint of the domain that the value violates. Later constraints are not
/// evaluated, since they may raise errors on a value that an earlier one rejects.
fn first_violated_check(
    checks: &mut [RowEvaluator],
    context: &ExecContext<'_>,
    value: &Datum,
) -> PgResult<Option<usize>> {
    for (at, check) in checks.iter_mut().enumerate() {
        check.evaluate(context, std::slice::from_ref(value))?;
        if matches!(check.output_value(0), Datum::Bool(false)) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

impl StatementEnv<'_> {
    /// Checks a value of the underlying base type against the domain's constraints.
    pub(crate) fn check_domain_value(&self, domain: Oid, value: &Datum) -> PgResult<()> {
        let rules = self.cached_domain_constraints(domain)?;
        let refuse = |code, message: String| -> PgResult<()> {
            let row = self.catalog.require_type(domain)?;
            let schema = self.catalog.namespace_by_oid(row.row.typnamespace)?;
            let schema = schema.map_or_else(String::new, |schema| schema.nspname.to_string());
            Err(PgError::new(code, message).data_type(schema, &*row.row.typname))
        };
        if value.is_null() && rules.lock().not_null {
            let shown = self.type_name(domain, -1)?;
            return refuse(code::NOT_NULL_VIOLATION, format!("domain {shown} does not allow null values"));
        }
        self.scope.check_may_call(&rules.lock().called_functions)?;
        let Some(mut checks) = rules.lock().checks.take() else { return Ok(()) };
        let storage = self.scope.storage_context();
        let context = ExecContext { env: self, storage: &storage };
        let failed = first_violated_check(&mut checks, &context, value);
        rules.lock().checks = Some(checks);
        match failed.map_err(PgError::into_hard_error)? {
            None => Ok(()),
            Some(at) => {
                let name = rules.lock().constraint_names[at].clone();
                let shown = self.type_name(domain, -1)?;
                let message = format!("value for domain {shown} violates check constraint \"{name}\"");
                refuse(code::CHECK_VIOLATION, message).map_err(|error| error.constraint(&*name))
            }
        }
    }

    fn cached_domain_constraints(&self, domain: Oid) -> PgResult<Arc<Mutex<DomainConstraints>>> {
        let catalog_state = self.catalog.state();
        if let Some(known) = self.tx.state.caches.domain_constraints.borrow().by_domain.get(&domain)
            && known.catalog_state.is_some()
            && known.catalog_state == catalog_state
            && known.constraints.lock().can_evaluate_now()
        {
            return Ok(known.constraints.clone());
        }
        let rules = Arc::new(Mutex::new(self.compile_domain_constraints(domain)?));
        let known = CachedDomain { catalog_state, constraints: rules.clone() };
        self.tx.state.caches.domain_constraints.borrow_mut().by_domain.insert(domain, known);
        Ok(rules)
    }

    /// Compiles the constraints of a domain and of its base domains, innermost first.
    fn compile_domain_constraints(&self, domain: Oid) -> PgResult<DomainConstraints> {
        let mut rules = DomainConstraints {
            not_null: false,
            constraint_names: Vec::new(),
            called_functions: Vec::new(),
            checks: None,
        };
        let (mut exprs, mut levels) = (Vec::new(), Vec::new());
        let mut at = domain;
        loop {
            let row = self.catalog.require_type(at)?;
            if row.row.typtype != 'd' {
                break;
            }
            rules.not_null |= row.row.typnotnull;
            levels.push((at, row.clone()));
            at = row.row.typbasetype;
        }
        let mut desc = None;
        for (oid, row) in levels.into_iter().rev() {
            let shape = domain_value_pseudo_table(&row.row, &self.catalog)?;
            for constraint in self.catalog.domain_constraints(oid)?.iter() {
                let Some(text) = &constraint.conbin else { continue };
                let raw = redoubt_sql::parse_expression(text)?;
                let path = [crate::scope::PG_CATALOG];
                let context = AnalyzeContext {
                    catalog: self.catalog,
                    env: self,
                    search_path: &path,
                    params: Params::with_fixed_types(Vec::new()),
                };
                exprs.push(analyze_check(&raw, &shape, context)?);
                rules.constraint_names.push(constraint.conname.clone());
            }
            desc = Some(shape.desc);
        }
        rules.called_functions = crate::privileges::called_functions(&exprs);
        if let Some(desc) = desc.filter(|_| !exprs.is_empty()) {
            let facts = CatalogReader {
                view: self.catalog,
                env: self,
                search_path: self.search_path,
                host: self.scope,
            };
            let settings = self.tx.planner_settings();
            let planner = PlannerContext {
                catalog: &facts,
                env: self,
                settings: &settings,
                params: None,
                tuple_fraction: 0.0,
            };
            let mut checks = Vec::with_capacity(exprs.len());
            for expr in &exprs {
                checks.push(RowEvaluator::new(compile_row_program(
                    std::slice::from_ref(expr),
                    &desc,
                    &planner,
                )?));
            }
            rules.checks = Some(checks);
        }
        Ok(rules)
    }
}
