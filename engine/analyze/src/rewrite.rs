//! The rewriter: turns analyzed INSERT, UPDATE and DELETE statements into the queries that are executed.
//!
//! Each step handles one target relation: its defaults are filled in, its rules fire, and a view is replaced by its
//! base relation. Every query that a step produces is rewritten in turn.

pub(crate) mod action;

use crate::analyzer::Analyzer;
use crate::query::{CommandType, Expr, Query, RteKind};
use crate::relations::updatable_view::{has_instead_trigger, not_updatable_error};
use crate::statements::partial_assignment::merge_assignments;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use std::sync::Arc;

/// Maximum number of rules and views that a statement may be rewritten through before it reaches a table.
const MAX_RULE_DEPTH: usize = 100;
/// The maximum total number of rule actions that one statement may fire. The count grows exponentially when rules with
/// several actions fire each other.
const MAX_RULE_ACTIONS: usize = 10_000;

/// The queries that rewrite rules produced from a statement. This struct is attached to the main query or its plan,
/// which is the one whose rows the client receives.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleQueries<T> {
    /// The original statement's command type.
    pub command: CommandType,
    /// The queries that rules add besides the main query, whose rows the client receives. They are in execution order.
    pub additional_queries: Vec<T>,
    /// The number of `additional_queries` that run before the main query, which is the one that this struct is attached
    /// to. `None` if the main query is only a placeholder.
    pub main_query_index: Option<usize>,
    /// The index, among all executed queries, of the query whose row count is reported in the statement's command tag.
    pub command_tag_index: Option<usize>,
    /// The kind of rule that applied, such as "DO ALSO". It appears in the error message when a statement that must
    /// rewrite to exactly one query does not.
    pub rule_kind: &'static str,
}

/// The source of a rewritten query: the original statement or a kind of rule.
#[derive(Clone, Copy, PartialEq)]
enum QuerySource {
    Statement,
    Instead,
    ConditionalInstead,
    Also,
}

type RewrittenQueries = Vec<(Query, QuerySource)>;

/// The result of firing one relation's rules for one query.
#[derive(Default)]
struct RuleFiringResult {
    actions: RewrittenQueries,
    /// Whether an unconditional INSTEAD rule has replaced the query.
    is_replaced_by_instead_rule: bool,
    /// The conditions of conditional INSTEAD rules. The original query handles only the rows that satisfy none of them.
    instead_conditions: Vec<Expr>,
}

/// Tracks recursion and the number of rule actions while one statement is rewritten.
#[derive(Default)]
struct RewriteState {
    active_rule_events: Vec<(Oid, CommandType)>,
    action_count: usize,
}

impl Analyzer<'_> {
    /// Rewrites a whole statement.
    pub(crate) fn rewrite(&mut self, mut query: Query) -> PgResult<Query> {
        let mut state = RewriteState::default();
        self.rewrite_ctes(&mut query, &mut state)?;
        let command = query.command;
        if command == CommandType::Select {
            return Ok(query);
        }
        let has_ctes = !query.ctes.is_empty();
        let mut products = self.rewrite_for_target(query, QuerySource::Statement, false, &mut state)?;
        if has_ctes && products.iter().filter(|(query, _)| !query.ctes.is_empty()).count() > 1 {
            return Err(not_supported_error(
                "WITH cannot be used in a query that is rewritten by rules into multiple queries",
            ));
        }
        let command_tag_index =
            products.iter().position(|(_, origin)| *origin == QuerySource::Statement).or_else(|| {
                products
                    .iter()
                    .rposition(|(query, origin)| query.command == command && *origin != QuerySource::Also)
            });
        if products.len() == 1 && command_tag_index.is_some() {
            return Ok(products.remove(0).0);
        }
        let rule_kind = rule_kind_name(&products);
        let main_query_index =
            products.iter().position(|(query, _)| !query.returning.is_empty()).or(command_tag_index);
        let mut main = main_query_index.map_or_else(empty_result_query, |index| products.remove(index).0);
        let other_queries = products.into_iter().map(|(query, _)| query).collect();
        main.rule_queries = Some(Box::new(RuleQueries {
            command,
            additional_queries: other_queries,
            main_query_index,
            command_tag_index,
            rule_kind,
        }));
        Ok(main)
    }

    fn rewrite_ctes(&mut self, query: &mut Query, state: &mut RewriteState) -> PgResult<()> {
        for cte in query.ctes.iter_mut().filter(|cte| cte.query.command != CommandType::Select) {
            let written = std::mem::replace(&mut *cte.query, empty_result_query());
            let mut products = self.rewrite_for_target(written, QuerySource::Statement, false, state)?;
            if products.len() != 1 || products[0].0.rtable.is_empty() {
                let kind = if products.len() == 1 { "DO INSTEAD NOTIFY" } else { rule_kind_name(&products) };
                return Err(not_supported_error(format!(
                    "{kind} rules are not supported for data-modifying statements in WITH"
                )));
            }
            *cte.query = products.remove(0).0;
        }
        Ok(())
    }

    /// Rewrites a query for the relation that it currently modifies. `cascades` is set if the statement reached this
    /// relation through a view that has WITH CASCADED CHECK OPTION.
    fn rewrite_for_target(
        &mut self,
        mut query: Query,
        origin: QuerySource,
        cascades: bool,
        state: &mut RewriteState,
    ) -> PgResult<RewrittenQueries> {
        if query.command == CommandType::Select {
            return Ok(vec![(query, origin)]);
        }
        let (relation, command) = (self.target_relation(&query)?, query.command);
        if command == CommandType::Merge {
            check_merge_has_no_rules(&relation)?;
        }
        self.rewrite_target_list(&mut query, &relation)?;
        if relation.rules.is_empty() {
            return Ok(vec![(self.finish_rewrite(query, &relation)?, origin)]);
        }
        // Each rule and each view can double the statement's expressions.
        self.env.check_interrupts()?;
        state.push_rule_event(&relation, command)?;
        let fired = self.fire_rules(&query, &relation, state)?;
        let passes_down = relation.kind == RelKind::View
            && !fired.is_replaced_by_instead_rule
            && query.possible_commands().iter().any(|action| !has_instead_trigger(&relation, *action));
        check_fired_rules(&query, &relation, &fired, passes_down)?;
        let mut products = Vec::new();
        for (action, origin) in fired.actions {
            products.extend(self.rewrite_for_target(action, origin, false, state)?);
        }
        let own = if fired.is_replaced_by_instead_rule {
            Vec::new()
        } else if passes_down {
            let cascades = self.rewrite_target_view(&mut query, &relation, cascades)?;
            self.rewrite_for_target(query, origin, cascades, state)?
        } else {
            for condition in fired.instead_conditions {
                add_qual(
                    &mut query,
                    Expr::BooleanTest { arg: Box::new(condition), value: Some(true), negated: true },
                );
            }
            vec![(self.finish_rewrite(query, &relation)?, origin)]
        };
        // Actions run after an INSERT, to see the inserted rows, and before UPDATE or DELETE, to see the rows about to
        // change.
        let index = if command == CommandType::Insert { 0 } else { products.len() };
        products.splice(index..index, own);
        state.active_rule_events.pop();
        Ok(products)
    }

    pub(crate) fn target_relation(&self, query: &Query) -> PgResult<Arc<Relation>> {
        let relid = query.result_relation.map_or(0, |rt| query.rtable[rt].perms_relid);
        let found = self.catalog.relation_by_oid(relid)?;
        found.ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {relid}")))
    }

    /// Rewrites the query's assignments so that there is one per column, filling in the relation's defaults.
    pub(crate) fn rewrite_target_list(&mut self, query: &mut Query, relation: &Relation) -> PgResult<()> {
        if query.command == CommandType::Merge {
            return self.in_new_level(|analyzer| analyzer.expand_when_targets(&mut query.merge, relation));
        }
        let written = std::mem::take(&mut query.target_list);
        if query.command != CommandType::Insert {
            query.target_list = self.finish_assignments(written, relation)?;
            return Ok(());
        }
        let has_defaults =
            |rows: &[Vec<Expr>]| rows.iter().flatten().any(|value| matches!(value, Expr::SetToDefault(_)));
        let values_rt = query
            .rtable
            .iter()
            .position(|entry| matches!(&entry.kind, RteKind::Values(rows) if has_defaults(rows)));
        let (written, overriding) = (merge_assignments(written, relation)?, query.overriding_system);
        query.target_list = self.with_rtable(query, |analyzer| match relation.kind {
            RelKind::View => analyzer.apply_view_defaults(relation, written, values_rt),
            _ => analyzer.expand_insert_targets(written, relation, overriding, values_rt),
        })?;
        if let Some(conflict) = &mut query.on_conflict {
            conflict.set = self.finish_assignments(std::mem::take(&mut conflict.set), relation)?;
        }
        Ok(())
    }

    /// Runs `f` in a new query level whose range table is temporarily that of the already analyzed `query`.
    pub(crate) fn with_rtable<T>(
        &mut self,
        query: &mut Query,
        f: impl FnOnce(&mut Self) -> PgResult<T>,
    ) -> PgResult<T> {
        self.in_new_level(|analyzer| {
            analyzer.current_level().rtable = std::mem::take(&mut query.rtable);
            let result = f(analyzer);
            query.rtable = std::mem::take(&mut analyzer.current_level().rtable);
            result
        })
    }

    /// Finishes rewriting a query, once `relation` is known to be the relation that it finally modifies.
    fn finish_rewrite(&mut self, mut query: Query, relation: &Relation) -> PgResult<Query> {
        if relation.kind == RelKind::ForeignTable {
            self.catalog.check_foreign_table_writable(relation, query.command.error_verb())?;
        }
        if let Some(conflict) = &mut query.on_conflict {
            self.choose_arbiters(conflict, relation)?;
        }
        crate::clauses::returning::sync_old_and_new_columns(&mut query);
        if query.command == CommandType::Merge {
            crate::statements::merge::finish_merge(&mut query);
        }
        if relation.kind == RelKind::View && query.command != CommandType::Insert {
            self.prepare_instead_triggers(&mut query, relation)?;
        }
        Ok(query)
    }

    fn fire_rules(
        &mut self,
        query: &Query,
        relation: &Relation,
        state: &mut RewriteState,
    ) -> PgResult<RuleFiringResult> {
        const REPLICATION_ROLE_REPLICA: f64 = 1.0;
        let mut fired = RuleFiringResult::default();
        for row in relation.rules.iter().filter(|row| row.ev_type == rule_event_code(query.command)) {
            let is_replica = self.env.real_parameter("session_replication_role")? == REPLICATION_ROLE_REPLICA;
            let is_enabled = row.ev_enabled == 'A' || row.ev_enabled == if is_replica { 'R' } else { 'O' };
            if !is_enabled || self.env.applies_replicated_row() {
                continue;
            }
            let rule = self.load_rule_for_firing(relation, row)?;
            let origin = match (&rule.condition, row.is_instead) {
                (_, false) => QuerySource::Also,
                (None, true) => QuerySource::Instead,
                (Some(condition), true) => {
                    fired.instead_conditions.push(
                        self.make_old_new_replacements(query, relation)?.substitute_in_condition(condition),
                    );
                    QuerySource::ConditionalInstead
                }
            };
            fired.is_replaced_by_instead_rule |= origin == QuerySource::Instead;
            for action in rule.actions {
                state.action_count += 1;
                if state.action_count > MAX_RULE_ACTIONS {
                    let message = format!("statement triggers more than {MAX_RULE_ACTIONS} rule actions");
                    return Err(PgError::new(code::STATEMENT_TOO_COMPLEX, message));
                }
                let product = match action {
                    crate::relations::rule::RuleAction::Notify { channel, payload } => {
                        self.make_notify_query(&channel, payload)?
                    }
                    crate::relations::rule::RuleAction::Query(mut action) => {
                        self.rewrite_ctes(&mut action, state)?;
                        self.rewrite_rule_action(*action, rule.condition.as_ref(), query, relation)?
                    }
                };
                fired.actions.push((product, origin));
            }
        }
        Ok(fired)
    }
}

impl RewriteState {
    fn push_rule_event(&mut self, relation: &Relation, command: CommandType) -> PgResult<()> {
        if self.active_rule_events.contains(&(relation.oid, command)) {
            let message = format!("infinite recursion detected in rules for relation \"{}\"", relation.name);
            return Err(PgError::new(code::INVALID_OBJECT_DEFINITION, message));
        }
        // Views alone need no limit here, because the cost of expanding them bounds them.
        if self.active_rule_events.len().min(self.action_count) >= MAX_RULE_DEPTH {
            let message = format!("rules are nested more than {MAX_RULE_DEPTH} levels deep");
            return Err(PgError::new(code::STATEMENT_TOO_COMPLEX, message));
        }
        self.active_rule_events.push((relation.oid, command));
        Ok(())
    }
}

/// The `pg_rewrite.ev_type` code of a command.
pub(crate) fn rule_event_code(command: CommandType) -> char {
    match command {
        CommandType::Select => '1',
        CommandType::Update => '2',
        CommandType::Insert => '3',
        CommandType::Delete => '4',
        CommandType::Merge => '5',
    }
}

/// The keyword for a `pg_rewrite.ev_type` code.
pub(crate) fn rule_event_keyword(letter: char) -> &'static str {
    match letter {
        '1' => "SELECT",
        '2' => "UPDATE",
        '3' => "INSERT",
        _ => "DELETE",
    }
}

/// Adds a condition to WHERE.
pub(crate) fn add_qual(query: &mut Query, condition: Expr) {
    query.jointree.quals = Some(match query.jointree.quals.take() {
        None => condition,
        Some(own) => Expr::And(vec![own, condition]),
    });
}

pub(crate) fn not_supported_error(message: impl Into<String>) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, message)
}

fn empty_result_query() -> Query {
    let mut query = Query::default();
    add_qual(&mut query, crate::types::coerce::make_const(Datum::Bool(false), types::BOOL));
    query
}

fn rule_kind_name(products: &RewrittenQueries) -> &'static str {
    let kind = products.iter().find_map(|(_, origin)| match origin {
        QuerySource::ConditionalInstead => Some("conditional DO INSTEAD"),
        QuerySource::Also => Some("DO ALSO"),
        _ => None,
    });
    kind.unwrap_or(if products.is_empty() { "DO INSTEAD NOTHING" } else { "multi-statement DO INSTEAD" })
}

fn check_merge_has_no_rules(relation: &Relation) -> PgResult<()> {
    if relation
        .rules
        .iter()
        .all(|rule| rule.ev_enabled == 'D' || rule.ev_type == rule_event_code(CommandType::Select))
    {
        return Ok(());
    }
    Err(not_supported_error(format!("cannot execute MERGE on relation \"{}\"", relation.name))
        .detail("MERGE is not supported for relations with rules."))
}

/// Rejects statement features that are incompatible with the rules that fired.
fn check_fired_rules(
    query: &Query,
    relation: &Relation,
    fired: &RuleFiringResult,
    passes_down: bool,
) -> PgResult<()> {
    if passes_down {
        let detail = "Views with conditional DO INSTEAD rules are not automatically updatable.";
        return if fired.instead_conditions.is_empty() {
            Ok(())
        } else {
            Err(not_updatable_error(relation, query.command, query.command).detail(detail))
        };
    }
    let lists = fired.actions.iter().filter(|(action, _)| !action.returning.is_empty()).count();
    if lists > 1 {
        return Err(not_supported_error("cannot have RETURNING lists in multiple rules"));
    }
    if lists == 0
        && !query.returning.is_empty()
        && (fired.is_replaced_by_instead_rule || !fired.instead_conditions.is_empty())
    {
        let event = rule_event_keyword(rule_event_code(query.command));
        return Err(not_supported_error(format!(
            "cannot perform {event} RETURNING on relation \"{}\"",
            relation.name
        ))
        .hint(format!("You need an unconditional ON {event} DO INSTEAD rule with a RETURNING clause.")));
    }
    let has_update_rule =
        relation.rules.iter().any(|rule| rule.ev_type == rule_event_code(CommandType::Update));
    if query.on_conflict.is_some() && (has_update_rule || !fired.actions.is_empty()) {
        return Err(not_supported_error(
            "INSERT with ON CONFLICT clause cannot be used with table that has INSERT or UPDATE rules",
        ));
    }
    Ok(())
}
