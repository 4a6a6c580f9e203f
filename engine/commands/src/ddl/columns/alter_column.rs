//! ALTER TABLE subcommands: ADD COLUMN, DROP COLUMN, DROP CONSTRAINT, and ALTER COLUMN for defaults and NOT NULL.

use super::identity::add_identities;
use super::inherited_columns::drop_column_in_tree;
use super::new_column::{CollectedConstraints, add_defaults, new_column};
use super::serial::add_serials;
use crate::ddl::constraints::check_constraint::add_check_constraints;
use crate::ddl::constraints::foreign_key::add_foreign_key;
use crate::ddl::constraints::inherited_constraints::drop_constraint_in_tree;
use crate::ddl::constraints::not_null::{clear_attnotnull, store_local_not_null};
use crate::ddl::objects::drop::to_catalog_behavior;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::pending_rows::PendingColumns;
use crate::ddl::tables::rewrite::evaluate_constant;
use crate::ddl::tables::row_check::check_no_nulls;
use crate::ddl::tables::row_type::check_not_self_containing;
use crate::ddl::tables::toast;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::Expr as Analyzed;
use redoubt_analyze::{analyze_default, analyze_type_default};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, NewColumn, ObjectAddress, class};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Attribute, Oid};
use redoubt_sql::tree::{ColumnDef, DropBehavior, Expr, Ident};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;
use redoubt_statement::transaction::Transaction;

/// Implements ADD COLUMN. Existing rows are not changed; reading the new column in them yields the value that the
/// default had at this point. The table is rewritten only if the value must be computed separately for each row.
pub(crate) fn add_table_column(
    tx: Transaction<'_>,
    table: Oid,
    column: &ColumnDef,
    if_not_exists: bool,
    pending: &mut PendingColumns,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let name = column.name.as_str();
    if if_not_exists && relation.desc.position(name).is_some() {
        let message = format!("column \"{name}\" of relation \"{}\" already exists, skipping", relation.name);
        tx.send_notice(code::DUPLICATE_COLUMN, message);
        return Ok(());
    }
    // The rows of pending events would lack the new column.
    tx.check_no_action_events(&relation, "ALTER TABLE")?;
    let at = relation.desc.len();
    let mut constraints = CollectedConstraints::default();
    let mut new = new_column(&scope, column, at, &relation.name, &mut constraints)?;
    scope.check_type_usage([new.type_oid])?;
    // The table can get rows during an online rewrite.
    let has_rows = relation.has_storage()
        && (crate::ddl::online::is_noting_work(tx) || scope.open(table)?.heap.nblocks() > 0);
    // A virtual column is not stored in rows.
    let has_rows = has_rows && new.generated != 'v';
    let mut computed =
        new.generated != '\0' || !constraints.serial_columns.is_empty() || !constraints.identities.is_empty();
    if (has_rows || toast::has_unneeded_toast_table(&relation))
        && !computed
        && let Some(expr) =
            new_column_default(&scope, &new, constraints.defaults.first().map(|(_, raw)| raw))?
    {
        computed = is_volatile(&expr);
        if has_rows && !computed {
            new.missing_value = Some(evaluate_constant(&scope, &expr)?).filter(|value| !value.is_null());
        }
    }
    check_not_self_containing(&scope, &relation, new.type_oid)?;
    crate::ddl::tables::row_type::check_new_column_domain_allows_null(&scope, &relation, new.type_oid)?;
    let may_need_toast =
        relation.class.reltoastrelid == 0 && scope.catalog().require_type_info(new.type_oid)?.len < 0;
    let attnum = super::reshape::with_row_type_update(tx, &[table], || {
        Ddl::new(scope.store(), &scope.search_path).add_column(table, &new)
    })?;
    drop(scope);
    add_serials(tx, table, &constraints.serial_columns, &[])?;
    add_identities(tx, table, &constraints.identities)?;
    add_defaults(tx, table, &constraints.defaults).map_err(redoubt_analyze::without_position)?;
    crate::ddl::tables::row_type::check_no_default_in_stored_row_type(tx, table, attnum)?;
    if has_rows && computed {
        pending.add(table, attnum);
    } else if new.not_null && new.missing_value.is_none() {
        check_no_nulls(tx, &*load_relation(tx, table)?, name)?;
    }
    add_check_constraints(tx, table, &constraints.checks, true)?;
    for spec in &constraints.not_nulls {
        store_local_not_null(tx, table, spec)?;
    }
    pending.keys.extend(std::mem::take(&mut constraints.keys).into_iter().map(|key| (table, key)));
    // A foreign key reads the rows, and may reference one of the new keys.
    if !constraints.foreign_keys.is_empty() {
        pending.finish(tx)?;
    }
    for key in &constraints.foreign_keys {
        add_foreign_key(tx, table, key, true)?;
    }
    if computed && !has_rows {
        toast::drop_unneeded_toast_table(tx, table)?;
    }
    if may_need_toast { toast::sync_toast_table(tx, table, &[], false) } else { Ok(()) }
}

/// Implements DROP COLUMN.
pub(crate) fn drop_column(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    if_exists: bool,
    behavior: DropBehavior,
    only: bool,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    if redoubt_catalog::ddl::system_column(name.as_str()).is_some() {
        let message = format!("cannot drop system column \"{}\"", name.name);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    match column_number(&relation, name) {
        Ok(_) => drop_column_in_tree(tx, table, name, behavior, only),
        Err(error) if if_exists && error.code() == code::UNDEFINED_COLUMN => {
            tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message()));
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Implements DROP CONSTRAINT.
pub(crate) fn drop_constraint(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    if_exists: bool,
    behavior: DropBehavior,
    only: bool,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let found = Ddl::new(scope.store(), &scope.search_path).find_constraint(table, 0, name.as_str())?;
    let Some(constraint) = found else {
        let message =
            format!("constraint \"{}\" of relation \"{}\" does not exist", name.name, relation.name);
        if !if_exists {
            return Err(PgError::new(code::UNDEFINED_OBJECT, message));
        }
        tx.send_notice(code::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
        return Ok(());
    };
    drop(scope);
    drop_constraint_in_tree(tx, &relation, &constraint, behavior, only)
}

fn drop_subobject(tx: Transaction<'_>, part: ObjectAddress, behavior: DropBehavior) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let dropped = crate::ddl::objects::drop::drop_objects_unless_in_use(&scope, |ddl| {
        ddl.drop_objects(&[part], to_catalog_behavior(behavior))
    })?;
    dropped.notices.into_iter().for_each(|notice| tx.notice(notice));
    Ok(())
}

/// Implements SET DEFAULT, or DROP DEFAULT if `expr` is `None`.
pub(crate) fn set_column_default(
    tx: Transaction<'_>,
    table: Oid,
    name: &Ident,
    expr: Option<&Expr>,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    let attribute = &relation.desc.attrs[attnum as usize - 1];
    let instead = match (attribute.identity, attribute.generated) {
        (0, 0) => None,
        (0, _) => Some(("a generated column", "EXPRESSION")),
        _ => Some(("an identity column", "IDENTITY")),
    };
    if let Some((what, word)) = instead {
        let message = format!("column \"{}\" of relation \"{}\" is {what}", name.name, relation.name);
        let error = PgError::new(code::SYNTAX_ERROR, message);
        if expr.is_some()
            && attribute.generated != 0
            && redoubt_version::Behavior::VirtualColumns.is_enabled()
        {
            return Err(error.hint("Use ALTER TABLE ... ALTER COLUMN ... SET EXPRESSION instead."));
        }
        if expr.is_some() || attribute.is_virtual() {
            return Err(error);
        }
        return Err(error.hint(format!("Use ALTER TABLE ... ALTER COLUMN ... DROP {word} instead.")));
    }
    if let Some(old) = relation.defaults.iter().find(|default| default.attnum == attnum) {
        drop_subobject(tx, ObjectAddress::new(class::ATTRDEF, old.oid), DropBehavior::Restrict)?;
    }
    match expr {
        Some(expr) => add_defaults(tx, table, &[(attnum as usize - 1, expr.clone())])
            .map_err(redoubt_analyze::without_position),
        None => Ok(()),
    }
}

/// Implements SET NOT NULL in the versions where NOT NULL is only a column flag, not a named constraint.
pub(crate) fn set_column_not_null(tx: Transaction<'_>, table: Oid, name: &Ident) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let attnum = column_number(&relation, name)?;
    if relation.is_never_null(attnum) {
        return Ok(());
    }
    check_no_nulls(tx, &relation, name.as_str())?;
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).change_column(table, attnum, |row| row.attnotnull = true)
}

/// Implements DROP NOT NULL. If NOT NULL is a named constraint, the children's copies are dropped too. If it is only a
/// column flag, only this table is affected.
pub(crate) fn drop_not_null(tx: Transaction<'_>, table: Oid, name: &Ident, only: bool) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    if only {
        crate::ddl::constraints::inherited_constraints::check_may_drop_with_only(tx, &relation)?;
    }
    let column = &relation.attributes[column_number(&relation, name)? as usize - 1];
    if !column.attnotnull {
        return Ok(());
    }
    if column.attidentity != '\0' {
        let message =
            format!("column \"{}\" of relation \"{}\" is an identity column", name.name, relation.name);
        return Err(PgError::new(code::SYNTAX_ERROR, message));
    }
    if let Some(parent) = relation.parents.first().filter(|_| relation.class.relispartition)
        && load_relation(tx, *parent)?
            .desc
            .attrs
            .iter()
            .any(|column| column.name == name.name && column.not_null)
    {
        let message = format!("column \"{}\" is marked NOT NULL in parent table", name.name);
        return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
    }
    match relation.not_null_constraint(name.as_str()) {
        Some(row) => drop_constraint_in_tree(tx, &relation, row, DropBehavior::Restrict, only),
        None => clear_attnotnull(tx, &relation, column),
    }
}

/// Returns the expression that gives existing rows their value in a new column: the column's default or else its
/// type's. `None` means NULL.
fn new_column_default(
    scope: &StatementScope<'_>,
    new: &NewColumn,
    raw: Option<&Expr>,
) -> PgResult<Option<Analyzed>> {
    let attribute = Attribute {
        name: new.name.clone(),
        type_oid: new.type_oid,
        typmod: new.typmod,
        collation: new.collation,
        not_null: false,
        dropped: false,
        has_default: true,
        identity: 0,
        generated: 0,
        missing_value: None,
        conversion_on_read: None,
    };
    with_analyze_context(scope, |context| match raw {
        Some(raw) => analyze_default(raw, &attribute, context).map(Some),
        None => analyze_type_default(&attribute, context),
    })
}

/// Returns the attribute number of a column to be altered. Rejects system columns.
pub(crate) fn column_number(relation: &Relation, name: &Ident) -> PgResult<i16> {
    if let Some((attnum, _)) = redoubt_catalog::ddl::system_column(name.as_str()) {
        assert!(attnum < 0);
        let message = format!("cannot alter system column \"{}\"", name.name);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    relation.desc.position(name.as_str()).map(|at| at as i16 + 1).ok_or_else(|| {
        let message = format!("column \"{}\" of relation \"{}\" does not exist", name.name, relation.name);
        PgError::new(code::UNDEFINED_COLUMN, message)
    })
}
