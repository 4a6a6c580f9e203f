//! Finds triggers whose WHEN condition reads a row that an event lacks, or a generated column before it is computed.

use super::Listing;
use super::printed_sql::{replace_unquoted, split_unquoted};
use crate::ddl::columns::generated::check_before_trigger_condition;
use crate::ddl::tables::trigger::condition_text;
use redoubt_analyze::query::{ColumnType, Expr};
use redoubt_analyze::visit;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgTrigger;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::metadata::column_type;
use redoubt_statement::stored_text::read_expression;
use redoubt_statement::triggers::read_condition;

/// The number of the parameter that stands for NEW in a condition.
const NEW_PARAMETER: usize = 2;

impl Listing<'_> {
    pub(super) fn check_triggers(&mut self, table: &Relation) -> PgResult<()> {
        for trigger in table.triggers.iter().filter(|trigger| trigger.tgparentid == 0) {
            if let Some(text) = &trigger.tgqual
                && let Some(repair) = self.trigger_repair(table, trigger, text)?
            {
                let problem =
                    "its condition reads a row that one of its events lacks, or a generated column of NEW";
                self.add(ObjectAddress::new(class::TRIGGER, trigger.oid), problem, Some(repair))?;
            }
        }
        Ok(())
    }

    /// Returns the SQL that replaces a trigger by one for each distinct condition that its events need, or `None` if
    /// the trigger is valid.
    fn trigger_repair(&self, table: &Relation, trigger: &PgTrigger, text: &str) -> PgResult<Option<String>> {
        let scope = self.scope;
        let stored = read_condition(&scope.env(), table, text)?;
        let rows = self.query("SELECT pg_get_triggerdef($1::oid)", &[trigger.oid.to_string()])?;
        let definition = rows.concat().pop().flatten().unwrap_or_default();
        let name = quote_identifier(&trigger.tgname);
        let parts = definition.split_once(&format!("TRIGGER {name} ")).and_then(|(create, rest)| {
            let (timing, rest) = rest.split_once(' ')?;
            let (events, rest) = split_unquoted(rest, " ON ")?;
            Some((create, timing, events, rest))
        });
        let (create, timing, events, rest) =
            parts.ok_or_else(|| PgError::internal("a trigger's definition has an unknown form"))?;
        let mut condition = stored.clone();
        if timing == "BEFORE" && check_before_trigger_condition(&condition, table).is_err() {
            self.expand_generated_columns(table, &mut condition)?;
        }
        let mut groups: Vec<(Expr, Vec<&str>)> = Vec::new();
        // No name contains a NUL.
        let event_list = replace_unquoted(events, " OR ", "\0");
        for event in event_list.split('\0') {
            let needed = without_missing_row(condition.clone(), event);
            match groups.iter_mut().find(|(other, _)| *other == needed) {
                Some((_, events)) => events.push(event),
                None => groups.push((needed, vec![event])),
            }
        }
        if groups.iter().all(|(needed, _)| *needed == stored) {
            return Ok(None);
        }
        let table_name = self.name_of(table)?;
        let mut repair = format!("DROP TRIGGER {name} ON {table_name};\n");
        // UPDATE comes last in a definition, and keeps the trigger's name.
        for (at, (needed, events)) in groups.iter().rev().enumerate() {
            let suffix = if at == 0 { String::new() } else { format!("_{}", events[0].to_lowercase()) };
            let name = quote_identifier(&format!("{}{suffix}", trigger.tgname));
            let old = format!(" WHEN ({})", condition_text(scope, &stored)?);
            let new = format!(" WHEN ({})", condition_text(scope, needed)?);
            let rest = replace_unquoted(rest, &old, &new);
            repair += &format!("{create}TRIGGER {name} {timing} {} ON {rest};\n", events.join(" OR "));
            let state = match trigger.tgenabled {
                'D' => "DISABLE",
                'R' => "ENABLE REPLICA",
                'A' => "ENABLE ALWAYS",
                _ => continue,
            };
            repair += &format!("ALTER TABLE {table_name} {state} TRIGGER {name};\n");
        }
        Ok(Some(repair))
    }

    /// Spells out how a BEFORE trigger's condition sees NEW: a generated column is computed, but is NULL within the
    /// whole row.
    fn expand_generated_columns(&self, table: &Relation, condition: &mut Expr) -> PgResult<()> {
        let row_type = ColumnType { type_oid: table.class.reltype, typmod: -1, collation: 0 };
        let new = Expr::Param { number: NEW_PARAMETER, ty: row_type };
        let field_of_new = |attnum: i16| Expr::FieldSelect {
            name: table.desc.attrs[attnum as usize - 1].name.clone(),
            arg: Box::new(new.clone()),
            field: attnum,
            ty: column_type(&table.desc, attnum),
        };
        let mut computed = Vec::new();
        let mut fields = Vec::new();
        for (column, attnum) in table.desc.attrs.iter().zip(1..) {
            fields.push(match column.generated != 0 || column.dropped {
                true => Expr::Const { value: Datum::Null, ty: column_type(&table.desc, attnum) },
                false => field_of_new(attnum),
            });
            if let Some(default) = table.column_default(attnum).filter(|_| column.generated != 0) {
                let mut expr = read_expression(self.scope, &default.expression, table)?;
                visit::rewrite(&mut expr, 0, &mut |node, _| {
                    if let Expr::Var(var) = node
                        && var.attno > 0
                    {
                        *node = field_of_new(var.attno);
                    }
                    true
                });
                computed.push((attnum, expr));
            }
        }
        let names = table.desc.attrs.iter().map(|column| column.name.clone()).collect();
        let whole_row = Expr::Row { fields, ty: row_type, names };
        let is_new = |expr: &Expr| matches!(expr, Expr::Param { number: NEW_PARAMETER, .. });
        visit::rewrite(condition, 0, &mut |node, _| {
            let replacement = match &*node {
                Expr::FieldSelect { arg, field, .. } if is_new(arg) => {
                    computed.iter().find(|(attnum, _)| attnum == field).map(|(_, expr)| expr)
                }
                other if is_new(other) => Some(&whole_row),
                _ => return true,
            };
            if let Some(replacement) = replacement {
                *node = replacement.clone();
            }
            false
        });
        Ok(())
    }
}

/// Replaces the row that an event lacks by NULL. The parameters of OLD have odd numbers, and those of NEW even ones.
fn without_missing_row(mut condition: Expr, event: &str) -> Expr {
    let is_missing = |expr: &Expr| match expr {
        Expr::Param { number, .. } => event == if number.is_multiple_of(2) { "DELETE" } else { "INSERT" },
        _ => false,
    };
    visit::rewrite(&mut condition, 0, &mut |node, _| {
        if is_missing(node) || matches!(node, Expr::FieldSelect { arg, .. } if is_missing(arg)) {
            *node = Expr::Const { value: Datum::Null, ty: node.ty() };
        }
        true
    });
    condition
}
