//! The initial catalog data: the rows that the system catalogs have in a new PostgreSQL database. The files are
//! described in facts/README.md.

pub(crate) mod files;

use crate::acl::AclItem;
use crate::rows::{CatalogColumns, CatalogRow, PgDepend, PgProc, PgRewrite, array_datum, element_type};
use crate::sql_bodies::sql_body;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, types as t};
use redoubt_version::PerVersion;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;

/// The OID of the language `sql` in `pg_language`.
const SQL_LANGUAGE: Oid = 14;

/// Returns this catalog's rows in a new database, in file order.
///
/// # Panics
/// If a file does not match its catalog. That is a bug, since the files are compiled into the binary.
pub fn initial_rows(catalog: &CatalogColumns) -> Vec<Vec<Datum>> {
    match parse_data_file(catalog) {
        Ok(rows) => rows,
        Err(error) => panic!("facts of {}: {}", catalog.name, error.message()),
    }
}

/// Returns a catalog's rows in a new database, as typed row structs.
///
/// # Panics
/// Same as [`initial_rows`].
pub fn typed_rows<R: CatalogRow>() -> Vec<R> {
    let typed: PgResult<Vec<R>> =
        initial_rows(&R::CATALOG.in_current_version()).iter().map(|row| R::from_datums(row)).collect();
    typed.expect("the facts have the row struct's types")
}

/// Returns the OIDs of the members of a preinstalled extension.
pub(crate) fn extension_member_oids(extension: Oid) -> Vec<Oid> {
    let rows = typed_rows::<PgDepend>();
    rows.iter().filter(|row| row.deptype == 'e' && row.refobjid == extension).map(|row| row.objid).collect()
}

/// Returns a nonzero checksum of the initial data and of the bodies of system views and functions.
pub(crate) fn initial_data_checksum() -> u64 {
    let (facts, views): (Vec<_>, Vec<_>) =
        (files::current_version_files().collect(), crate::system_views::current_sql_files().collect());
    FxBuildHasher.hash_one((facts, views, crate::sql_bodies::FUNCTION_BODIES)).max(1)
}

fn parse_data_file(catalog: &CatalogColumns) -> PgResult<Vec<Vec<Datum>>> {
    let (header, lines) = files::header_and_rows(catalog.name);
    if lines.is_empty() {
        return Ok(Vec::new());
    }
    if !header.split('\t').eq(catalog.columns.iter().map(|(name, _)| *name)) {
        return Err(PgError::internal("the header does not name the catalog's columns"));
    }
    let mut rows = Vec::with_capacity(lines.len());
    for line in lines {
        let mut row = Vec::with_capacity(catalog.columns.len());
        for (value, (_, type_oid)) in line.split('\t').zip(catalog.columns) {
            row.push(if value == "\\N" { Datum::Null } else { parse_value(&unescape(value)?, *type_oid)? });
        }
        if row.len() != catalog.columns.len() {
            return Err(PgError::internal(format!("wrong number of columns: {line}")));
        }
        if catalog.oid == PgProc::CATALOG.oid {
            fill_function_body(&mut row);
        } else if catalog.oid == PgRewrite::CATALOG.oid {
            fill_view_query(&mut row)?;
        }
        rows.push(row);
    }
    Ok(rows)
}

/// Fills in Redoubt's own body for a built-in SQL-language function.
fn fill_function_body(row: &mut [Datum]) {
    const PROLANG_POSITION: usize = 4;
    const PROSRC_COLUMN_INDEX: usize = 25;
    assert_eq!(PgProc::CATALOG.columns[PROSRC_COLUMN_INDEX].0, "prosrc");
    if let (Datum::Oid(oid), Datum::Oid(SQL_LANGUAGE)) = (&row[0], &row[PROLANG_POSITION]) {
        row[PROSRC_COLUMN_INDEX] = Datum::text(sql_body(*oid).expect("every SQL function has a body"));
    }
}

/// Fills in the query of a system view's `pg_rewrite` row, using Redoubt's own definition of the view.
fn fill_view_query(row: &mut [Datum]) -> PgResult<()> {
    const EV_CLASS_POSITION: usize = 2;
    const EV_ACTION_POSITION: usize = 7;
    assert_eq!(PgRewrite::CATALOG.columns[EV_ACTION_POSITION].0, "ev_action");
    // An UPDATE of `pg_settings` acts as SET.
    let rule = match row[1].as_str()? {
        "pg_settings_u" => Some(("new.name = old.name", "SELECT set_config(old.name, new.setting, false)")),
        "pg_settings_n" => Some(("<>", "")),
        _ => None,
    };
    if let Some((condition, action)) = rule {
        (row[EV_ACTION_POSITION - 1], row[EV_ACTION_POSITION]) =
            (Datum::text(condition), Datum::text(action));
        return Ok(());
    }
    let view = relation_name(row[EV_CLASS_POSITION].as_oid()?);
    let body = view.and_then(crate::system_views::view_query);
    row[EV_ACTION_POSITION] = Datum::text(body.ok_or_else(|| PgError::internal("a view has no query"))?);
    Ok(())
}

/// Returns the name of the built-in relation with this OID.
fn relation_name(oid: Oid) -> Option<&'static str> {
    static RELATION_NAMES: PerVersion<FxHashMap<Oid, &str>> = PerVersion::new(|| {
        let name = |line: &'static str| {
            let mut columns = line.split('\t');
            Some((columns.next()?.parse().ok()?, columns.next()?))
        };
        files::header_and_rows("pg_class").1.into_iter().filter_map(name).collect()
    });
    RELATION_NAMES.get(&oid).copied()
}

/// Decodes the backslash escapes of COPY's text format.
fn unescape(value: &str) -> PgResult<String> {
    let mut out = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        out.push(match c {
            '\\' => match chars.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('\\') => '\\',
                other => return Err(PgError::internal(format!("unknown escape {other:?}"))),
            },
            c => c,
        });
    }
    Ok(out)
}

fn parse_value(text: &str, type_oid: Oid) -> PgResult<Datum> {
    Ok(match type_oid {
        t::BOOL => Datum::Bool(text == "t"),
        t::CHAR => Datum::Char(text.bytes().next().unwrap_or(0)),
        t::INT2 => Datum::Int2(parse_number(text)?),
        t::INT4 => Datum::Int4(parse_number(text)?),
        t::INT8 => Datum::Int8(parse_number(text)?),
        t::FLOAT4 => Datum::Float4(parse_number(text)?),
        t::OID | t::XID | t::REGPROC => Datum::Oid(parse_number(text)?),
        t::NAME | t::TEXT | t::PG_NODE_TREE => Datum::text(text),
        t::ACLITEM => Datum::text(AclItem::parse(text, built_in_role_oid)?.to_string()),
        t::OIDVECTOR | t::INT2VECTOR => {
            let element = element_type(type_oid);
            let elems: PgResult<_> = text.split_whitespace().map(|item| parse_value(item, element)).collect();
            array_datum(type_oid, elems?)
        }
        t::OID_ARRAY | t::INT2_ARRAY | t::CHAR_ARRAY | t::TEXT_ARRAY | t::ACLITEM_ARRAY => {
            let element = element_type(type_oid);
            let items = split_array_items(text)?;
            let elems: PgResult<_> = items.iter().map(|item| parse_value(item, element)).collect();
            array_datum(type_oid, elems?)
        }
        other => return Err(PgError::internal(format!("no facts of type {other} are expected: {text}"))),
    })
}

fn parse_number<T: std::str::FromStr>(text: &str) -> PgResult<T> {
    text.parse().map_err(|_| PgError::internal(format!("not a number: {text}")))
}

/// Splits the text of a one-dimensional array without NULLs into its elements.
fn split_array_items(text: &str) -> PgResult<Vec<String>> {
    let inner = text
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'))
        .ok_or_else(|| PgError::internal(format!("not an array: {text}")))?;
    if inner.is_empty() {
        return Ok(Vec::new());
    }
    let mut items = vec![String::new()];
    let mut quoted = false;
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        let item = items.last_mut().expect("there is always a current item");
        match c {
            '"' => quoted = !quoted,
            '\\' => item.extend(chars.next()),
            ',' if !quoted => items.push(String::new()),
            c => item.push(c),
        }
    }
    Ok(items)
}

/// Returns the OID of a built-in role.
fn built_in_role_oid(name: &str) -> PgResult<Oid> {
    static ROLE_DATA_LINES: PerVersion<Vec<&str>> = PerVersion::new(|| files::header_and_rows("pg_authid").1);
    let found = ROLE_DATA_LINES.iter().find_map(|line| {
        let mut columns = line.split('\t');
        let oid = columns.next()?;
        (columns.next()? == name).then_some(oid)
    });
    found.map_or_else(|| Err(PgError::internal(format!("unknown role {name}"))), parse_number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RelKind;
    use crate::rows::{CATALOGS, PgAttribute, PgClass, PgNamespace};

    #[test]
    fn every_file_parses_into_its_catalog() {
        let mut count = 0;
        for catalog in CATALOGS {
            count += initial_rows(&catalog.in_current_version()).len();
        }
        assert!(count > 10_000, "{count}");
        let mut all =
            CATALOGS.iter().chain(&crate::feature_tables::SQL_CONFORMANCE_TABLES).map(|catalog| catalog.name);
        assert!(
            files::current_version_files().all(|(name, _)| all.any(|catalog| catalog == *name)),
            "they are in order of name"
        );
    }

    #[test]
    fn catalog_row_structs_match_pg_attribute() {
        let attributes: Vec<PgAttribute> = typed_rows();
        for catalog in CATALOGS {
            let found: Vec<_> = attributes
                .iter()
                .filter(|a| a.attrelid == catalog.oid && a.attnum > 0)
                .map(|a| (&*a.attname, a.atttypid))
                .collect();
            assert_eq!(found, catalog.in_current_version().columns, "{}", catalog.name);
        }
        let classes: Vec<PgClass> = typed_rows();
        for class in
            classes.iter().filter(|class| class.relkind == RelKind::Table && class.relnamespace == 11)
        {
            assert!(CATALOGS.iter().any(|catalog| catalog.oid == class.oid), "{}", class.relname);
        }
    }

    #[test]
    fn initial_acls_refer_to_roles_by_oid() {
        let schemas: Vec<PgNamespace> = typed_rows();
        let public = schemas.iter().find(|schema| &*schema.nspname == "public").unwrap();
        let acl = public.nspacl.as_ref().unwrap();
        assert_eq!(acl.0.iter().map(ToString::to_string).collect::<Vec<_>>(), ["6171=UC/6171", "=U/6171"]);
    }
}
