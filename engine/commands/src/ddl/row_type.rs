//! What hangs on the row type of a table: columns of other tables, whose values are whole rows of it
//! (PostgreSQL's `find_composite_type_dependencies` and `CheckAttributeType`).

use redoubt_catalog::Relation;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;

/// Refuses to change the rows of a table that are stored in columns of other tables, too.
///
/// # Errors
/// `0A000` when there is such a column, also of an array of rows, or of a domain over them.
pub(super) fn check_rows_stored_nowhere_else(scope: &StatementScope<'_>, table: &Relation) -> PgResult<()> {
    let Some((other, attnum)) = stored_columns(scope, table)?.into_iter().next() else { return Ok(()) };
    let (what, used) = (
        redoubt_statement::object_names::kind_word(table.kind),
        if table.kind == 'c' { "it" } else { "its row type" },
    );
    let column = &other.attributes[attnum as usize - 1].attname;
    let message = format!(
        "cannot alter {what} \"{}\" because column \"{}.{column}\" uses {used}",
        table.name, other.name
    );
    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
}

/// The columns of tables whose values are, or contain, rows of `table`.
pub(super) fn stored_columns(
    scope: &StatementScope<'_>,
    table: &Relation,
) -> PgResult<Vec<(std::sync::Arc<Relation>, i16)>> {
    let (ddl, mut open) =
        (Ddl::new(scope.store(), &scope.path), vec![ObjectAddress::type_(table.class.reltype)]);
    let (mut seen, mut found) = (std::collections::HashSet::from([0]), Vec::new());
    while let Some(object) = open.pop() {
        match object.class {
            class::TYPE if seen.insert(object.object) => {
                open.extend(ddl.dependents_of(object)?.iter().rev().map(|row| ObjectAddress {
                    class: row.classid,
                    object: row.objid,
                    sub: row.objsubid,
                }))
            }
            class::RELATION if object.sub > 0 => {
                let other = scope.relation(object.object)?;
                open.push(ObjectAddress::type_(other.class.reltype));
                found.extend(matches!(other.kind, 'r' | 'm' | 'p').then_some((other, object.sub as i16)));
            }
            _ => {}
        }
    }
    Ok(found)
}

/// Refuses a column whose type holds rows of its own table.
///
/// # Errors
/// `42P16`.
pub(super) fn check_no_member_of_itself(
    scope: &StatementScope<'_>,
    table: &Relation,
    type_oid: Oid,
) -> PgResult<()> {
    let catalog = scope.catalog();
    let mut types = vec![type_oid];
    let mut done = 0;
    while let Some(one) = types.get(done).copied() {
        done += 1;
        if one == table.class.reltype && one != 0 {
            let shown = catalog.format_type(one, None, &scope.path)?;
            let message = format!("composite type {shown} cannot be made a member of itself");
            return Err(PgError::new(code::INVALID_TABLE_DEFINITION, message));
        }
        let base = catalog.base_type(one, -1)?.0;
        let mut inner = vec![base];
        inner.extend(catalog.array_element(base)?);
        inner.extend(catalog.range_type(base)?.map(|range| range.subtype));
        if let Some(found) = catalog.type_by_oid(base)?
            && found.row.typrelid != 0
            && let Some(relation) = catalog.relation_by_oid(found.row.typrelid)?
        {
            let live = relation.attributes.iter().filter(|row| !row.attisdropped);
            inner.extend(live.map(|row| row.atttypid));
        }
        for other in inner {
            if !types.contains(&other) {
                types.push(other);
            }
        }
    }
    Ok(())
}
