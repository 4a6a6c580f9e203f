//! Checks NOT NULL and CHECK constraints on a new row, and builds the error messages for violations.

use crate::context::{ExecContext, OpenTable};
use crate::exec::Exec;
use crate::interpret::is_true;
use redoubt_analyze::query::{CheckedRow, Expr};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, io};
use redoubt_plan::modify::ModifyTable;

/// The maximum length of a value shown in a message (PostgreSQL's `maxfieldlen`), in bytes.
const MAX_MESSAGE_VALUE_BYTES: usize = 64;

impl<'a> Exec<'a> {
    /// Checks the constraints on the new row of a DML node.
    ///
    /// # Errors
    /// `23502`, `23514`, and any error from evaluating the expressions.
    pub(crate) fn check_row(&mut self, node: &'a ModifyTable, table: &OpenTable) -> PgResult<()> {
        for (at, attr) in node.write_info.desc.attrs.iter().enumerate() {
            let value = &mut self.frame[node.new_row.column_slot(at).index()];
            value.convert_to_current_row_types(self.ctx.env)?;
            if attr.not_null && !attr.dropped && value.is_null() && !attr.is_virtual() {
                return Err(self.not_null_violation(node, table, at));
            }
        }
        for (attno, value) in &node.not_null_virtual_columns {
            if self.eval_value(value)?.is_null() {
                return Err(self.not_null_violation(node, table, *attno as usize - 1));
            }
        }
        for (name, check) in &node.check_constraints {
            if matches!(self.eval_value(check)?, Datum::Bool(false)) {
                let message =
                    format!("new row for relation \"{}\" violates check constraint \"{name}\"", table.name);
                let error = PgError::new(code::CHECK_VIOLATION, message)
                    .table(&*table.schema, &*table.name)
                    .constraint(&**name);
                return Err(self.add_failing_row_detail(node, error));
            }
        }
        self.check_partition(node, &table.name).map_err(|error| error.table(&*table.schema, &*table.name))
    }

    /// Checks a row against the row-level security policies.
    ///
    /// # Errors
    /// `42501` if a policy rejects the row, and any error from evaluating the expressions.
    pub(crate) fn check_policies(&mut self, node: &'a ModifyTable, row: CheckedRow) -> PgResult<()> {
        for check in node.policy_checks.iter().filter(|check| check.row == row) {
            if !is_true(self.eval_value(&check.condition)?) {
                return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, &*check.message));
            }
        }
        Ok(())
    }

    /// Checks WITH CHECK OPTION, after the row has been stored.
    ///
    /// # Errors
    /// `44000`, and any error from evaluating the expressions.
    pub(crate) fn check_view_options(&mut self, node: &'a ModifyTable) -> PgResult<()> {
        for (view, check) in &node.view_check_options {
            if !is_true(self.eval_value(check)?) {
                let message = format!("new row violates check option for view \"{view}\"");
                return Err(self
                    .add_failing_row_detail(node, PgError::new(code::WITH_CHECK_OPTION_VIOLATION, message)));
            }
        }
        Ok(())
    }

    /// Checks that the new row satisfies the constraint of the partition that the statement names.
    ///
    /// # Errors
    /// `23514` if it does not.
    pub(crate) fn check_partition(&mut self, node: &'a ModifyTable, name: &str) -> PgResult<()> {
        if self.belongs_to_partition(node)? && self.fits_current_partition_bound(node)? {
            return Ok(());
        }
        let message = format!("new row for relation \"{name}\" violates partition constraint");
        Err(self.add_failing_row_detail(node, PgError::new(code::CHECK_VIOLATION, message)))
    }

    /// Whether the new row satisfies the partition constraint in the plan.
    pub(crate) fn belongs_to_partition(&mut self, node: &'a ModifyTable) -> PgResult<bool> {
        match &node.partition_check {
            Some(condition) => Ok(!matches!(self.eval_value(condition)?, Datum::Bool(false))),
            None => Ok(true),
        }
    }

    /// Whether the new row satisfies the table's current partition constraint. It is checked only for a default
    /// partition, and only if a partition created since the statement was planned has taken over some of its key
    /// values.
    fn fits_current_partition_bound(&self, node: &ModifyTable) -> PgResult<bool> {
        let relations = self.ctx.storage.session_interface;
        if !node.write_info.relation.class.relispartition
            || !relations.has_default_partition_shrunk(node.relid)
        {
            return Ok(true);
        }
        let Some(rules) = relations.table_write_info(node.relid)? else { return Ok(true) };
        let mut bound = relations.compile(&Expr::And(rules.partition_constraint.clone()), &rules.desc)?;
        bound.evaluate(self.ctx, &self.detoasted_row(node, node.new_row)?)?;
        Ok(!matches!(bound.output_value(0), Datum::Bool(false)))
    }

    fn not_null_violation(&self, node: &ModifyTable, table: &OpenTable, at: usize) -> PgError {
        let column = &node.write_info.desc.attrs[at].name;
        let message = format!(
            "null value in column \"{column}\" of relation \"{}\" violates not-null constraint",
            table.name
        );
        let error = PgError::new(code::NOT_NULL_VIOLATION, message)
            .table(&*table.schema, &*table.name)
            .column(&**column);
        self.add_failing_row_detail(node, error)
    }

    fn add_failing_row_detail(&self, node: &ModifyTable, error: PgError) -> PgError {
        match self.format_row_for_error(node) {
            Ok(Some(row)) => error.detail(format!("Failing row contains {row}.")),
            Ok(None) => error,
            Err(failure) => failure,
        }
    }

    /// Formats the new row for a message, as in `(1, null, abc)` (`ExecBuildSlotValueDescription`). A user who cannot
    /// read the whole table is shown only the columns that they can read or have written, as in `(b, c) = (null, abc)`.
    fn format_row_for_error(&self, node: &ModifyTable) -> PgResult<Option<String>> {
        // For a partition or child table, columns are shown in the layout of the statement's target table.
        let rules = node.root_write_info.as_ref().unwrap_or(&node.write_info);
        let relations = self.ctx.storage.session_interface;
        if relations.is_subject_to_row_security(rules.relid)? {
            return Ok(None);
        }
        let may_read_all = relations.may_read(rules.relid, &[])?;
        let own = self.plan.permissions.iter().filter(|permission| permission.relid == rules.relid);
        let written: Vec<i16> = own
            .flat_map(|permission| {
                permission.modified_columns.iter().chain(&permission.extra_updated_columns)
            })
            .copied()
            .collect();
        let columns = rules.desc.attrs.iter().enumerate().filter(|(_, column)| !column.dropped);
        let (mut names, mut values): (Vec<&str>, Vec<String>) = Default::default();
        for (live, (at, column)) in columns.enumerate() {
            let attno = at as i16 + 1;
            if !may_read_all && !written.contains(&attno) && !relations.may_read(rules.relid, &[attno])? {
                continue;
            }
            let slot = node
                .error_message_columns
                .get(live)
                .map_or_else(|| node.new_row.column_slot(at), |(slot, _)| *slot);
            names.push(&column.name);
            values.push(if column.is_virtual() {
                "virtual".into()
            } else {
                value_text(self.ctx, column.type_oid, &*self.detoasted_value(slot)?)
            });
        }
        Ok(match (may_read_all, values.join(", ")) {
            (true, values) => Some(format!("({values})")),
            _ if names.is_empty() => None,
            (false, values) => Some(format!("({}) = ({values})", names.join(", "))),
        })
    }
}

/// Formats a value for a message, truncating it if it is long.
fn value_text(ctx: &ExecContext<'_>, type_oid: u32, value: &Datum) -> String {
    if value.is_null() {
        return "null".to_owned();
    }
    // A value that cannot be printed must not hide the violation.
    let mut text = io::output_string(value, type_oid, ctx.env).unwrap_or_else(|_| "?".to_owned());
    if text.len() > MAX_MESSAGE_VALUE_BYTES {
        let mut end = MAX_MESSAGE_VALUE_BYTES;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push_str("...");
    }
    text
}
