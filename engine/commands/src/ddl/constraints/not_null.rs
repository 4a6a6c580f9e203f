//! Named NOT NULL constraints. A column has at most one, and `attnotnull` is set exactly when it has one. Parent and
//! child constraints are matched by column, so their names may differ.
//!
//! The code for dropping, validating, renaming and attaching is shared with CHECK constraints
//! (`inherited_constraints.rs`, `inheritance.rs`).

use super::inherited_constraints::validate_constraint_in_tree;
use crate::ddl::columns::alter_column::column_number;
use crate::ddl::columns::new_column::CollectedConstraints;
use crate::ddl::objects::lookup::check_child_owner;
use crate::ddl::tables::alter_table::load_relation;
use crate::ddl::tables::inheritance::lock_children;
use crate::ddl::tables::row_check::check_no_nulls;
use redoubt_catalog::ddl::{Ddl, NewConstraint, system_column};
use redoubt_catalog::rows::{PgAttribute, PgConstraint};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{ColumnConstraintKind, ColumnDef, Ident};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

const INHERIT_HINT: &str = "You might need to make the existing constraint inheritable using ALTER TABLE ... ALTER CONSTRAINT ... INHERIT.";
const VALIDATE_HINT: &str = "You might need to validate it using ALTER TABLE ... VALIDATE CONSTRAINT.";

/// A NOT NULL constraint as declared in a statement.
#[derive(Clone, Debug)]
pub(crate) struct NotNullSpec {
    pub name: Option<Arc<str>>,
    pub column: Arc<str>,
    pub no_inherit: bool,
    pub not_valid: bool,
}

/// Whether a table's constraint is defined locally or inherited from a parent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConstraintSource {
    Local,
    Parent,
}

impl NotNullSpec {
    /// Returns an unnamed constraint with no attributes.
    pub(crate) fn unnamed(column: &Arc<str>) -> Self {
        NotNullSpec { name: None, column: column.clone(), no_inherit: false, not_valid: false }
    }

    /// Returns the specification of an existing constraint, or `None` if it is not a NOT NULL constraint.
    pub(crate) fn from_constraint(table: &Relation, row: &PgConstraint) -> Option<Self> {
        Some(NotNullSpec {
            name: Some(row.conname.clone()),
            column: table.not_null_column(row)?.attname.clone(),
            no_inherit: row.connoinherit,
            not_valid: !row.convalidated,
        })
    }

    fn resolve_column<'r>(&self, table: &'r Relation) -> PgResult<&'r PgAttribute> {
        if system_column(&self.column).is_some() {
            let message = format!("cannot add not-null constraint on system column \"{}\"", self.column);
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if self.no_inherit && table.kind == RelKind::PartitionedTable {
            let message = "not-null constraints on partitioned tables cannot be NO INHERIT";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(&table.attributes
            [column_number(table, &Ident { name: self.column.clone(), pos: 0 })? as usize - 1])
    }

    /// Merges another NOT NULL declaration for the same column into this one. If they disagree on NO INHERIT,
    /// `conflict` is the wording for the two declarations in the error message.
    fn merge(&mut self, other: NotNullSpec, conflict: &str) -> PgResult<()> {
        let message = match (&self.name, &other.name) {
            _ if self.no_inherit != other.no_inherit => {
                format!("conflicting NO INHERIT {conflict} on column \"{}\"", self.column)
            }
            (Some(own), Some(other)) if own != other => {
                format!("conflicting not-null constraint names \"{own}\" and \"{other}\"")
            }
            _ => {
                self.name = self.name.take().or(other.name);
                return Ok(());
            }
        };
        Err(PgError::new(code::SYNTAX_ERROR, message))
    }
}

/// Returns the NOT NULL constraint that a column definition declares or implies.
pub(crate) fn not_null_from_column_def(column: &ColumnDef, is_serial: bool) -> PgResult<Option<NotNullSpec>> {
    let plain = || NotNullSpec::unnamed(&column.name.name);
    let mut found = is_serial.then(plain);
    for constraint in &column.constraints {
        let spec = match constraint.kind {
            ColumnConstraintKind::NotNull => NotNullSpec {
                name: constraint.name.as_ref().map(|name| name.name.clone()),
                no_inherit: constraint.attributes.no_inherit,
                ..plain()
            },
            ColumnConstraintKind::PrimaryKey(_) | ColumnConstraintKind::Identity { .. } => plain(),
            _ => continue,
        };
        match &mut found {
            Some(known) => known.merge(spec, "declarations for not-null constraints")?,
            None => found = Some(spec),
        }
    }
    Ok(found)
}

/// Creates a new table's NOT NULL constraints: those declared, those implied by its primary key, and those inherited.
pub(crate) fn define_not_nulls(
    tx: Transaction<'_>,
    table: Oid,
    constraints: &CollectedConstraints,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let (ddl, table) = (Ddl::new(scope.store(), &scope.search_path), scope.relation(table)?);
    let in_key = constraints.keys.iter().filter(|key| key.is_primary).flat_map(|key| &key.columns);
    // Unknown columns are reported when the key is created.
    let in_key = in_key.filter(|column| table.desc.position(column.as_str()).is_some());
    let mut specs: Vec<NotNullSpec> = Vec::new();
    for spec in
        constraints.not_nulls.iter().cloned().chain(in_key.map(|column| NotNullSpec::unnamed(&column.name)))
    {
        match specs.iter_mut().find(|known| known.column == spec.column) {
            Some(known) => known.merge(spec, "declaration for not-null constraint")?,
            None => specs.push(NotNullSpec { not_valid: false, ..spec }),
        }
    }
    for spec in &specs {
        let parents = ddl.inherited_not_null_names(&table, &spec.column)?.len();
        if spec.no_inherit && parents > 0 {
            let message =
                format!("cannot define not-null constraint with NO INHERIT on column \"{}\"", spec.column);
            return Err(PgError::new(code::DATATYPE_MISMATCH, message)
                .detail("The column has an inherited not-null constraint."));
        }
        store_not_null(tx, &table, spec, ConstraintSource::Local, parents as i32)?;
    }
    for column in table.attributes.iter().filter(|column| column.attnotnull) {
        if specs.iter().all(|spec| spec.column != column.attname) {
            ddl.create_constraint(&ddl.implied_not_null(&table, column)?)?;
        }
    }
    Ok(())
}

/// Stores the constraint and sets the column's `attnotnull`. Returns the specification with the name filled in.
fn store_not_null(
    tx: Transaction<'_>,
    table: &Relation,
    spec: &NotNullSpec,
    origin: ConstraintSource,
    inherited_count: i32,
) -> PgResult<NotNullSpec> {
    let scope = StatementScope::current(tx)?;
    let (ddl, column) = (Ddl::new(scope.store(), &scope.search_path), spec.resolve_column(table)?);
    let new = NewConstraint {
        no_inherit: spec.no_inherit,
        validated: !spec.not_valid,
        is_local: origin == ConstraintSource::Local,
        inherited_count,
        ..ddl.new_not_null(table, column, spec.name.clone())?
    };
    ddl.create_constraint(&new)?;
    if !column.attnotnull {
        ddl.change_column(table.oid, column.attnum, |row| row.attnotnull = true)?;
    }
    Ok(NotNullSpec { name: Some(new.name), ..spec.clone() })
}

/// Adds a NOT NULL constraint to one table, without its descendants. The caller must check the table's rows, and call
/// [`propagate_not_null`] with the result.
pub(crate) fn store_local_not_null(
    tx: Transaction<'_>,
    table: Oid,
    spec: &NotNullSpec,
) -> PgResult<NotNullSpec> {
    store_not_null(tx, &*load_relation(tx, table)?, spec, ConstraintSource::Local, 0)
}

/// Adds a table's new constraint to its descendants.
pub(crate) fn propagate_not_null(tx: Transaction<'_>, table: Oid, spec: &NotNullSpec) -> PgResult<()> {
    if spec.no_inherit {
        return Ok(());
    }
    lock_children(tx, table)?
        .iter()
        .try_for_each(|child| add_not_null_recursively(tx, child.oid, spec, ConstraintSource::Parent))
}

/// Implements `ADD CONSTRAINT ... NOT NULL`.
pub(crate) fn add_not_null(tx: Transaction<'_>, table: Oid, spec: &NotNullSpec, only: bool) -> PgResult<()> {
    let is_new = load_relation(tx, table)?.not_null_constraint(&spec.column).is_none();
    if only && is_new && !spec.no_inherit && !lock_children(tx, table)?.is_empty() {
        return Err(must_add_to_children_error());
    }
    add_not_null_recursively(tx, table, spec, ConstraintSource::Local)
}

fn add_not_null_recursively(
    tx: Transaction<'_>,
    table: Oid,
    spec: &NotNullSpec,
    origin: ConstraintSource,
) -> PgResult<()> {
    check_child_owner(tx, table)?;
    let table = load_relation(tx, table)?;
    let attnum = spec.resolve_column(&table)?.attnum;
    let Some(old) = table.not_null_constraint(&spec.column) else {
        if !spec.not_valid && !table.is_never_null(attnum) {
            check_no_nulls(tx, &table, &spec.column)?;
        }
        let stored = store_not_null(tx, &table, spec, origin, i32::from(origin == ConstraintSource::Parent))?;
        return propagate_not_null(tx, table.oid, &stored);
    };
    if old.connoinherit != spec.no_inherit {
        return Err(
            no_inherit_mismatch_error(code::OBJECT_NOT_IN_PREREQUISITE_STATE, &table, old).hint(INHERIT_HINT)
        );
    }
    if !spec.not_valid {
        check_not_null_is_valid(&table, &spec.column)?;
    }
    if let Some(name) =
        spec.name.as_ref().filter(|name| origin == ConstraintSource::Local && **name != old.conname)
    {
        let message = format!(
            "cannot create not-null constraint \"{name}\" on column \"{}\" of table \"{}\"",
            spec.column, table.name
        );
        let detail =
            format!("A not-null constraint named \"{}\" already exists for this column.", old.conname);
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(detail));
    }
    record_constraint_source(tx, old, origin)
}

fn record_constraint_source(
    tx: Transaction<'_>,
    row: &PgConstraint,
    origin: ConstraintSource,
) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).change_constraint(row.oid, |row| match origin {
        ConstraintSource::Local => row.conislocal = true,
        ConstraintSource::Parent => row.coninhcount += 1,
    })
}

/// Implements SET NOT NULL. With ONLY on a parent table, the constraint is NO INHERIT.
pub(crate) fn set_not_null(tx: Transaction<'_>, table: Oid, column: &Ident, only: bool) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    column_number(&relation, column)?;
    let no_inherit = only && !lock_children(tx, table)?.is_empty();
    if no_inherit
        && relation.kind == RelKind::PartitionedTable
        && relation.not_null_constraint(column.as_str()).is_none()
    {
        return Err(must_add_to_children_error().hint("Do not specify the ONLY keyword."));
    }
    set_not_null_recursively(
        tx,
        table,
        &NotNullSpec { no_inherit, ..NotNullSpec::unnamed(&column.name) },
        ConstraintSource::Local,
        only,
    )
}

/// Sets NOT NULL on a table and its descendants. Unlike [`add_not_null_recursively`], it validates a constraint that
/// already exists.
fn set_not_null_recursively(
    tx: Transaction<'_>,
    table: Oid,
    spec: &NotNullSpec,
    origin: ConstraintSource,
    only: bool,
) -> PgResult<()> {
    check_child_owner(tx, table)?;
    let table = load_relation(tx, table)?;
    if let Some(old) = table.not_null_constraint(&spec.column) {
        if old.connoinherit && !only {
            return Err(no_inherit_mismatch_error(code::FEATURE_NOT_SUPPORTED, &table, old));
        }
        record_constraint_source(tx, old, origin)?;
        return validate_constraint_in_tree(
            tx,
            table.oid,
            &Ident { name: old.conname.clone(), pos: 0 },
            only,
        );
    }
    check_no_nulls(tx, &table, &spec.column)?;
    let stored = store_not_null(tx, &table, spec, origin, i32::from(origin == ConstraintSource::Parent))?;
    if only {
        return Ok(());
    }
    lock_children(tx, table.oid)?.iter().try_for_each(|child| {
        set_not_null_recursively(tx, child.oid, &stored, ConstraintSource::Parent, false)
    })
}

/// Implements `ALTER CONSTRAINT ... INHERIT` and `NO INHERIT`.
pub(crate) fn set_inheritance(
    tx: Transaction<'_>,
    table: &Relation,
    row: &PgConstraint,
    no_inherit: bool,
) -> PgResult<()> {
    let (name, of) = (&row.conname, &table.name);
    let Some(column) = table.not_null_column(row) else {
        let message = format!("constraint \"{name}\" of relation \"{of}\" is not a not-null constraint");
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    };
    if no_inherit && table.kind == RelKind::PartitionedTable {
        let message =
            format!("not-null constraint \"{name}\" on partitioned table \"{of}\" cannot be NO INHERIT");
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if no_inherit && row.coninhcount > 0 {
        let message = format!("cannot alter inherited constraint \"{name}\" on relation \"{of}\"");
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    if no_inherit == row.connoinherit {
        return Ok(());
    }
    let children = lock_children(tx, table.oid)?;
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.change_constraint(row.oid, |row| row.connoinherit = no_inherit)?;
    let spec = NotNullSpec { name: Some(name.clone()), ..NotNullSpec::unnamed(&column.attname) };
    for child in children {
        if !no_inherit {
            set_not_null_recursively(tx, child.oid, &spec, ConstraintSource::Parent, false)?;
        } else if let Some(own) = scope.relation(child.oid)?.not_null_constraint(&spec.column) {
            ddl.change_constraint(own.oid, |own| {
                (own.coninhcount, own.conislocal) = (own.coninhcount - 1, true)
            })?;
        }
    }
    Ok(())
}

/// Fails if the column's NOT NULL constraint is NOT VALID.
pub(crate) fn check_not_null_is_valid(table: &Relation, column: &str) -> PgResult<()> {
    let Some(row) = table.not_null_constraint(column).filter(|row| !row.convalidated) else { return Ok(()) };
    let message =
        format!("incompatible NOT VALID constraint \"{}\" on relation \"{}\"", row.conname, table.name);
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(VALIDATE_HINT))
}

/// Fails if the column's NOT NULL constraint is NO INHERIT or NOT VALID, and so cannot support a primary key.
pub(crate) fn check_supports_primary_key(table: &Relation, column: &str) -> PgResult<()> {
    let (name, mark, hint) = match table.not_null_constraint(column) {
        Some(row) if row.connoinherit => (&row.conname, "NO INHERIT", INHERIT_HINT),
        Some(row) if !row.convalidated => (&row.conname, "NOT VALID", VALIDATE_HINT),
        _ => return Ok(()),
    };
    let message = format!("cannot create primary key on column \"{column}\"");
    let detail = format!(
        "The constraint \"{name}\" on column \"{column}\" of table \"{}\", marked {mark}, is incompatible with a primary key.",
        table.name
    );
    Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).detail(detail).hint(hint))
}

/// Checks that the key columns are already NOT NULL in a table's children. This is required when a primary key is added
/// to the parent with ONLY.
pub(crate) fn check_children_support_primary_key(
    tx: Transaction<'_>,
    table: Oid,
    columns: &[Ident],
) -> PgResult<()> {
    let table = load_relation(tx, table)?;
    for column in
        columns.iter().map(Ident::as_str).filter(|column| table.not_null_constraint(column).is_none())
    {
        for child in lock_children(tx, table.oid)? {
            if child.not_null_constraint(column).is_none() {
                let message =
                    format!("column \"{column}\" of table \"{}\" is not marked NOT NULL", child.name);
                return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
            }
            check_supports_primary_key(&child, column)?;
        }
    }
    Ok(())
}

/// Clears `attnotnull`. Fails if the column is in a primary key or replica identity index, or is an identity column.
pub(crate) fn clear_attnotnull(tx: Transaction<'_>, table: &Relation, column: &PgAttribute) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    for index in scope.catalog().relation_indexes(table)? {
        let purpose = match &index.row {
            row if row.indisprimary => "a primary key",
            row if row.indisreplident => "index used as replica identity",
            _ => continue,
        };
        if index.columns[..index.key_column_count].iter().any(|key| key.attnum == column.attnum) {
            let message = format!("column \"{}\" is in {purpose}", column.attname);
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
    }
    if column.attidentity != '\0' {
        let message =
            format!("column \"{}\" of relation \"{}\" is an identity column", column.attname, table.name);
        return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ddl::new(scope.store(), &scope.search_path)
        .change_column(table.oid, column.attnum, |row| row.attnotnull = false)
}

fn must_add_to_children_error() -> PgError {
    PgError::new(code::INVALID_TABLE_DEFINITION, "constraint must be added to child tables too")
}

fn no_inherit_mismatch_error(code: SqlState, table: &Relation, row: &PgConstraint) -> PgError {
    let message = format!(
        "cannot change NO INHERIT status of NOT NULL constraint \"{}\" on relation \"{}\"",
        row.conname, table.name
    );
    PgError::new(code, message)
}
