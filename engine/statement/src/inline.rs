//! Replaces calls of user-defined SQL functions with their bodies before planning, so that conditions and indexes can
//! apply across them (PostgreSQL's `inline_function` and `inline_set_returning_function`).
//!
//! Inlining happens before row security and privilege checks, so whatever a body reads and calls is checked as part of
//! the statement.

use crate::env::StatementEnv;
use crate::privileges::filter_restricted_functions;
use redoubt_analyze::properties::{self, Volatility};
use redoubt_analyze::query::{Call, CallForm, ColumnType, CommandType, Expr, Query, RangeTblEntry, RteKind};
use redoubt_analyze::{AnalyzeContext, Params, relabel_results, visit};
use redoubt_catalog::index_oids::DEPEND_REFERENCE;
use redoubt_catalog::rows::{CatalogRow, PgClass, PgConstraint, PgDepend, PgProc, PgStatisticExt};
use redoubt_error::{ErrorClass, PgResult, propagate_transient_error};
use redoubt_functions::{Datum, Oid, types};
use redoubt_plan::is_null_on_null_input;
use redoubt_plan::metadata::Rewrite;
use redoubt_version::is_built_in;

/// The maximum nesting depth for inlining. More deeply nested calls are not inlined.
const MAX_INLINING_DEPTH: usize = 6;

/// What a plan must record about function inlining, such as the tables that the function bodies read and the privileges
/// to recheck.
#[derive(Default)]
pub(crate) struct InliningInfo {
    /// The tables read by the bodies of the functions that the query calls, whether or not the calls were inlined.
    pub tables_read: Vec<Oid>,
    /// The inlined functions that not every role may execute. The current user may execute them, but each execution of
    /// the plan must check that again.
    pub functions_needing_acl_check: Vec<Oid>,
}

/// Inlines a query's function calls.
pub(crate) fn inline_calls(env: &StatementEnv<'_>, query: &mut Query) -> PgResult<InliningInfo> {
    if !visit::any_node_in_query(query, &mut |node, _| inlining_candidate(node).is_some()) {
        return Ok(InliningInfo::default());
    }
    let mut inliner = Inliner::new(env);
    inliner.inline_query(query).map(|()| inliner.inlining_info)
}

/// Whether an expression is immutable once its calls are inlined. Indexes, partition keys and generated columns may
/// call a function whose body is immutable, regardless of its declared volatility.
pub(crate) fn is_immutable_when_inlined(env: &StatementEnv<'_>, expr: &Expr) -> PgResult<bool> {
    let (mut inliner, mut expr, mut done) = (Inliner::new(env), expr.clone(), Ok(()));
    visit::rewrite(&mut expr, 0, &mut |node, _| {
        // Only the volatility of the result matters here, so strictness and argument cost are ignored.
        if let Expr::Call(call) = node
            && !is_built_in(call.proc_oid)
            && !call.properties.is_immutable()
        {
            let body = inliner.analyze_body(call, &[]);
            match body.and_then(|body| body.map_or(Ok(false), |body| is_immutable_body(&body, env))) {
                Ok(true) => call.properties.volatility = Volatility::Immutable,
                Ok(false) => {}
                Err(error) => done = Err(error),
            }
        }
        true
    });
    done.map(|()| properties::is_valid_stored_expr(&expr))
}

fn is_immutable_body(body: &Query, env: &StatementEnv<'_>) -> PgResult<bool> {
    body.target_list.iter().try_fold(true, |all, target| {
        Ok(all
            && properties::is_valid_stored_expr(&target.expr)
            && properties::may_cast_in_new_definition(&target.expr, env)?
            && !visit::any_node(&target.expr, &mut |node, _| matches!(node, Expr::SubLink(_))))
    })
}

struct Inliner<'a, 'e> {
    env: &'a StatementEnv<'e>,
    /// The stack of functions whose bodies are being inlined.
    function_stack: Vec<Oid>,
    /// Whether one of the nested functions that are being inlined is recursive or nested too deeply. If so, none of
    /// them is inlined.
    is_recursive_or_too_deep: bool,
    inlining_info: InliningInfo,
}

impl<'a, 'e> Inliner<'a, 'e> {
    fn new(env: &'a StatementEnv<'e>) -> Self {
        Inliner {
            env,
            function_stack: Vec::new(),
            is_recursive_or_too_deep: false,
            inlining_info: InliningInfo::default(),
        }
    }

    fn inline_query(&mut self, query: &mut Query) -> PgResult<()> {
        if !visit::any_node_in_query(query, &mut |node, _| inlining_candidate(node).is_some()) {
            return Ok(());
        }
        let mut done = Ok(());
        visit::for_each_query(query, 0, &mut |query, _| {
            if done.is_ok() {
                done = query.rtable.iter_mut().try_for_each(|entry| self.inline_set_returning_call(entry));
            }
        });
        visit::rewrite_query(query, 0, &mut |node, _| {
            if done.is_ok() {
                done = self.inline_scalar_call(node);
            }
            done.is_ok()
        });
        done
    }

    fn analyze_body(&mut self, call: &Call, columns: &[ColumnType]) -> PgResult<Option<Query>> {
        self.is_recursive_or_too_deep |=
            self.function_stack.contains(&call.proc_oid) || self.function_stack.len() == MAX_INLINING_DEPTH;
        if self.is_recursive_or_too_deep {
            return Ok(None);
        }
        let body = match self.env.tx.host.body_to_inline(self.env, call, columns) {
            // The call may never be evaluated. If it is, it fails at that point.
            Err(error)
                if (call.strict || call.properties.is_immutable())
                    && error.class() == ErrorClass::SyntaxOrAccessRule =>
            {
                None
            }
            body => body?,
        };
        let Some(mut body) = body else { return Ok(None) };
        visit::for_each_query(&mut body, 0, &mut |query, _| {
            self.inlining_info.tables_read.extend(
                query
                    .rtable
                    .iter()
                    .filter(|entry| !matches!(entry.kind, RteKind::Past(_)))
                    .map(|entry| entry.perms_relid)
                    .filter(|oid| !is_built_in(*oid)),
            );
        });
        if !call.returns_set && !body.is_single_expression() {
            return Ok(None);
        }
        self.function_stack.push(call.proc_oid);
        self.inline_query(&mut body)?;
        self.function_stack.pop();
        let body = (!self.is_recursive_or_too_deep).then_some(body);
        self.is_recursive_or_too_deep &= !self.function_stack.is_empty();
        Ok(body)
    }

    /// Returns the function body that may replace a call. The body is analyzed even if inlining is disabled, to find
    /// the tables that it reads.
    fn replacement_body(&mut self, call: &Call, columns: &[ColumnType]) -> PgResult<Option<Query>> {
        Ok(self.analyze_body(call, columns)?.filter(|_| {
            let rewrites = self.env.tx.planner_settings().rewrites;
            rewrites.permit(Rewrite::FunctionInlining, redoubt_plan::metadata::RowUse::Rechecked).is_some()
        }))
    }

    fn inline_scalar_call(&mut self, node: &mut Expr) -> PgResult<()> {
        let is_fit = |call: &&Call| !call.returns_set && call.ty.type_oid != types::RECORD;
        let Some(call) = inlining_candidate(node).filter(is_fit) else { return Ok(()) };
        if call.strict && call.args.iter().any(contains_null_constant) {
            return Ok(());
        }
        let Some(mut body) = self.replacement_body(call, &[])? else { return Ok(()) };
        let mut value = body.target_list.swap_remove(0).expr;
        if value.ty().type_oid != call.ty.type_oid
            || visit::any_node(&value, &mut |node, _| {
                matches!(node, Expr::SubLink(_))
                    || !call.properties.is_volatile() && properties::calls_volatile(node)
            })
            || !(1..)
                .zip(&call.args)
                .all(|(number, arg)| can_substitute(arg, count_parameter_uses(&value, number)))
            || call.strict && !is_body_strict(&value, &call.args)
            || call.properties.is_immutable()
                && (!properties::is_reproducible(&value, self.env)?
                    || self.is_used_in_table_definition(call.proc_oid)?)
        {
            return Ok(());
        }
        visit::rewrite(&mut value, 0, &mut |node, depth| {
            visit::replace_param_with_argument(node, depth, &call.args)
        });
        *node = value.relabel_if_needed(call.ty);
        // The traversal continues below this node, so process the node itself again. An argument that ended up here
        // must be rewritten as it is elsewhere, for example in GROUP BY.
        self.inline_scalar_call(node)
    }

    /// Whether an index, partition key, constraint or statistics object uses the function. The planner matches the
    /// expressions of those objects against the function call, so the call must not be inlined.
    fn is_used_in_table_definition(&self, function: Oid) -> PgResult<bool> {
        let key = [Datum::Oid(PgProc::CATALOG.oid), Datum::Oid(function)];
        let users = self.env.catalog.probe::<PgDepend>(DEPEND_REFERENCE, &key)?;
        Ok(users.iter().any(|user| {
            [PgClass::CATALOG.oid, PgConstraint::CATALOG.oid, PgStatisticExt::CATALOG.oid]
                .contains(&user.classid)
        }))
    }

    fn inline_set_returning_call(&mut self, entry: &mut RangeTblEntry) -> PgResult<()> {
        let RteKind::Function { functions, with_ordinality: false } = &entry.kind else { return Ok(()) };
        let [function] = &functions[..] else { return Ok(()) };
        let Some(call) = inlining_candidate(&function.call).filter(|call| call.returns_set && !call.strict)
        else {
            return Ok(());
        };
        if visit::any_node(&function.call, &mut |node, _| {
            properties::calls_volatile(node)
                || matches!(node, Expr::SubLink(_) | Expr::Aggregate(_) | Expr::Grouping { .. })
        }) {
            return Ok(());
        }
        // If EXECUTE is denied, leave the call in place so that it is rejected like any other.
        let guarded = filter_restricted_functions(&self.env.catalog, vec![call.proc_oid])?;
        if propagate_transient_error(self.env.scope.check_may_call(&guarded))?.is_err() {
            return Ok(());
        }
        let Some(mut body) = self.replacement_body(call, &entry.columns)? else { return Ok(()) };
        let mut only_selects = true;
        visit::for_each_query(&mut body, 0, &mut |query, _| {
            only_selects &= query.command == CommandType::Select
        });
        let env = self.env;
        let context = AnalyzeContext {
            catalog: env.catalog,
            env,
            search_path: env.search_path,
            params: Params::with_fixed_types(Vec::new()),
        };
        if only_selects && let Some(mut body) = relabel_results(body, &entry.columns, context)? {
            self.inlining_info.functions_needing_acl_check.extend(guarded);
            visit::rewrite_query(&mut body, 1, &mut |node, depth| {
                visit::replace_param_with_argument(node, depth, &call.args)
            });
            entry.lateral = visit::any_node(&function.call, &mut |node, _| matches!(node, Expr::Var(_)));
            entry.kind = RteKind::Subquery(Box::new(body));
        }
        Ok(())
    }
}

fn inlining_candidate(node: &Expr) -> Option<&Call> {
    let Expr::Call(call) = node else { return None };
    let is_plain = matches!(call.form, CallForm::Function | CallForm::Named(_));
    (!is_built_in(call.proc_oid) && is_plain && call.function.is_none()).then_some(call)
}

/// Whether a function body returns NULL if any argument is NULL, and calls only strict functions.
fn is_body_strict(value: &Expr, args: &[Expr]) -> bool {
    let passes_null = |of| {
        is_null_on_null_input(value, &|leaf| matches!(leaf, Expr::Param { number, .. } if *number == of))
    };
    // A cast to a domain may reject NULL.
    let may_see_null = visit::any_node(value, &mut |node, _| match node {
        Expr::Relabel { ty, .. } | Expr::CoerceViaIo { ty, .. } => !is_built_in(ty.type_oid),
        Expr::Call(call) => !call.strict || call.properties.is_volatile(),
        other => !matches!(
            other,
            Expr::Param { .. }
                | Expr::Const { .. }
                | Expr::SqlValue { .. }
                | Expr::Collate { .. }
                | Expr::Not(_)
        ),
    });
    !may_see_null && (1..=args.len()).all(passes_null)
}

fn contains_null_constant(arg: &Expr) -> bool {
    visit::any_node(arg, &mut |node, _| matches!(node, Expr::Const { value: Datum::Null, .. }))
}

fn count_parameter_uses(value: &Expr, parameter: usize) -> usize {
    let mut count = 0;
    visit::visit(value, 0, &mut |node, _| {
        count += usize::from(matches!(node, Expr::Param { number, .. } if *number == parameter));
        true
    });
    count
}

/// Whether an argument can be substituted into a body that uses it `uses` times.
fn can_substitute(arg: &Expr, uses: usize) -> bool {
    let is_bound_to_place = visit::any_node(arg, &mut |node, _| match node {
        Expr::Call(call) => call.returns_set,
        other => matches!(other, Expr::CaseTest { .. }),
    });
    let bare = match arg {
        Expr::Relabel { arg, ty, .. } if is_built_in(ty.type_oid) => arg,
        _ => arg,
    };
    matches!(bare, Expr::Var(_) | Expr::Const { .. } | Expr::Param { .. }) || uses == 1 && !is_bound_to_place
}
