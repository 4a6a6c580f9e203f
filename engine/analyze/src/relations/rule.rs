//! Analyzed rules. A rule has an outer query level, which holds its condition and has OLD and NEW as its two
//! range-table entries. The rule's actions are nested in that level. They have not been processed by `rewrite.rs`.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::query::{Expr, Perms, Query, RteKind};
use crate::references::{policy_references, query_references};
use crate::relations::view::{PG_CATALOG_NAMESPACE, set_check_as_user, without_position};
use crate::rewrite::action::insert_select_rt_index;
use crate::rewrite::{not_supported_error, rule_event_keyword};
use crate::statements::statement::AnalyzeContext;
use crate::stored::TreeKind;
use crate::{equal, visit};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::ObjectAddress;
use redoubt_catalog::rows::PgRewrite;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// `pg_rewrite.ev_qual` of a rule without a condition.
pub const EMPTY_EV_QUAL: &str = "<>";
pub(crate) const OLD_RT_INDEX: usize = 0;
pub(crate) const NEW_RT_INDEX: usize = 1;

/// A rule's condition and actions.
pub struct Rule {
    /// The rule's WHERE condition.
    pub condition: Option<Expr>,
    /// The actions; empty for DO NOTHING.
    pub actions: Vec<RuleAction>,
}

/// One action of a rule.
pub enum RuleAction {
    /// A SELECT, INSERT, UPDATE or DELETE statement.
    Query(Box<Query>),
    /// A NOTIFY statement.
    Notify {
        /// The name of the channel to notify.
        channel: Arc<str>,
        /// The notification's payload, if any.
        payload: Option<String>,
    },
}

impl Rule {
    /// Analyzes CREATE RULE.
    ///
    /// # Errors
    /// Returns any error from analyzing the rule's statements, and `42P17` if it uses OLD or NEW where the event has
    /// none.
    pub fn analyze(
        create: &ast::CreateRule,
        relation: &Relation,
        context: AnalyzeContext<'_>,
    ) -> PgResult<Rule> {
        context.into_analyzer().transform_rule(
            relation,
            create.event,
            create.condition.as_ref(),
            &create.actions,
        )
    }

    /// Reads a rule from the catalog.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn read(row: &PgRewrite, relation: &Relation, context: AnalyzeContext<'_>) -> PgResult<Rule> {
        let path = context.search_path;
        Analyzer { allows_view_cycles: true, ..context.into_analyzer() }.load_stored_rule(relation, row, path)
    }

    /// The rule's actions other than NOTIFY.
    pub fn queries(&self) -> impl Iterator<Item = &Query> {
        self.actions.iter().filter_map(|action| match action {
            RuleAction::Query(query) => Some(&**query),
            RuleAction::Notify { .. } => None,
        })
    }

    /// Calls `f` on the rule's action queries, and on the outermost subqueries of the rule's condition.
    pub fn for_each_query(&mut self, f: &mut dyn FnMut(&mut Query)) {
        for action in &mut self.actions {
            if let RuleAction::Query(query) = action {
                f(query);
            }
        }
        let Some(condition) = &mut self.condition else { return };
        visit::rewrite(condition, 0, &mut |node, depth| {
            if let (Expr::SubLink(link), 0) = (node, depth) {
                f(&mut link.query);
            }
            depth == 0
        });
    }

    /// All objects that the rule depends on.
    pub fn references(&self, relation: Oid) -> Vec<ObjectAddress> {
        let mut found: Vec<_> =
            self.condition.iter().flat_map(|expr| policy_references(expr, relation)).collect();
        for query in self.queries() {
            found.extend(query_references(query));
            visit::visit_query(query, 0, &mut |node, depth| {
                if let Expr::Var(var) = node
                    && var.levels_up > depth
                    && var.attno > 0
                {
                    found.push(ObjectAddress::column(relation, var.attno));
                }
                true
            });
        }
        found
    }
}

impl Analyzer<'_> {
    /// Loads a rule for firing. Its actions run with the privileges of the relation's owner.
    pub(crate) fn load_rule_for_firing(&self, relation: &Relation, row: &PgRewrite) -> PgResult<Rule> {
        let mut rule = self.load_stored_rule(relation, row, &[PG_CATALOG_NAMESPACE])?;
        rule.for_each_query(&mut |query| set_check_as_user(relation.owner, query));
        Ok(rule)
    }

    fn load_stored_rule(&self, relation: &Relation, row: &PgRewrite, path: &[Oid]) -> PgResult<Rule> {
        if redoubt_sql::is_stored_tree(&row.ev_action) {
            return self.analyzer_for_stored_text(&[]).in_new_level(|analyzer| {
                let condition = (&*row.ev_qual != EMPTY_EV_QUAL)
                    .then(|| analyzer.read_stored(TreeKind::Expression, &row.ev_qual));
                Ok(Rule {
                    condition: condition.transpose()?,
                    actions: analyzer.read_stored(TreeKind::RuleActions, &row.ev_action)?,
                })
            });
        }
        let read = || {
            let condition =
                (&*row.ev_qual != EMPTY_EV_QUAL).then(|| redoubt_sql::parse_expression(&row.ev_qual));
            let actions = redoubt_sql::parse(&row.ev_action)?;
            self.analyzer_for_stored_text(path).transform_rule(
                relation,
                row.ev_type,
                condition.transpose()?.as_ref(),
                &actions,
            )
        };
        read().map_err(without_position)
    }

    fn transform_rule(
        &mut self,
        relation: &Relation,
        event: char,
        condition: Option<&ast::Expr>,
        actions: &[ast::Statement],
    ) -> PgResult<Rule> {
        let event = rule_event_keyword(event);
        let available = [matches!(event, "UPDATE" | "DELETE"), matches!(event, "UPDATE" | "INSERT")];
        self.in_new_level(|analyzer| {
            let mut rows = Vec::new();
            for name in ["old", "new"] {
                let alias =
                    ast::Alias { name: ast::Ident { name: name.into(), pos: 0 }, columns: Vec::new() };
                rows.push(analyzer.add_relation(relation, Some(&alias), Perms::default())?);
            }
            analyzer.current_level().scope.items =
                rows.iter().filter(|row| available[row.rt_index]).cloned().collect();
            let mut rule = Rule {
                condition: analyzer.transform_condition(condition, ParseExprKind::Where, "WHERE")?,
                actions: Vec::new(),
            };
            analyzer.current_level().scope.has_rule_old_and_new = true;
            rows.iter_mut().for_each(|row| row.cols_visible = false);
            for action in actions {
                analyzer.current_level().scope.items.clone_from(&rows);
                rule.actions.push(analyzer.transform_rule_action(action, condition.is_some())?);
            }
            if analyzer.current_level().has_aggs {
                return Err(PgError::unsupported("an aggregate of OLD or NEW alone"));
            }
            for query in rule.queries() {
                check_old_and_new_usage(query, event, available)?;
                check_setops_and_grouping(query, relation, condition.is_some())?;
            }
            Ok(rule)
        })
    }

    fn transform_rule_action(
        &mut self,
        action: &ast::Statement,
        is_conditional: bool,
    ) -> PgResult<RuleAction> {
        if let Some(statement) = action.kind.as_dml() {
            return Ok(RuleAction::Query(Box::new(self.analyze_without_rewrite(&statement)?)));
        }
        if let ast::StatementKind::Utility(utility) = &action.kind
            && let ast::UtilityStatement::Notify { channel, payload } = &**utility
            && !is_conditional
        {
            return Ok(RuleAction::Notify { channel: channel.name.clone(), payload: payload.clone() });
        }
        let message = "rules with WHERE conditions can only have SELECT, INSERT, UPDATE, or DELETE actions";
        Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message))
    }

    /// Whether the current query is a top-level statement or a top-level action of a rule.
    pub(crate) fn is_top_level(&self) -> bool {
        self.levels.len() == 1 + usize::from(self.levels[0].scope.has_rule_old_and_new)
    }
}

/// Returns two flags: whether the rule's action or condition refers to OLD, and whether it refers to NEW.
pub(crate) fn old_and_new_usage(action: &Query, condition: Option<&Expr>) -> [bool; 2] {
    [OLD_RT_INDEX, NEW_RT_INDEX].map(|row| {
        visit::any_node_in_query(action, &mut old_or_new_matcher(row, 1))
            || condition.is_some_and(|expr| visit::any_node(expr, &mut old_or_new_matcher(row, 0)))
    })
}

fn old_or_new_matcher(row: usize, above: usize) -> impl FnMut(&Expr, usize) -> bool {
    move |node, depth| matches!(node, Expr::Var(var) if var.rt == row && var.levels_up == depth + above)
}

/// Returns the part of a rule action that is joined to the statement that fires the rule. This is the SELECT of an
/// INSERT ... SELECT, or else the action itself. Also returns how many query levels that part lies below the level of
/// OLD and NEW.
fn joinable_part_of_action(action: &Query) -> (&Query, usize) {
    match insert_select_rt_index(action).map(|rt| &action.rtable[rt].kind) {
        Some(RteKind::Subquery(select)) => (select, 2),
        _ => (action, 1),
    }
}

fn check_old_and_new_usage(action: &Query, event: &str, available: [bool; 2]) -> PgResult<()> {
    for (row, word) in [(OLD_RT_INDEX, "OLD"), (NEW_RT_INDEX, "NEW")] {
        if !available[row] && old_and_new_usage(action, None)[row] {
            return Err(PgError::new(
                code::INVALID_OBJECT_DEFINITION,
                format!("ON {event} rule cannot use {word}"),
            ));
        }
        for (query, above) in [(action, 1), joinable_part_of_action(action)] {
            if query
                .ctes
                .iter()
                .any(|cte| visit::any_node_in_query(&cte.query, &mut old_or_new_matcher(row, above + 1)))
            {
                return Err(not_supported_error(format!("cannot refer to {word} within WITH query")));
            }
        }
    }
    Ok(())
}

/// Validates the set operations and grouping of a rule action. References to OLD and NEW become columns of the action's
/// query level when the rule fires, so they must be grouped like any other column.
fn check_setops_and_grouping(action: &Query, relation: &Relation, is_conditional: bool) -> PgResult<()> {
    let (host, above) = joinable_part_of_action(action);
    if host.set_operation.is_some() && is_conditional {
        return Err(not_supported_error("conditional UNION/INTERSECT/EXCEPT statements are not implemented"));
    }
    let is_key = |node: &Expr| {
        host.group_by.iter().any(|key| equal::exprs_equal(node, &host.target_list[key.target].expr))
    };
    let mut loose = None;
    for expr in host.target_list.iter().map(|entry| &entry.expr).chain(&host.having).filter(|_| host.has_aggs)
    {
        visit::visit(expr, 0, &mut |node, depth| {
            if depth == 0 && (matches!(node, Expr::Aggregate(_)) || is_key(node)) {
                return false;
            }
            if let Expr::Var(var) = node
                && var.levels_up == depth + above
            {
                loose.get_or_insert(*var);
            }
            true
        });
    }
    let Some(var) = loose else { return Ok(()) };
    let column = usize::try_from(var.attno - 1).map_or("*", |at| &relation.desc.attrs[at].name);
    let row = ["old", "new"][var.rt];
    let message = format!(
        "column \"{row}.{column}\" must appear in the GROUP BY clause or be used in an aggregate function"
    );
    Err(PgError::new(code::GROUPING_ERROR, message).at(var.position.offset()))
}
