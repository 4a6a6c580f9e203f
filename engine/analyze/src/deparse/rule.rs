//! Deparsing of rules, and of INSERT, UPDATE and DELETE before rewriting, which is the form that rules store.

use super::names::DeparseScope;
use super::{DeparseContext, INDENT, Printer};
use crate::clauses::conflict::ConflictTarget;
use crate::query::*;
use crate::relations::rule::{EMPTY_EV_QUAL, Rule, RuleAction};
use crate::rewrite::rule_event_keyword;
use crate::statements::update::as_multi_assign_subquery;
use crate::stored::{self, TreeKind};
use redoubt_catalog::Relation;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgRewrite;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::quote_literal;
use std::sync::Arc;

impl DeparseContext<'_> {
    /// Prints a rule as a CREATE RULE statement (`pg_get_ruledef`).
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn rule_definition(&self, row: &PgRewrite, relation: &Relation) -> PgResult<String> {
        let table = match self.pretty {
            true => self.catalog.relation_name(relation, self.search_path)?,
            false => self.catalog.quote_in_schema(Some(relation.namespace), &relation.name)?,
        };
        let (name, event) = (quote_identifier(&row.rulename), rule_event_keyword(row.ev_type));
        let head = format!("CREATE RULE {name} AS\n    ON {event} TO {table}");
        if event == "SELECT" {
            return Ok(format!("{head} DO INSTEAD {}", self.view_definition(relation)?));
        }
        let (condition, actions) = self.deparse_condition_and_actions(
            &Rule::read(
                row,
                relation,
                self.analyze_context(&[crate::relations::view::PG_CATALOG_NAMESPACE]),
            )?,
            relation,
        )?;
        let condition = condition.map_or_else(String::new, |text| format!("\n   WHERE {text}"));
        let actions = match actions.as_slice() {
            [] => "NOTHING".to_string(),
            [only] => only.clone(),
            several => format!("({};\n)", several.join(";\n")),
        };
        let instead = if row.is_instead { " INSTEAD" } else { "" };
        let gap = if actions.starts_with('\n') { "" } else { " " };
        Ok(format!("{head}{condition} DO{instead}{gap}{actions};"))
    }

    /// Serializes a rule into `ev_qual` and `ev_action`.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn serialize_rule(&self, rule: &Rule, relation: &Relation) -> PgResult<(Arc<str>, Arc<str>)> {
        // Reject a rule that cannot be printed, because it could not be dumped.
        self.deparse_condition_and_actions(rule, relation)?;
        let condition = rule
            .condition
            .as_ref()
            .map(|expr| stored::serialize_expression(expr, self.catalog))
            .transpose()?;
        let actions = stored::wrap_in_envelope(
            &stored::serialize_tree(TreeKind::RuleActions, &rule.actions, self.catalog)?,
            &[],
        );
        Ok((condition.unwrap_or_else(|| EMPTY_EV_QUAL.into()), actions))
    }

    /// Prints a rule's condition and actions as SQL.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn deparse_condition_and_actions(
        &self,
        rule: &Rule,
        relation: &Relation,
    ) -> PgResult<(Option<String>, Vec<String>)> {
        let mut rows = DeparseScope::for_table(&super::definition::table_shape(relation));
        rows.entries = ["old", "new"].map(|name| (Some(name.to_string()), rows.entries[0].1.clone())).into();
        let mut printer =
            Printer { scopes: vec![rows], qualify_columns: true, ..Printer::new(self.reborrow()) };
        let mut actions = Vec::new();
        for action in &rule.actions {
            actions.push(match action {
                RuleAction::Query(query) => printer.capture_output(|p| p.print_query(query, None, true))?,
                RuleAction::Notify { channel, payload } => {
                    let payload = payload
                        .as_ref()
                        .map_or_else(String::new, |text| format!(", {}", quote_literal(text)));
                    format!("\n NOTIFY {}{payload}", quote_identifier(channel))
                }
            });
        }
        printer.indent = INDENT;
        let condition =
            rule.condition.as_ref().map(|expr| printer.capture_output(|p| p.print_expr(expr, false)));
        Ok((condition.transpose()?, actions))
    }
}

impl Printer<'_> {
    pub(super) fn print_modifying_statement(
        &mut self,
        query: &Query,
        rt: usize,
        names_matter: bool,
    ) -> PgResult<()> {
        self.print_with_clause(query)?;
        self.indent += INDENT;
        let (entry, inserts) = (&query.rtable[rt], query.command == CommandType::Insert);
        self.print_text(match query.command {
            CommandType::Insert => " INSERT INTO ",
            CommandType::Update => " UPDATE ",
            CommandType::Delete => " DELETE FROM ",
            _ => " MERGE INTO ",
        });
        if entry.only && !inserts {
            self.print_text("ONLY ");
        }
        let (printed, own) = self.relation_name(entry.perms_relid)?;
        self.print_text(&printed);
        if let Some(alias) = self
            .scopes
            .last()
            .and_then(|scope| scope.entries[rt].0.clone())
            .filter(|alias| **alias != *own || entry.repeats_name)
        {
            self.print_text(if inserts { " AS " } else { " " });
            self.print_ident(&alias);
        }
        match query.command {
            CommandType::Insert => self.print_insert(query, rt)?,
            CommandType::Update => {
                self.print_assignments(&query.target_list, entry)?;
                self.print_from(query, " FROM ")?;
            }
            CommandType::Merge => self.print_merge(query, entry)?,
            _ => self.print_from(query, " USING ")?,
        }
        self.print_where_clause(query.jointree.quals.as_ref())?;
        if query.returning.is_empty() {
            return Ok(());
        }
        self.print_keyword(" RETURNING", -INDENT, INDENT, 1);
        let aliases =
            Vec::from_iter([ReturningRelation::Old, ReturningRelation::New].into_iter().filter_map(|row| {
                let alias =
                    &query.rtable[crate::clauses::returning::find_returning_entry(&query.rtable, row)?].alias;
                (&**alias != row.name())
                    .then(|| format!("{} AS {}", row.name().to_uppercase(), quote_identifier(alias)))
            }));
        if !aliases.is_empty() {
            self.print_text(&format!(" WITH ({})", aliases.join(", ")));
        }
        self.print_target_list(&query.returning, None, names_matter)
    }

    fn print_merge(&mut self, query: &Query, table: &RangeTblEntry) -> PgResult<()> {
        let [FromItem::Join { left, quals: Some(on), .. }] = &query.jointree.items[..] else {
            return Err(PgError::internal("MERGE joins its source and its target"));
        };
        self.print_keyword(" USING ", -INDENT, INDENT, 2);
        self.with_only_items_visible(&[], query, |p| p.print_from_item(left, query))?;
        self.print_keyword(" ON ", -INDENT, INDENT, 2);
        self.print_expr(on, false)?;
        let has_by_source = query.merge.iter().any(|step| step.kind == MatchKind::NotMatchedBySource);
        for step in &query.merge {
            self.print_keyword(" WHEN ", -INDENT, INDENT, 2);
            self.print_text(match step.kind {
                MatchKind::Matched => "MATCHED",
                MatchKind::NotMatchedBySource => "NOT MATCHED BY SOURCE",
                MatchKind::NotMatchedByTarget if has_by_source => "NOT MATCHED BY TARGET",
                MatchKind::NotMatchedByTarget => "NOT MATCHED",
            });
            if let Some(condition) = &step.condition {
                self.print_keyword(" AND ", -INDENT, INDENT, 3);
                self.print_expr(condition, false)?;
            }
            self.print_keyword(" THEN ", -INDENT, INDENT, 3);
            match step.command {
                MergeCommand::Nothing => self.print_text("DO NOTHING"),
                MergeCommand::Delete => self.print_text("DELETE"),
                MergeCommand::Update => {
                    self.print_text("UPDATE");
                    self.print_assignments(&step.assigned, table)?;
                }
                MergeCommand::Insert if step.assigned.is_empty() => self.print_text("INSERT DEFAULT VALUES"),
                MergeCommand::Insert => {
                    self.print_text("INSERT");
                    self.print_inserted_columns(&step.assigned, step.overriding_system, table)?;
                    self.print_keyword(" VALUES (", -INDENT, INDENT, 4);
                    self.print_list(&step.assigned, |p, target| {
                        p.print_list_item(assigned_value(&target.expr), false)
                    })?;
                    self.print_text(")");
                }
            }
        }
        Ok(())
    }

    fn print_inserted_columns(
        &mut self,
        targets: &[TargetEntry],
        overriding_system: Option<bool>,
        table: &RangeTblEntry,
    ) -> PgResult<()> {
        self.print_text(" ");
        if !targets.is_empty() {
            self.print_text("(");
            self.print_list(targets, |p, target| p.print_assigned_column(target, table))?;
            self.print_text(") ");
        }
        self.print_text(match overriding_system {
            None => "",
            Some(true) => "OVERRIDING SYSTEM VALUE ",
            Some(false) => "OVERRIDING USER VALUE ",
        });
        Ok(())
    }

    fn print_insert(&mut self, query: &Query, rt: usize) -> PgResult<()> {
        let (table, targets) = (&query.rtable[rt], &query.target_list);
        self.print_inserted_columns(targets, query.overriding_system, table)?;
        match query.rtable.get(rt + 1).map(|source| &source.kind) {
            Some(RteKind::Subquery(select)) => self.print_query(select, None, false)?,
            Some(RteKind::Values(rows)) => self.print_values(rows)?,
            _ if targets.is_empty() => self.print_text("DEFAULT VALUES"),
            _ => {
                self.print_keyword("VALUES (", -INDENT, INDENT, 2);
                self.print_list(targets, |p, target| p.print_list_item(assigned_value(&target.expr), false))?;
                self.print_text(")");
            }
        }
        let Some(conflict) = &query.on_conflict else { return Ok(()) };
        self.print_text(" ON CONFLICT");
        self.qualify_columns = false;
        conflict.target.iter().try_for_each(|target| self.print_conflict_target(target))?;
        self.qualify_columns = true;
        if !conflict.do_update {
            self.print_text(" DO NOTHING");
            return Ok(());
        }
        self.print_text(" DO UPDATE");
        self.print_assignments(&conflict.set, table)?;
        self.print_where_clause(conflict.where_clause.as_ref())
    }

    fn print_conflict_target(&mut self, target: &ConflictTarget) -> PgResult<()> {
        if let Some(constraint) = self.context.catalog.constraint_by_oid(target.constraint)? {
            self.print_text(" ON CONSTRAINT ");
            self.print_ident(&constraint.conname);
            return Ok(());
        }
        self.print_text("(");
        self.print_list(&target.elements, |p, element| {
            let printed = p.capture_output(|p| p.print_expr(&element.expr, false))?;
            let is_bare = matches!(element.expr, Expr::Var(_))
                || super::definition::has_function_call_syntax(&element.expr);
            p.print_text(&if is_bare { printed } else { format!("({printed})") });
            if let Some(collation) = element.collation {
                p.print_text(&format!(" COLLATE {}", p.collation_name(collation)?));
            }
            if let Some(class) = p.context.catalog.opclass_by_oid(element.opclass.unwrap_or(0))? {
                p.print_text(&format!(" {}", p.context.opclass_name(&class)?));
            }
            Ok(())
        })?;
        self.print_text(")");
        self.print_where_clause(target.condition.as_ref())
    }

    fn print_where_clause(&mut self, condition: Option<&Expr>) -> PgResult<()> {
        let Some(condition) = condition else { return Ok(()) };
        self.print_keyword(" WHERE ", -INDENT, INDENT, 1);
        self.print_expr(condition, false)
    }

    fn print_assignments(&mut self, mut targets: &[TargetEntry], table: &RangeTblEntry) -> PgResult<()> {
        let mut separator = " SET ";
        while let Some(first) = targets.first() {
            self.print_text(std::mem::replace(&mut separator, ", "));
            let value = assigned_value(&first.expr);
            let Some((select, count)) = as_multi_assign_subquery(value) else {
                self.print_assigned_column(first, table)?;
                self.print_text(" = ");
                self.print_expr(value, false)?;
                targets = &targets[1..];
                continue;
            };
            let (together, rest) = targets.split_at(count.min(targets.len()));
            self.print_text("(");
            self.print_list(together, |p, target| p.print_assigned_column(target, table))?;
            self.print_text(") = (");
            // The query level that wraps the subquery's columns into one value is not printed.
            self.scopes.push(self.build_scope(&Query::default()));
            self.print_query(select, None, false)?;
            self.scopes.pop();
            self.print_text(")");
            targets = rest;
        }
        Ok(())
    }

    /// Prints an assignment's target column, with the fields and subscripts of the part that is assigned to.
    fn print_assigned_column(&mut self, target: &TargetEntry, table: &RangeTblEntry) -> PgResult<()> {
        self.print_ident(&table.column_names[target.target_attno as usize - 1]);
        let mut value = &target.expr;
        while let Some(store) = as_partial_assignment(value) {
            match &store.part {
                AssignedPart::Subscript { indexes, slice } => self.print_subscripts(indexes, *slice)?,
                AssignedPart::Field(attno) => {
                    let desc = self.context.catalog.composite_desc(store.ty.type_oid)?;
                    self.print_text(".");
                    self.print_ident(&desc.attrs[*attno as usize - 1].name);
                }
            }
            value = &store.new;
        }
        Ok(())
    }
}

fn as_partial_assignment(expr: &Expr) -> Option<&FieldOrElementAssignment> {
    match expr {
        Expr::Store(store) => Some(store),
        Expr::Relabel { arg, .. } => as_partial_assignment(arg),
        _ => None,
    }
}

fn assigned_value(expr: &Expr) -> &Expr {
    as_partial_assignment(expr).map_or(expr, |store| assigned_value(&store.new))
}
