//! Plans that are used again: a prepared statement's own, and those of statements that come as text and
//! differ from earlier ones in their values only.
//!
//! A plan is good while the catalogs, the search path and the settings are as they were when it was made.
//! Statements that come as text are known by their normalised form (`redoubt_sql::normalise`). The second time
//! one is met it is planned with parameters in the places of its literals; that plan serves while it is cheap.
//! A costly statement is planned anew each time with its values in sight, as PostgreSQL does always: there
//! planning is what costs least.

use crate::executor::Origin;
use crate::remembered::Remembered;
use crate::run::Planned;
use crate::scope::StatementScope;
use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_analyze::query::Expr;
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement, visit};
use redoubt_catalog::CatalogState;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, Settings as FormatSettings, io, types};
use redoubt_plan::FactsCache;
use redoubt_sql::tree::DmlStatement;
use redoubt_sql::{Lifted, Normalised};
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Plans with parameters are kept for statements up to this cost. About what planning itself costs, in the
/// planner's unit of one page read in order.
const MAX_COST: f64 = 1000.0;
/// And for statements that read up to this many partitions.
const MAX_PARTITIONS: usize = 8;
/// A difference of costs that is not worth planning for.
const SMALL_COST: f64 = 50.0;
/// `interval(interval, integer)`, the cast to an interval with a type modifier.
const INTERVAL_WITH_FIELDS: Oid = 1200;

/// What a plan was made under. Equal circumstances make equal plans.
#[derive(Clone)]
pub struct Circumstances {
    catalogs: CatalogState,
    path: Vec<Oid>,
    /// Every change of a setting makes a new one.
    formats: Arc<FormatSettings>,
}

impl Circumstances {
    /// Those of now; `None` while others are changing the catalogs, or have since the snapshot: it may have partitions
    /// that later ones lack.
    pub fn now(scope: &StatementScope<'_>) -> Option<Circumstances> {
        let catalogs = scope.catalog().state().filter(|state| state.version <= scope.snapshot.lsn())?;
        Some(Circumstances { catalogs, path: scope.path.clone(), formats: scope.tx.settings.formats() })
    }

    /// Whether they are still what they were.
    pub fn hold(&self, scope: &StatementScope<'_>) -> bool {
        scope.catalog().state() == Some(self.catalogs)
            // An older snapshot may not read through every index that there is by now.
            && self.catalogs.version <= scope.snapshot.lsn()
            && self.path == scope.path
            && Arc::ptr_eq(&self.formats, &scope.tx.settings.formats())
    }
}

/// A plan and when it is good.
pub struct CachedPlan {
    made_under: Circumstances,
    /// The plan.
    pub planned: Planned,
    /// The role that was found to have the privileges it needs.
    allowed_to: AtomicU32,
}

impl CachedPlan {
    /// Whether nothing that it was made under has changed.
    pub fn is_good(&self, scope: &StatementScope<'_>) -> bool {
        self.made_under.hold(scope)
            && self.planned.only_for.is_none_or(|user| user == scope.facts().user_oid())
            && self
                .planned
                .only_at_us
                .is_none_or(|at_us| at_us == scope.facts().transaction_timestamp_us.get())
    }
}

/// What a session caches for planning.
#[derive(Default)]
pub(crate) struct StatementCache {
    /// Statements that came as text, by their normalised form.
    texts: RefCell<Remembered<State>>,
    pub(crate) facts: FactsCache,
}

impl Planned {
    /// Whether the plan reads many partitions, among which the values of its parameters might choose.
    pub fn reads_many_partitions(&self) -> bool {
        self.plan.prunable_partitions > MAX_PARTITIONS
    }

    /// Whether planning for each execution's values is likely to cost less than it saves.
    pub fn needs_values(&self) -> bool {
        self.cost() > MAX_COST || self.reads_many_partitions()
    }

    fn cost(&self) -> f64 {
        self.plan.nodes[self.plan.root.index()].estimate.total
    }
}

/// What is known about such a statement.
pub enum State {
    /// Met once: most statements never come back.
    Met,
    /// Planned with parameters.
    Planned(Arc<CachedPlan>),
    /// Not to be planned with parameters as things stand.
    Refused(Circumstances),
}

impl<'s> Transaction<'s> {
    /// The plan if it is still good, its tables locked.
    pub fn reuse(self, cached: &CachedPlan) -> PgResult<Option<Planned>> {
        self.reuse_under(cached, || StatementScope::current(self))
    }

    /// As [`Transaction::reuse`], where the plan is used under another search path or snapshot than the session's own.
    pub fn reuse_under(
        self,
        cached: &CachedPlan,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
    ) -> PgResult<Option<Planned>> {
        Ok(self.revalidate(cached, look()?, look)?.map(|_| cached.planned.clone()))
    }

    /// Checks a plan under `scope` and locks its tables; gives the scope to run it in, if it is still good. That is
    /// a new one only if a lock is new and the log has gone on: whoever held the lock may have changed the table.
    pub fn revalidate(
        self,
        cached: &CachedPlan,
        scope: StatementScope<'s>,
        look: impl Fn() -> PgResult<StatementScope<'s>>,
    ) -> PgResult<Option<StatementScope<'s>>> {
        if !cached.is_good(&scope) {
            return Ok(None);
        }
        // The answer is the same for the same role under the same state of the catalogs.
        if cached.allowed_to.load(Ordering::Relaxed) != self.facts.user_oid() {
            self.check_privileges(&scope, &cached.planned)?;
            cached.allowed_to.store(self.facts.user_oid(), Ordering::Relaxed);
        }
        self.check_read_only(&cached.planned.plan)?;
        if !self.lock_tables(&scope, &cached.planned.plan)? {
            return Ok(Some(scope));
        }
        let scope = if self.txn().is_latest(&scope.snapshot) {
            scope
        } else {
            drop(scope);
            look()?
        };
        Ok(cached.is_good(&scope).then_some(scope))
    }

    /// Whether to make a custom plan: `plan_cache_mode` may overrule what seems to pay.
    pub fn plans_for_values(self, pays: bool) -> bool {
        match self.settings.borrow().text(Parameter::PlanCacheMode) {
            "auto" => pays,
            mode => mode == "force_custom_plan",
        }
    }

    /// Plans a statement to be kept; `None` when the catalogs are being changed, and nothing can be kept.
    pub fn plan_to_keep(
        self,
        statement: &DmlStatement,
        params: &Params,
        origin: Origin,
    ) -> PgResult<(Planned, Option<CachedPlan>)> {
        // What is changed CONCURRENTLY meanwhile is not kept out by the plan's locks.
        let before = StatementScope::current(self)?.catalog().state();
        let planned = self.plan_for(statement, params, origin)?;
        let cached = self.to_keep(&StatementScope::current(self)?, &planned);
        Ok((planned, cached.filter(|cached| Some(cached.made_under.catalogs) == before)))
    }

    /// A plan that was just made, to be kept; `None` when the catalogs are being changed.
    pub fn to_keep(self, scope: &StatementScope<'_>, planned: &Planned) -> Option<CachedPlan> {
        Some(CachedPlan {
            made_under: Circumstances::now(scope)?,
            planned: planned.clone(),
            allowed_to: AtomicU32::new(0),
        })
    }

    /// A plan for a statement that came as text, the scope to run it in, and the values of its parameters; `None` when
    /// it has to be planned as it stands. The session must be in a transaction.
    pub fn plan_of_text(
        self,
        normalised: Normalised,
    ) -> PgResult<Option<(Planned, StatementScope<'s>, Vec<Datum>)>> {
        if self.datafusion_only() {
            // A plan of unknown values might be one that DataFusion cannot run; and there only few are cheap.
            return Ok(None);
        }
        let key = key_of(normalised.text, &normalised.literals);
        let mut cache = self.state.statements.borrow().texts.take();
        let found = self.find_or_plan(&mut cache, key, &normalised.literals);
        self.state.statements.borrow().texts.replace(cache);
        let Some((planned, scope)) = found? else { return Ok(None) };
        let params = values(&scope, &planned.param_types, normalised.literals);
        Ok(params.map(|params| (planned, scope, params)))
    }

    fn find_or_plan(
        self,
        cache: &mut Remembered<State>,
        key: String,
        literals: &[Lifted],
    ) -> PgResult<Option<(Planned, StatementScope<'s>)>> {
        let look = || StatementScope::current(self);
        let reuse = |cached: &CachedPlan| {
            Ok(self.revalidate(cached, look()?, look)?.map(|scope| (cached.planned.clone(), scope)))
        };
        let Some(state) = cache.get_mut(&key) else {
            cache.insert(key, State::Met);
            return Ok(None);
        };
        match state {
            State::Planned(cached) => {
                if let Some(found) = reuse(cached)? {
                    return Ok(Some(found));
                }
            }
            State::Refused(circumstances) if circumstances.hold(&StatementScope::current(self)?) => {
                return Ok(None);
            }
            State::Refused(_) | State::Met => {}
        }
        let scope = StatementScope::current(self)?;
        let Some(made_under) = Circumstances::now(&scope) else { return Ok(None) };
        drop(scope);
        *state = match self.plan_lifted(&key[..text_length(&key)], literals) {
            Some(cached) => State::Planned(Arc::new(CachedPlan {
                made_under,
                planned: cached,
                allowed_to: AtomicU32::new(0),
            })),
            None => State::Refused(made_under),
        };
        match state {
            State::Planned(cached) => reuse(cached),
            _ => Ok(None),
        }
    }

    /// Plans the normalised statement. Whatever is wrong with it, the statement as it stands will say better.
    fn plan_lifted(self, text: &str, literals: &[Lifted]) -> Option<Planned> {
        self.facts.shared.measures.parsing();
        let statements = redoubt_sql::parse(text).ok()?;
        let [statement] = &statements[..] else { return None };
        let statement = statement.kind.as_dml()?;
        let declared = literals.iter().map(declared_type).collect();
        let scope = StatementScope::current(self).ok()?;
        let (env, params) = (scope.env(), Params::variable(declared));
        let analyzed = |params| {
            analyze_statement(
                &statement,
                AnalyzeContext { catalog: scope.catalog(), env: &env, path: &scope.path, params },
            )
            .ok()
        };
        if !self.state.statements.borrow().facts.partitions.is_empty() {
            // A trial that gives up before it opens thousands of partitions for a plan that would not be kept.
            let (query, mut settings) = (analyzed(params.clone())?.0, self.planner_settings());
            settings.max_prunable_partitions = MAX_PARTITIONS;
            self.with_planner(&scope, &settings, |context| redoubt_plan::plan(query, context)).ok()?;
        }
        let planned = self.dated(|| self.plan_under(&scope, &statement, &params, Origin::Client)).ok()?;
        if planned.needs_values() || planned.only_at_us.is_some() {
            return None;
        }
        // `'7'` is seven days as an `interval day`, but seven seconds as a parameter that is cast to one.
        if planned.param_types.contains(&types::INTERVAL)
            && visit::any_in_query(
                &analyzed(params.clone())?.0,
                &mut |expr, _| matches!(expr, Expr::Call(call) if call.proc_oid == INTERVAL_WITH_FIELDS),
            )
        {
            return None;
        }
        if planned.cost() <= SMALL_COST || literals.is_empty() {
            return Some(planned);
        }
        // The values may open an index: the prefix of a pattern, the predicate of a partial index.
        let (mut query, params) = analyzed(Params::fixed(planned.param_types.to_vec()))?;
        visit::params_to_constants(&mut query, &values(&scope, &planned.param_types, literals.to_vec())?);
        let custom = self.plan_by_rows(&scope, query, &params).ok()?;
        (planned.cost() <= 2.0 * custom.cost() + SMALL_COST).then_some(planned)
    }
}

/// The literals as values of the parameters' types; `None` if one is no such value.
fn values(scope: &StatementScope<'_>, types: &[Oid], literals: Vec<Lifted>) -> Option<Vec<Datum>> {
    let mut values = Vec::with_capacity(literals.len());
    for (literal, type_oid) in literals.into_iter().zip(types) {
        values.push(match literal {
            Lifted::Int4(value) => Datum::Int4(value),
            Lifted::Int8(value) => Datum::Int8(value),
            Lifted::Numeric(text) | Lifted::String(text) => {
                io::input(*type_oid, -1, &text, &scope.env()).ok()?
            }
        });
    }
    Some(values)
}

fn declared_type(literal: &Lifted) -> Oid {
    match literal {
        Lifted::Int4(_) => types::INT4,
        Lifted::Int8(_) => types::INT8,
        Lifted::Numeric(_) => types::NUMERIC,
        Lifted::String(_) => 0,
    }
}

/// Separates the text from the literals' kinds; no statement contains it.
const SEPARATOR: char = '\0';

fn key_of(mut text: String, literals: &[Lifted]) -> String {
    text.push(SEPARATOR);
    text.extend(literals.iter().map(|literal| match literal {
        Lifted::Int4(_) => 'i',
        Lifted::Int8(_) => 'l',
        Lifted::Numeric(_) => 'n',
        Lifted::String(_) => 's',
    }));
    text
}

fn text_length(key: &str) -> usize {
    key.rfind(SEPARATOR).expect("every key has a separator")
}
