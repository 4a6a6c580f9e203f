//! ALTER TABLE ... ALTER COLUMN ... TYPE (PostgreSQL's `ATPrepAlterColumnType` and `ATExecAlterColumnType`).

use super::alter_column::column_number;
use super::identity::identity_sequence;
use super::new_column::column_collation;
use super::recreate::ObjectsToRecreate;
use super::type_compatibility::{RequiredConversion, have_same_index_keys, required_conversion};
use crate::ddl::event_trigger::{RewriteReason, fire_table_rewrite_triggers};
use crate::ddl::online::alter::{check_keeps_key_values, check_using};
use crate::ddl::sequences::sequence::alter_sequence_with_rewrite;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::pending_rows::{ColumnValues, PendingColumns};
use crate::ddl::tables::rewrite::{VersionsToCopy, evaluate_constant, rebuild_indexes, rewrite_table};
use crate::ddl::tables::row_type::{check_not_self_containing, check_row_type_not_stored};
use redoubt_analyze::query::Expr as Analyzed;
use redoubt_analyze::{
    ParseExprKind, analyze_column_conversion, analyze_default_as_type, analyze_expression, analyze_generated,
    expr_references, resolve_type_name,
};
use redoubt_catalog::ddl::{Ddl, NewColumn, ObjectAddress, class};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgAttrdef;
use redoubt_catalog::{Index, RelKind, Relation, index_oids};
use redoubt_error::{ErrorClass, PgError, PgResult, code};
use redoubt_functions::{Attribute, Oid, TupleDesc};
use redoubt_sql::tree::{AlterTableCommand, ColumnConstraintKind};
use redoubt_sql::tree::{Expr, Ident, ObjectName, SequenceOption, SequenceOptionKind, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    expression_table_info, expression_to_stored, virtual_columns, with_analyze_context,
};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The column type changes of one statement. Every USING expression sees the row as it was before the statement, and
/// each table is rewritten once.
#[derive(Default)]
pub(crate) struct TypeChanges {
    tables: Vec<(Arc<Relation>, Vec<ColumnTypeChange>)>,
}

struct ColumnTypeChange {
    attnum: i16,
    new_column: NewColumn,
    /// The expression that computes the new value; `None` for a virtual column.
    conversion: Option<Analyzed>,
}

impl ColumnTypeChange {
    /// Whether the change leaves the column's index keys and operator classes unchanged.
    fn preserves_index_keys(&self, scope: &StatementScope<'_>, table: &Relation) -> PgResult<bool> {
        let (old, new) = (&table.desc.attrs[self.attnum as usize - 1], &self.new_column);
        let Some(cast) = &self.conversion else { return Ok(false) };
        Ok(old.collation == new.collation
            && have_same_index_keys(scope, old.type_oid, new.type_oid)?
            && required_conversion(scope, cast, self.attnum)? == RequiredConversion::None)
    }
}

impl TypeChanges {
    /// Adds an ALTER TABLE subcommand to this set if it changes the type of a column that is not yet in the set.
    /// Returns whether it was added.
    pub(crate) fn add(
        &mut self,
        tx: Transaction<'_>,
        roots: &[Oid],
        command: &AlterTableCommand,
        only: bool,
    ) -> PgResult<bool> {
        let AlterTableCommand::AlterType { name, type_name, collation, using } = command else {
            return Ok(false);
        };
        if self
            .tables
            .iter()
            .flat_map(|(_, changes)| changes)
            .any(|change| change.new_column.name == name.name)
        {
            return Ok(false);
        }
        let trees = roots
            .iter()
            .map(|root| super::inherited_columns::tables_to_retype(tx, *root, name, only))
            .collect::<PgResult<Vec<_>>>()
            .map_err(|error| crate::ddl::strip_position_unless_enabled(error.at(Some(name.pos))))?;
        // A whole-row reference uses the parent's name, which cannot be resolved in its children.
        let mut reads_row = false;
        for (at, table) in trees.concat().into_iter().enumerate() {
            crate::ddl::objects::lookup::check_child_owner(tx, table)?;
            let change = prepare_type_change(tx, table, name, type_name, collation.as_ref(), using.as_ref())
                .map_err(|error| {
                    if !reads_row || error.class() != ErrorClass::SyntaxOrAccessRule {
                        return error;
                    }
                    PgError::new(code::FEATURE_NOT_SUPPORTED, "cannot convert whole-row table reference")
                        .detail("USING expression contains a whole-row table reference.")
                })?;
            reads_row |=
                change.conversion.as_ref().is_some_and(|cast| expr_references(cast).columns.contains(&0));
            match self.tables.get_mut(at) {
                Some((_, changes)) => changes.push(change),
                None => self.tables.push((load_relation(tx, table)?, vec![change])),
            }
        }
        Ok(true)
    }

    /// Whether the statement's new columns can be added before the types change, and so be computed in the same
    /// rewrite. They can if neither depends on the other. `commands` are the subcommands that are not in this set.
    pub(crate) fn may_follow_new_columns(
        &self,
        tx: Transaction<'_>,
        commands: &[&AlterTableCommand],
    ) -> PgResult<bool> {
        let Some((table, changes)) = self.tables.first() else { return Ok(false) };
        let mut conversions = changes.iter().filter_map(|change| change.conversion.as_ref());
        if !matches!(table.kind, RelKind::Table | RelKind::PartitionedTable)
            || conversions.any(|cast| expr_references(cast).columns.contains(&0))
        {
            return Ok(false);
        }
        let scope = StatementScope::current(tx)?;
        let shape = expression_table_info(table);
        let is_changed = |attnum: &i16| *attnum == 0 || changes.iter().any(|change| change.attnum == *attnum);
        for command in commands {
            let constraints = match command {
                AlterTableCommand::AlterType { .. } => return Ok(false),
                AlterTableCommand::AddColumn { column, .. } => &column.constraints,
                _ => continue,
            };
            for constraint in constraints {
                let raw = match &constraint.kind {
                    ColumnConstraintKind::References(_) => return Ok(false),
                    ColumnConstraintKind::Check { expr, .. }
                    | ColumnConstraintKind::Generated { expr, .. } => expr,
                    _ => continue,
                };
                let analyzed = with_analyze_context(&scope, |context| {
                    analyze_expression(raw, ParseExprKind::CheckConstraint, Some(&shape), context)
                });
                let analyzed = redoubt_error::propagate_transient_error(analyzed)?;
                if analyzed.ok().is_none_or(|expr| expr_references(&expr).columns.iter().any(is_changed)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Changes the types. A table that this rewrites also gets the values of its `pending` columns.
    pub(crate) fn execute(self, tx: Transaction<'_>, pending: &mut PendingColumns) -> PgResult<()> {
        if self.tables.is_empty() {
            return Ok(());
        }
        let mut parts = ObjectsToRecreate::default();
        for (table, changes) in &self.tables {
            let scope = StatementScope::current(tx)?;
            changes
                .iter()
                .try_for_each(|change| collect_column_dependents(&scope, table, change, &mut parts))?;
        }
        parts.drop_all(tx)?;
        self.tables
            .into_iter()
            .try_for_each(|(table, changes)| apply_type_changes(tx, &table, changes, pending))?;
        parts.recreate_all(tx).map_err(redoubt_analyze::without_position)
    }
}

fn apply_type_changes(
    tx: Transaction<'_>,
    before: &Relation,
    changes: Vec<ColumnTypeChange>,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    let (scope, relation) = (StatementScope::current(tx)?, load_relation(tx, before.oid)?);
    let (mut desc, mut values, mut adopted) = (relation.desc.clone(), Vec::new(), Vec::new());
    let columns: Vec<i16> = changes.iter().map(|change| change.attnum).collect();
    let mut needed = RequiredConversion::None;
    for ColumnTypeChange { attnum, mut new_column, conversion } in changes {
        // The same statement may have dropped the column.
        column_number(&relation, &Ident { name: new_column.name.clone(), pos: 0 })?;
        let shown =
            scope.catalog().format_type(new_column.type_oid, Some(new_column.typmod), &scope.search_path)?;
        let default = cast_default(&scope, &relation, attnum, &new_column, &shown)?;
        let value = conversion
            .or_else(|| default.clone())
            .ok_or_else(|| PgError::internal("a generated column has no expression"))?;
        let is_stored = !desc.attrs[attnum as usize - 1].is_virtual();
        if is_stored {
            needed = needed.max(required_conversion(&scope, &value, attnum)?);
        }
        if needed == RequiredConversion::None
            && let Some(missing) = &desc.attrs[attnum as usize - 1].missing_value
        {
            new_column.missing_value =
                Some(evaluate_constant(&scope, &replace_column_with_constant(value.clone(), missing))?);
        }
        // If one column needs a rewrite, compute all changed columns, so that new rows contain no value of an old type.
        values.extend(is_stored.then_some((attnum, value)));
        desc = with_column_type(&desc, attnum, &new_column);
        adopted.push((attnum, new_column, default));
    }
    let rewrites = needed != RequiredConversion::None;
    if rewrites {
        let added = pending.take_values(tx, relation.oid)?;
        let reason =
            if added.is_empty() { RewriteReason::ColumnType } else { RewriteReason::NewColumnAndType };
        let versions = if needed == RequiredConversion::ComputeOrCheckValues || !added.is_empty() {
            VersionsToCopy::LatestOnly
        } else {
            VersionsToCopy::All
        };
        // USING may read a column that the statement has dropped.
        let added_columns = &relation.desc.attrs[before.desc.len()..];
        let old_desc = TupleDesc::new(Vec::from_iter(before.desc.attrs.iter().chain(added_columns).cloned()));
        fire_table_rewrite_triggers(tx, &relation, reason)?;
        let ColumnValues { defaults, generated } = added;
        rewrite_table(tx, relation.oid, &[values, defaults, generated], [&old_desc, &desc], versions)?;
    }
    for (attnum, mut new, default) in adopted {
        new.missing_value = new.missing_value.filter(|_| !rewrites);
        store_new_type(tx, &relation, attnum, &new, default)?;
    }
    if rewrites {
        rebuild_indexes(tx, relation.oid)?;
        crate::ddl::tables::toast::drop_unneeded_toast_table(tx, relation.oid)?;
    }
    super::reshape::rebuild_row_type_indexes(tx, relation.oid)?;
    crate::ddl::tables::statistics::retype_expressions(tx, relation.oid, &columns)
}

fn prepare_type_change(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    type_name: &TypeName,
    collation: Option<&ObjectName>,
    using: Option<&Expr>,
) -> PgResult<ColumnTypeChange> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    let scope = StatementScope::current(tx)?;
    let generated = relation.attributes[attnum as usize - 1].attgenerated != '\0';
    if generated && using.is_some() {
        let message = "cannot specify USING when altering type of generated column";
        let error = PgError::new(code::INVALID_COLUMN_DEFINITION, message)
            .detail(format!("Column \"{}\" is a generated column.", name.name));
        return Err(crate::ddl::strip_position_unless_enabled(error.at(Some(name.pos))));
    }
    let new_column = retyped_column(&scope, &relation, attnum, type_name, collation)?;
    let target = (new_column.type_oid, new_column.typmod);
    let shown = scope.catalog().format_type(target.0, Some(target.1), &scope.search_path)?;
    check_not_self_containing(&scope, &relation, new_column.type_oid)?;
    let shape = expression_table_info(&relation);
    if relation.kind == RelKind::ForeignTable && using.is_some() {
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", relation.name)));
    }
    let conversion = match relation.desc.attrs[attnum as usize - 1].is_virtual() {
        true => None,
        // There are no rows to convert.
        false if matches!(relation.kind, RelKind::ForeignTable | RelKind::CompositeType) => {
            let ty = redoubt_analyze::query::ColumnType {
                type_oid: new_column.type_oid,
                typmod: new_column.typmod,
                collation: new_column.collation,
            };
            Some(Analyzed::Const { value: redoubt_functions::Datum::Null, ty })
        }
        false => {
            let cast = with_analyze_context(&scope, |context| {
                analyze_column_conversion(using, attnum, target, &shape, context)
            })?;
            let cast = cast.ok_or_else(|| cannot_cast_error(name, using.is_some(), generated, &shown))?;
            Some(virtual_columns(&scope, &relation)?.expand(cast))
        }
    };
    check_using(&scope, &relation, using)?;
    check_row_type_not_stored(&scope, &relation)?;
    crate::ddl::tables::row_type::check_row_type_not_indexed(&scope, &relation)?;
    Ok(ColumnTypeChange { attnum, new_column, conversion })
}

/// Returns the column's definition with its new type.
fn retyped_column(
    scope: &StatementScope<'_>,
    relation: &Relation,
    attnum: i16,
    type_name: &TypeName,
    collation: Option<&ObjectName>,
) -> PgResult<NewColumn> {
    let attribute = &relation.attributes[attnum as usize - 1];
    let (type_oid, typmod) = with_analyze_context(scope, |context| resolve_type_name(type_name, context))?;
    scope.check_type_usage([type_oid])?;
    let collation = column_collation(scope, type_oid, collation)?;
    let mut new = NewColumn::new(attribute.attname.clone(), type_oid, typmod, collation);
    new.dimensions = type_name.array_bounds.len() as i32;
    new.not_null = attribute.attnotnull;
    Ok(new)
}

/// Returns the column's default or generation expression, cast to the new type.
fn cast_default(
    scope: &StatementScope<'_>,
    relation: &Relation,
    attnum: i16,
    new: &NewColumn,
    shown: &str,
) -> PgResult<Option<Analyzed>> {
    let Some(default) = relation.column_default(attnum) else { return Ok(None) };
    let raw = redoubt_sql::parse_expression(&default.expression)?;
    let column = &with_column_type(&relation.desc, attnum, new).attrs[attnum as usize - 1];
    if column.generated != 0 {
        let shape = expression_table_info(relation);
        return with_analyze_context(scope, |context| analyze_generated(&raw, column, &shape, context))
            .map(Some);
    }
    let target = (new.type_oid, new.typmod);
    let cast = with_analyze_context(scope, |context| analyze_default_as_type(&raw, target, context))?;
    let message =
        format!("default for column \"{}\" cannot be cast automatically to type {shown}", column.name);
    cast.map(Some).ok_or_else(|| PgError::new(code::DATATYPE_MISMATCH, message))
}

/// Adds to `parts` the objects that depend on the column and can be recreated.
///
/// # Errors
/// `0A000` if an object that cannot be recreated depends on it.
fn collect_column_dependents(
    scope: &StatementScope<'_>,
    relation: &Relation,
    change: &ColumnTypeChange,
    parts: &mut ObjectsToRecreate,
) -> PgResult<()> {
    let (attnum, keeps_keys) = (change.attnum, change.preserves_index_keys(scope, relation)?);
    let is_kept = |index: &Index| {
        keeps_keys && index.predicate.is_none() && index.columns.iter().all(|column| column.attnum != 0)
    };
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let column = &relation.attributes[attnum as usize - 1].attname;
    for row in ddl.find_dependents(ObjectAddress::column(relation.oid, attnum))? {
        let object = ObjectAddress { class: row.classid, object: row.objid, sub_id: row.objsubid };
        match row.classid {
            class::RELATION => {
                if let Some(index) = scope.catalog().index_by_oid(row.objid)?
                    && !is_kept(&index)
                {
                    parts.add_index(scope, &index)?;
                }
            }
            class::CONSTRAINT => {
                let stays = match scope.catalog().constraint_by_oid(row.objid)? {
                    Some(key) if key.contype == 'n' => true,
                    Some(key) if key.contype == 'f' && keeps_keys => true,
                    Some(key) if key.contype == 'f' => {
                        check_keeps_key_values(scope, (attnum, change.conversion.as_ref()), &key.conname)?;
                        false
                    }
                    Some(key) => {
                        scope.catalog().index_by_oid(key.conindid)?.is_some_and(|index| is_kept(&index))
                    }
                    None => false,
                };
                if !stays {
                    parts.add_constraint(scope, row.objid)?;
                }
            }
            class::ATTRDEF => {
                let (_, default) = ddl.find_by_oid::<PgAttrdef>(index_oids::ATTRDEF_OID, row.objid)?;
                if default.adrelid == relation.oid && default.adnum != attnum {
                    let other = &relation.attributes[default.adnum as usize - 1].attname;
                    let message = "cannot alter type of a column used by a generated column";
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message)
                        .detail(format!("Column \"{column}\" is used by generated column \"{other}\".")));
                }
            }
            _ => check_may_depend_on_retyped(&ddl, object, column)?,
        }
    }
    Ok(())
}

/// Rejects an object that depends on a column whose type changes, unless its kind can follow the change.
fn check_may_depend_on_retyped(ddl: &Ddl<'_>, object: ObjectAddress, column: &str) -> PgResult<()> {
    let what = match object.class {
        class::RELATION | class::CONSTRAINT | class::ATTRDEF | class::STATISTIC_EXT | class::TYPE => {
            return Ok(());
        }
        class::REWRITE => "by a view or rule",
        class::TRIGGER => "in a trigger definition",
        class::POLICY => "in a policy definition",
        class::PROC => "by a function or procedure",
        _ => "by a publication WHERE clause",
    };
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, format!("cannot alter type of a column used {what}"))
        .detail(format!("{} depends on column \"{column}\"", ddl.describe(object)?)))
}

/// Checks again that a column's type may change, once an online rewrite has its locks. Until then others could create
/// views and the like, which need only a weak lock.
pub(crate) fn check_no_new_dependents(scope: &StatementScope<'_>, table: Oid, attnum: i16) -> PgResult<()> {
    let (ddl, relation) = (Ddl::new(scope.store(), &scope.search_path), scope.relation(table)?);
    for row in ddl.find_dependents(ObjectAddress::column(table, attnum))? {
        let object = ObjectAddress { class: row.classid, object: row.objid, sub_id: row.objsubid };
        check_may_depend_on_retyped(&ddl, object, &relation.attributes[attnum as usize - 1].attname)?;
    }
    check_row_type_not_stored(scope, &relation)?;
    crate::ddl::tables::row_type::check_row_type_not_indexed(scope, &relation)
}

/// Records the new type in the catalogs: in the column's row, its default and its identity sequence.
fn store_new_type(
    tx: Transaction<'_>,
    relation: &Relation,
    attnum: i16,
    new: &NewColumn,
    default: Option<Analyzed>,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    super::generated::remove_expression(&ddl, relation, attnum)?;
    ddl.change_column_type(relation.oid, attnum, new)?;
    let old_type = relation.desc.attrs[attnum as usize - 1].type_oid;
    for index in scope.catalog().relation_indexes(relation)? {
        for (place, _) in (1..).zip(&index.columns).filter(|(_, column)| column.attnum == attnum) {
            // An operator class may store another type.
            ddl.change_column(index.oid, place, |row| {
                if row.atttypid == old_type {
                    (row.atttypid, row.atttypmod) = (new.type_oid, new.typmod);
                }
            })?;
        }
    }
    if let Some(expr) = default {
        let references = expr_references(&expr);
        let mut objects = references.objects;
        let columns = references.columns.into_iter().filter(|attnum| *attnum > 0);
        objects.extend(columns.map(|attnum| ObjectAddress::column(relation.oid, attnum)));
        let text = expression_to_stored(&scope, &expr)?;
        ddl.add_default(relation.oid, attnum, &text, &objects)?;
    }
    let sequence = identity_sequence(&scope, relation, attnum)?;
    if let Some(work) = &mut *tx.state.modes.online_work.borrow_mut() {
        work.retyped_columns.push((relation.oid, attnum));
        // The sequence's row is copied, which must wait until nobody can call `nextval`.
        work.sequences.extend(sequence.map(|sequence| (sequence, new.type_oid)));
        return sequence
            .map_or(Ok(()), |oid| tx.lock_relation(&scope, oid, LockMode::ShareRowExclusive).map(drop));
    }
    sequence.map_or(Ok(()), |sequence| set_sequence_type(&scope, sequence, new.type_oid))
}

/// Gives an identity column's sequence the column's new type.
pub(crate) fn set_sequence_type(scope: &StatementScope<'_>, sequence: Oid, type_oid: Oid) -> PgResult<()> {
    let name = scope.catalog().format_type(type_oid, None, &[redoubt_catalog::ddl::PG_CATALOG])?;
    let kind = SequenceOptionKind::As(redoubt_sql::parse_type_name(&name)?);
    alter_sequence_with_rewrite(scope, sequence, &[SequenceOption { kind, pos: 0 }], true)
}

fn cannot_cast_error(name: &Ident, using: bool, generated: bool, shown: &str) -> PgError {
    let column = &name.name;
    if using {
        let message = format!(
            "result of USING clause for column \"{column}\" cannot be cast automatically to type {shown}"
        );
        return PgError::new(code::DATATYPE_MISMATCH, message)
            .hint("You might need to add an explicit cast.");
    }
    let message = format!("column \"{column}\" cannot be cast automatically to type {shown}");
    // A generated column cannot have USING.
    if generated {
        return PgError::new(code::DATATYPE_MISMATCH, message);
    }
    let hint = format!("You might need to specify \"USING {}::{shown}\".", quote_identifier(column));
    PgError::new(code::DATATYPE_MISMATCH, message).hint(hint)
}

/// Returns a conversion expression with its column reference replaced by a constant.
fn replace_column_with_constant(mut transform: Analyzed, value: &redoubt_functions::Datum) -> Analyzed {
    redoubt_analyze::visit::rewrite(&mut transform, 0, &mut |node, _| {
        if matches!(node, Analyzed::Var(_)) {
            *node = Analyzed::Const { value: value.clone(), ty: node.ty() };
        }
        true
    });
    transform
}

fn with_column_type(desc: &TupleDesc, attnum: i16, new: &NewColumn) -> TupleDesc {
    let mut columns: Vec<Attribute> = desc.attrs.to_vec();
    let column = &mut columns[attnum as usize - 1];
    column.type_oid = new.type_oid;
    column.typmod = new.typmod;
    column.collation = new.collation;
    column.missing_value = None;
    TupleDesc::new(columns)
}
