//! JSON_TABLE. A nested path is outer-joined to its parent, and the rows of sibling paths are concatenated.

use super::kind;
use super::query::{JsonQueryCall, PreparedClause};
use crate::jsonpath::exec::PathError;
use crate::jsonpath::item::Items;
use crate::memory::push_value_checked;
use crate::set_returning::{Rows, SrfTable};
use crate::{CallContext, Datum, Env, Jsonb, RecordValue, TupleDesc, types};
use redoubt_error::{PgError, PgResult};

pub(crate) static SET_RETURNING: SrfTable = &[(super::TABLE_FN_NAME, json_table)];

/// A path whose items become rows.
struct RowPath<'a> {
    path_clause: PreparedClause<'a>,
    first_column_index: usize,
    columns: Vec<PreparedClause<'a>>,
    /// The indexes of the nested paths in the list of all paths.
    nested_path_indexes: Vec<usize>,
}

struct JsonTableScan<'a> {
    env: &'a dyn Env,
    paths: &'a [RowPath<'a>],
    desc: &'a TupleDesc,
    /// The row being built. Columns of paths that are not currently being scanned are NULL.
    row: Vec<Datum>,
    rows: Vec<Datum>,
}

fn json_table(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = ctx.result_desc.ok_or_else(|| PgError::internal("JSON_TABLE has no columns"))?;
    let call = JsonQueryCall::from_args(ctx, args)?;
    let (mut paths, mut open, mut width) = (Vec::<RowPath<'_>>::new(), Vec::<usize>::new(), 0);
    for at in 0..call.clauses.len() {
        let (path_clause, next) = (call.prepare_clause(at)?, paths.len());
        if path_clause.kind != kind::ROW_PATH_KIND {
            paths[next - 1].columns.push(path_clause);
            width += 1;
            continue;
        }
        open.truncate(path_clause.clause.nesting_depth.as_int4()? as usize);
        if let Some(parent) = open.last() {
            paths[*parent].nested_path_indexes.push(next);
        }
        open.push(next);
        paths.push(RowPath {
            path_clause,
            first_column_index: width,
            columns: Vec::new(),
            nested_path_indexes: Vec::new(),
        });
    }
    let mut scan =
        JsonTableScan { env: ctx.env, paths: &paths, desc, row: vec![Datum::Null; width], rows: Vec::new() };
    if let Some(document) = &call.document {
        scan.add_rows_for_path(0, document)?;
    }
    Ok(Box::new(scan.rows.into_iter().map(Ok)))
}

impl JsonTableScan<'_> {
    #[recursive::recursive]
    fn add_rows_for_path(&mut self, at: usize, document: &Jsonb<'_>) -> PgResult<()> {
        let (paths, mut items) = (self.paths, Items::new());
        let path = &paths[at];
        match path.path_clause.evaluate(document, Some(&mut items)) {
            Ok(_) => {}
            Err(PathError::Suppressible(_)) if !paths[0].path_clause.has_error_on_error_clause => {
                return Ok(());
            }
            Err(PathError::Suppressible(error) | PathError::Hard(error)) => return Err(error),
        }
        for (item, ordinal) in items.iter().zip(1..) {
            self.env.check_interrupts()?;
            for (field, column) in self.row[path.first_column_index..].iter_mut().zip(&path.columns) {
                *field = match column.kind {
                    kind::FOR_ORDINALITY => Datum::Int4(ordinal),
                    _ => column.value(Some(&item.value()))?,
                };
            }
            let before = self.rows.len();
            for nested in &path.nested_path_indexes {
                self.add_rows_for_path(*nested, &item.value())?;
            }
            if self.rows.len() == before {
                let fields = self.row.iter().cloned().collect();
                let row = RecordValue { type_oid: types::RECORD, desc: self.desc.clone(), fields };
                push_value_checked(&mut self.rows, Datum::Record(row.into()))?;
            }
        }
        self.row[path.first_column_index..][..path.columns.len()].fill(Datum::Null);
        Ok(())
    }
}
