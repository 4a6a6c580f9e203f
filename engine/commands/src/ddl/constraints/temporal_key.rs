//! WITHOUT OVERLAPS and PERIOD. A temporal key is an exclusion constraint on a GiST index that uses `&&` for the last
//! column and `=` for the others.

use super::key_constraint::KeySpec;
use redoubt_catalog::ddl::NewIndex;
use redoubt_catalog::{CatalogView, Index, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{References, ReferentialAction};
use redoubt_statement::scope::StatementScope;

/// Checks that a key's columns are suitable for WITHOUT OVERLAPS. The columns must already be known to exist.
pub(crate) fn check_temporal_key(
    catalog: &CatalogView<'_>,
    table: &Relation,
    spec: &KeySpec,
) -> PgResult<()> {
    let period = spec.columns[spec.columns.len() - 1].as_str();
    let is_range = match table.desc.position(period) {
        Some(at) => {
            let base = catalog.base_type(table.desc.attrs[at].type_oid, -1)?.0;
            matches!(catalog.require_type(base)?.row.typtype, 'r' | 'm')
        }
        None => false,
    };
    if !is_range {
        let message = format!("column \"{period}\" in WITHOUT OVERLAPS is not a range or multirange type");
        return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(spec.pos)));
    }
    if spec.columns.len() < 2 {
        return Err(PgError::new(
            code::SYNTAX_ERROR,
            "constraint using WITHOUT OVERLAPS needs at least two columns",
        ));
    }
    if spec.index.nulls_not_distinct {
        return Err(PgError::unsupported("NULLS NOT DISTINCT in a key WITHOUT OVERLAPS"));
    }
    Ok(())
}

/// Returns the exclusion operator for each column of a temporal key.
pub(crate) fn temporal_key_operators(scope: &StatementScope<'_>, index: &NewIndex) -> PgResult<Vec<Oid>> {
    let catalog = scope.catalog();
    let operator = |at: usize| {
        let class = catalog.opclass_by_oid(index.columns[at].opclass)?;
        let class = class.ok_or_else(|| PgError::internal("a key column has no operator class"))?;
        // Look the operators up by name, because GiST has no fixed strategy numbers.
        let (name, meaning) =
            if at + 1 == index.key_column_count { ("&&", "overlaps") } else { ("=", "equality") };
        for member in catalog.operators_of_family(class.opcfamily)?.iter() {
            if [member.amoplefttype, member.amoprighttype] == [class.opcintype; 2]
                && catalog.operator_by_oid(member.amopopr)?.is_some_and(|row| *row.oprname == *name)
            {
                return Ok(member.amopopr);
            }
        }
        let shown = catalog.format_type(class.opcintype, None, &scope.search_path)?;
        Err(PgError::new(
            code::UNDEFINED_OBJECT,
            format!("could not identify an {meaning} operator for type {shown}"),
        ))
    };
    (0..index.key_column_count).map(operator).collect()
}

/// Checks that either both sides of a foreign key use PERIOD or neither does. `index` is the referenced key's index, if
/// already known.
pub(crate) fn check_periods(references: &References, index: Option<&Index>) -> PgResult<()> {
    let is_temporal = index.map(|index| index.row.indisexclusion);
    let to_period =
        if references.columns.is_empty() { is_temporal } else { Some(references.references_period) };
    let message = match (references.from_period, to_period) {
        (false, Some(true)) => {
            "foreign key uses PERIOD on the referenced table but not the referencing table"
        }
        (true, Some(false)) => {
            "foreign key uses PERIOD on the referencing table but not the referenced table"
        }
        (false, _) if is_temporal == Some(true) => {
            "foreign key must use PERIOD when referencing a primary key using WITHOUT OVERLAPS"
        }
        (true, _) if index.is_some() => return check_referential_actions(references),
        _ => return Ok(()),
    };
    Err(PgError::new(code::INVALID_FOREIGN_KEY, message))
}

fn check_referential_actions(references: &References) -> PgResult<()> {
    for (event, action) in [("UPDATE", references.on_update), ("DELETE", references.on_delete)] {
        if action != ReferentialAction::NoAction {
            let message = format!("unsupported ON {event} action for foreign key constraint using PERIOD");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok(())
}
