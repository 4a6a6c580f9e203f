//! `table_to_xml` and related functions, which map queries, cursors, tables, schemas and databases to XML. All data is
//! read with the caller's privileges.

mod schema;

use super::{FunctionTable, session_functions, session_info};
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::xml::{escape_attribute, identifier_to_name, push_element};
use redoubt_functions::{CallContext, Datum, Oid, io, memory, quote_identifier, types};
use redoubt_routines::routine::read_query;
use redoubt_sql::tree::FetchDirection;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "query_to_xml": |env, context, args| map(env, context, args, query, Parts::Data);
    "query_to_xmlschema": |env, context, args| map(env, context, args, query, Parts::Schema);
    "query_to_xml_and_xmlschema": |env, context, args| map(env, context, args, query, Parts::Both);
    "cursor_to_xml": |env, context, args| map(env, context, args, cursor, Parts::Data);
    "cursor_to_xmlschema": |env, context, args| map(env, context, args, cursor, Parts::Schema);
    "table_to_xml": |env, context, args| map(env, context, args, table, Parts::Data);
    "table_to_xmlschema": |env, context, args| map(env, context, args, table, Parts::Schema);
    "table_to_xml_and_xmlschema": |env, context, args| map(env, context, args, table, Parts::Both);
    "schema_to_xml": |env, context, args| map(env, context, args, schema, Parts::Data);
    "schema_to_xmlschema": |env, context, args| map(env, context, args, schema, Parts::Schema);
    "schema_to_xml_and_xmlschema": |env, context, args| map(env, context, args, schema, Parts::Both);
    "database_to_xml": |env, context, args| map(env, context, args, database, Parts::Data);
    "database_to_xmlschema": |env, context, args| map(env, context, args, database, Parts::Schema);
    "database_to_xml_and_xmlschema": |env, context, args| map(env, context, args, database, Parts::Both);
};

/// The most memory needed to escape an XML namespace, as a multiple of its size. The same factor applies to writing the
/// escaped namespace into the tags.
const NAMESPACE_COPIES: usize = 12;

#[derive(Clone, Copy, PartialEq)]
enum Parts {
    Data,
    Schema,
    Both,
}

struct Mapping<'a> {
    env: &'a StatementEnv<'a>,
    context: &'a CallContext<'a>,
    database: String,
    nulls: bool,
    forest: bool,
    namespace: String,
}

/// The query, cursor, table, schema or database that is mapped to XML.
struct MappedObject {
    /// The XML names of the object's database, its schema and the object itself, where these apply.
    path: Vec<String>,
    columns: Vec<(String, Oid)>,
    content: Content,
}

enum Content {
    Query(String),
    Cursor(String, i64),
    Members(Vec<MappedObject>),
}

type Finder = fn(&Mapping<'_>, &[Datum]) -> PgResult<MappedObject>;

fn map(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
    find: Finder,
    parts: Parts,
) -> PgResult<Datum> {
    let [subject @ .., Datum::Bool(nulls), Datum::Bool(forest), Datum::Text(namespace)] = args else {
        return Err(PgError::internal("a mapping to XML lacks its options"));
    };
    memory::check_allocation(NAMESPACE_COPIES * namespace.len())?;
    let (database, namespace) =
        (name_part(&session_info(context)?.database_name), escape_attribute(namespace));
    memory::check_allocation(NAMESPACE_COPIES * namespace.len())?;
    let mapping = Mapping { env, context, database, nulls: *nulls, forest: *forest, namespace };
    let (object, mut out) = (find(&mapping, subject)?, String::new());
    match parts {
        Parts::Data => mapping.data(&object, None, true, &mut out)?,
        Parts::Schema => out = mapping.schema(&object)?,
        Parts::Both => mapping.data(&object, Some(&mapping.schema(&object)?), true, &mut out)?,
    }
    out.into_datum()
}

/// Escapes an identifier for use in an XML type name. Periods are escaped too, because they separate the parts of the
/// name.
fn name_part(identifier: &str) -> String {
    identifier_to_name(identifier, true).replace('.', "_x002E_")
}

fn xml_columns(columns: &[OutputColumn]) -> Vec<(String, Oid)> {
    columns.iter().map(|column| (identifier_to_name(&column.name, true), column.type_oid)).collect()
}

fn query(mapping: &Mapping<'_>, args: &[Datum]) -> PgResult<MappedObject> {
    let (text, mut columns) = (args[0].as_str()?, Vec::new());
    let describe = |found: &[OutputColumn]| {
        columns = xml_columns(found);
        false
    };
    read_query(mapping.env, mapping.context, text, describe, &mut |_| Ok(()))?;
    Ok(MappedObject { path: Vec::new(), columns, content: Content::Query(text.into()) })
}

fn cursor(mapping: &Mapping<'_>, args: &[Datum]) -> PgResult<MappedObject> {
    let name = args[0].as_str()?;
    let columns = Session::from_tx(mapping.env.tx)
        .cursors
        .borrow()
        .get(name)
        .map(|cursor| xml_columns(&cursor.columns));
    let columns = columns.ok_or_else(|| crate::cursor::cursor_not_found(name))?;
    let count = if let Some(Datum::Int4(count)) = args.get(1) { *count } else { 0 };
    Ok(MappedObject { path: Vec::new(), columns, content: Content::Cursor(name.into(), count.into()) })
}

fn table(mapping: &Mapping<'_>, args: &[Datum]) -> PgResult<MappedObject> {
    let oid = args[0].as_oid()?;
    let missing = || PgError::new(code::UNDEFINED_TABLE, format!("relation with OID {oid} does not exist"));
    let relation = mapping.env.scope.catalog().relation_by_oid(oid)?.ok_or_else(missing)?;
    let text = format!("TABLE {}", io::output_string(&args[0], types::REGCLASS, mapping.env)?);
    // Take the column types from the table, because a query's description replaces domains with their base types.
    let columns = relation
        .desc
        .attrs
        .iter()
        .filter(|column| !column.dropped)
        .map(|column| (identifier_to_name(&column.name, true), column.type_oid))
        .collect();
    Ok(MappedObject {
        path: mapping.path(relation.namespace, &relation.name)?,
        columns,
        ..query(mapping, &[Datum::text(text)])?
    })
}

fn schema(mapping: &Mapping<'_>, args: &[Datum]) -> PgResult<MappedObject> {
    let name = args[0].as_str()?;
    let oid = io::input(types::REGNAMESPACE, -1, &quote_identifier(name), mapping.env)?.as_oid()?;
    let tables = format!(
        "SELECT oid FROM pg_catalog.pg_class WHERE relnamespace = {oid} AND relkind IN ('r', 'm', 'v') \
         AND pg_catalog.has_table_privilege(oid, 'SELECT') ORDER BY relname"
    );
    mapping.group(vec![mapping.database.clone(), name_part(name)], &tables, table)
}

fn database(mapping: &Mapping<'_>, _: &[Datum]) -> PgResult<MappedObject> {
    let schemas = "SELECT nspname FROM pg_catalog.pg_namespace WHERE nspname !~ '^(pg_|information_schema$)' \
                   AND pg_catalog.has_schema_privilege(oid, 'USAGE') ORDER BY 1";
    mapping.group(vec![mapping.database.clone()], schemas, schema)
}

impl Mapping<'_> {
    fn path(&self, namespace: Oid, name: &str) -> PgResult<Vec<String>> {
        let schema = self.env.scope.catalog().namespace_by_oid(namespace)?.map(|row| name_part(&row.nspname));
        Ok(vec![self.database.clone(), schema.unwrap_or_default(), name_part(name)])
    }

    fn group(&self, path: Vec<String>, listing: &str, find: Finder) -> PgResult<MappedObject> {
        let rows = self.context.env.select(self.context, listing)?.1;
        let members = rows.iter().map(|row| find(self, row)).collect::<PgResult<_>>()?;
        Ok(MappedObject { path, columns: Vec::new(), content: Content::Members(members) })
    }

    fn element_name(&self, object: &MappedObject) -> String {
        let nameless = if self.forest { "row" } else { "table" };
        object.path.last().map_or(nameless.into(), |name| name.replace("_x002E_", "."))
    }

    fn data(
        &self,
        object: &MappedObject,
        schema: Option<&str>,
        is_top: bool,
        out: &mut String,
    ) -> PgResult<()> {
        let (name, namespace) = (self.element_name(object), &self.namespace);
        let mut tag = name.clone();
        if is_top {
            tag += " xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\"";
            tag.extend((!namespace.is_empty()).then(|| format!(" xmlns=\"{namespace}\"")));
        }
        let is_enclosed = !self.forest || matches!(object.content, Content::Members(_));
        if is_enclosed {
            let location = schema.map(|_| match namespace.is_empty() {
                true => " xsi:noNamespaceSchemaLocation=\"#\"".into(),
                false => format!(" xsi:schemaLocation=\"{namespace} #\""),
            });
            *out += &format!("<{tag}{}>\n\n", location.unwrap_or_default());
        }
        out.extend(schema.into_iter().flat_map(|schema| [schema, "\n\n"]));
        let tags = if self.forest { [tag.as_str(), &name] } else { ["row"; 2] };
        match &object.content {
            Content::Query(text) => {
                read_query(self.env, self.context, text, |_| true, &mut |row| {
                    self.row(object, tags, row, out)
                })?;
            }
            Content::Cursor(name, count) => {
                let direction = FetchDirection::Forward(*count);
                Session::from_tx(self.env.tx)
                    .advance_cursor(name, direction, &mut |row, _| self.row(object, tags, row, out))?;
            }
            Content::Members(members) => {
                for member in members {
                    self.data(member, None, false, out)?;
                    out.push('\n');
                }
            }
        }
        out.extend(is_enclosed.then(|| format!("</{name}>\n")));
        Ok(())
    }

    fn row(
        &self,
        object: &MappedObject,
        [start, end]: [&str; 2],
        row: &[Datum],
        out: &mut String,
    ) -> PgResult<()> {
        redoubt_functions::text::check_value_size(out.len())?;
        memory::reserve_for_growth(out.as_bytes(), out.capacity(), start.len())?;
        out.extend(["<", start, ">\n"]);
        for ((name, type_oid), value) in object.columns.iter().zip(row) {
            if !value.is_null() {
                out.push_str("  ");
                push_element(out, name, value, *type_oid, self.env)?;
                out.push('\n');
            } else if self.nulls {
                out.extend(["  <", name, " xsi:nil=\"true\"/>\n"]);
            }
        }
        out.extend(["</", end, ">\n\n"]);
        Ok(())
    }
}
