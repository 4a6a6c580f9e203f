//! Serial columns: NOT NULL integer columns whose default is the next value of a sequence that they own.

use super::new_column::add_defaults;
use crate::ddl::sequences::sequence::{SequenceSpec, make_sequence};
use crate::ddl::tables::row_check::schema_name;
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::names::quote_qualified;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, quote_literal, types};
use redoubt_sql::tree::{Expr, ObjectName, SequenceOption, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Returns the integer type that a serial type name denotes, or `None` for other types.
///
/// # Errors
/// `0A000` for arrays of serial.
pub(crate) fn serial_type(name: &TypeName) -> PgResult<Option<Oid>> {
    if name.name.schema().is_some() || name.setof || name.pct_type {
        return Ok(None);
    }
    let found = match name.name.last_part().as_str() {
        "smallserial" | "serial2" => types::INT2,
        "serial" | "serial4" => types::INT4,
        "bigserial" | "serial8" => types::INT8,
        _ => return Ok(None),
    };
    if !name.array_bounds.is_empty() {
        let message = "array of serial is not implemented";
        return Err(PgError::new(redoubt_error::code::FEATURE_NOT_SUPPORTED, message).at(Some(name.pos)));
    }
    Ok(Some(found))
}

/// The definition of a sequence to be created and owned by a column.
pub(crate) struct OwnedSequence<'a> {
    pub oid: Option<Oid>,
    /// The column's zero-based position in the table.
    pub column_index: usize,
    /// The sequence's name, if the statement gives one.
    pub name: Option<&'a ObjectName>,
    pub options: &'a [SequenceOption],
    pub type_oid: Oid,
    /// Whether the sequence belongs to an identity column.
    pub is_for_identity: bool,
}

/// Creates the sequences and defaults of serial columns, which are given by position and type.
pub(crate) fn add_serials(
    tx: Transaction<'_>,
    table: Oid,
    serials: &[(usize, Oid)],
    oids: &[Oid],
) -> PgResult<()> {
    for (number, &(column_index, type_oid)) in serials.iter().enumerate() {
        let scope = StatementScope::current(tx)?;
        let relation = scope.relation(table)?;
        let sequence = OwnedSequence {
            oid: oids.get(number).copied(),
            column_index,
            name: None,
            options: &[],
            type_oid,
            is_for_identity: false,
        };
        let name = make_owned_sequence(&scope, &relation, &sequence)?;
        let qualified = quote_qualified(Some(&schema_name(tx, &relation)?), &name);
        let default = nextval_expr(&qualified)?;
        add_defaults(tx, table, &[(column_index, default)])?;
    }
    Ok(())
}

/// Creates a sequence owned by a column, so that it is dropped with the column, and returns its name.
pub(crate) fn make_owned_sequence(
    scope: &StatementScope<'_>,
    relation: &Relation,
    new: &OwnedSequence<'_>,
) -> PgResult<String> {
    let column = &relation.attributes[new.column_index].attname;
    new.name.map_or(Ok(()), |name| scope.check_database_qualifier(name))?;
    let schema = new.name.and_then(|name| name.schema());
    let namespace = match schema {
        Some(schema) => scope.require_schema_by_name(schema.as_str())?,
        None => relation.namespace,
    };
    let name = match new.name {
        Some(name) => name.last_part().name.to_string(),
        None => {
            scope.catalog().choose_relation_name(&relation.name, Some(column), "seq", namespace, false)?
        }
    };
    let (sequence, _) = make_sequence(
        scope,
        &SequenceSpec {
            oid: new.oid,
            namespace,
            name: &name,
            owner: relation.owner,
            persistence: relation.persistence,
            options: new.options,
            type_oid: new.type_oid,
            is_for_identity: new.is_for_identity,
        },
    )?;
    let owner = Some((relation.oid, new.column_index as i16 + 1));
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    ddl.set_sequence_owner_column(sequence, owner, new.is_for_identity)?;
    Ok(name)
}

/// Builds the expression `nextval('schema.sequence'::regclass)`.
fn nextval_expr(sequence: &str) -> PgResult<Expr> {
    redoubt_sql::parse_expression(&format!("pg_catalog.nextval({}::regclass)", quote_literal(sequence)))
}
