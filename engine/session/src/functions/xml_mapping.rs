//! `table_to_xml` and related functions, which map queries, cursors, tables, schemas and databases to XML. All data is
//! read with the caller's privileges.

mod schema;

use super::{FunctionTable, session_functions, session_info};
use crate::session::Session;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::xml::{escape_attribute, identifier_to_name, push_element};
use redoubt_functions::{CallContext, Datum, Oid, io, memory, quote_identifier, types};
use redoubt_routines::routine::run_read_only_query;
use redoubt_sql::tree::FetchDirection;
use redoubt_statement::client::OutputColumn;
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "query_to_xml"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_query, OutputParts::Data);
    "query_to_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_query, OutputParts::Schema);
    "query_to_xml_and_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_query, OutputParts::Both);
    "cursor_to_xml"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_cursor, OutputParts::Data);
    "cursor_to_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_cursor, OutputParts::Schema);
    "table_to_xml"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_table, OutputParts::Data);
    "table_to_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_table, OutputParts::Schema);
    "table_to_xml_and_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_table, OutputParts::Both);
    "schema_to_xml"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_schema, OutputParts::Data);
    "schema_to_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_schema, OutputParts::Schema);
    "schema_to_xml_and_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_schema, OutputParts::Both);
    "database_to_xml"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_database, OutputParts::Data);
    "database_to_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_database, OutputParts::Schema);
    "database_to_xml_and_xmlschema"(&Session): |session, env, context, args| map_to_xml(session, env, context, args, resolve_database, OutputParts::Both);
};

/// The most memory needed to escape an XML namespace, as a multiple of its size. The same factor applies to writing the
/// escaped namespace into the tags.
const NAMESPACE_MEMORY_FACTOR: usize = 12;

#[derive(Clone, Copy, PartialEq)]
enum OutputParts {
    Data,
    Schema,
    Both,
}

struct XmlMapper<'a> {
    /// The session whose cursors can be mapped.
    session: &'a Session,
    env: &'a StatementEnv<'a>,
    context: &'a CallContext<'a>,
    database: String,
    includes_nulls: bool,
    is_table_forest: bool,
    namespace: String,
}

/// The query, cursor, table, schema or database that is mapped to XML.
struct XmlMappedObject {
    /// The XML names of the object's database, its schema and the object itself. Any of these that the object does not
    /// have is left out.
    qualified_name: Vec<String>,
    columns: Vec<(String, Oid)>,
    content: MappedContent,
}

enum MappedContent {
    Query(String),
    Cursor(String, i64),
    Members(Vec<XmlMappedObject>),
}

type ObjectResolver = fn(&XmlMapper<'_>, &[Datum]) -> PgResult<XmlMappedObject>;

fn map_to_xml(
    session: &Session,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
    find: ObjectResolver,
    parts: OutputParts,
) -> PgResult<Datum> {
    let [subject @ .., Datum::Bool(nulls), Datum::Bool(forest), Datum::Text(namespace)] = args else {
        return Err(PgError::internal("a mapping to XML lacks its options"));
    };
    memory::check_allocation(NAMESPACE_MEMORY_FACTOR * namespace.len())?;
    let (database, namespace) =
        (escape_type_name_part(&session_info(context)?.database_name), escape_attribute(namespace));
    memory::check_allocation(NAMESPACE_MEMORY_FACTOR * namespace.len())?;
    let mapping = XmlMapper {
        session,
        env,
        context,
        database,
        includes_nulls: *nulls,
        is_table_forest: *forest,
        namespace,
    };
    let (object, mut out) = (find(&mapping, subject)?, String::new());
    match parts {
        OutputParts::Data => mapping.write_data(&object, None, true, &mut out)?,
        OutputParts::Schema => out = mapping.xml_schema(&object)?,
        OutputParts::Both => {
            mapping.write_data(&object, Some(&mapping.xml_schema(&object)?), true, &mut out)?
        }
    }
    out.into_datum()
}

/// Escapes an identifier for use in an XML type name. Periods are escaped too, because they separate the parts of the
/// name.
fn escape_type_name_part(identifier: &str) -> String {
    identifier_to_name(identifier, true).replace('.', "_x002E_")
}

fn xml_columns(columns: &[OutputColumn]) -> Vec<(String, Oid)> {
    columns.iter().map(|column| (identifier_to_name(&column.name, true), column.type_oid)).collect()
}

fn resolve_query(mapping: &XmlMapper<'_>, args: &[Datum]) -> PgResult<XmlMappedObject> {
    let (text, mut columns) = (args[0].as_str()?, Vec::new());
    let describe = |found: &[OutputColumn]| {
        columns = xml_columns(found);
        false
    };
    run_read_only_query(mapping.env, mapping.context, text, describe, &mut |_| Ok(()))?;
    Ok(XmlMappedObject { qualified_name: Vec::new(), columns, content: MappedContent::Query(text.into()) })
}

fn resolve_cursor(mapping: &XmlMapper<'_>, args: &[Datum]) -> PgResult<XmlMappedObject> {
    let name = args[0].as_str()?;
    let columns = mapping.session.cursors.borrow().get(name).map(|cursor| xml_columns(&cursor.columns));
    let columns = columns.ok_or_else(|| crate::cursor::cursor_not_found_error(name))?;
    let count = if let Some(Datum::Int4(count)) = args.get(1) { *count } else { 0 };
    Ok(XmlMappedObject {
        qualified_name: Vec::new(),
        columns,
        content: MappedContent::Cursor(name.into(), count.into()),
    })
}

fn resolve_table(mapping: &XmlMapper<'_>, args: &[Datum]) -> PgResult<XmlMappedObject> {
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
    Ok(XmlMappedObject {
        qualified_name: mapping.object_path(relation.namespace, &relation.name)?,
        columns,
        ..resolve_query(mapping, &[Datum::text(text)])?
    })
}

fn resolve_schema(mapping: &XmlMapper<'_>, args: &[Datum]) -> PgResult<XmlMappedObject> {
    let name = args[0].as_str()?;
    let oid = io::input(types::REGNAMESPACE, -1, &quote_identifier(name), mapping.env)?.as_oid()?;
    let tables = format!(
        "SELECT oid FROM pg_catalog.pg_class WHERE relnamespace = {oid} AND relkind IN ('r', 'm', 'v') \
         AND pg_catalog.has_table_privilege(oid, 'SELECT') ORDER BY relname"
    );
    mapping.resolve_members(
        vec![mapping.database.clone(), escape_type_name_part(name)],
        &tables,
        resolve_table,
    )
}

fn resolve_database(mapping: &XmlMapper<'_>, _: &[Datum]) -> PgResult<XmlMappedObject> {
    let schemas = "SELECT nspname FROM pg_catalog.pg_namespace WHERE nspname !~ '^(pg_|information_schema$)' \
                   AND pg_catalog.has_schema_privilege(oid, 'USAGE') ORDER BY 1";
    mapping.resolve_members(vec![mapping.database.clone()], schemas, resolve_schema)
}

impl XmlMapper<'_> {
    fn object_path(&self, namespace: Oid, name: &str) -> PgResult<Vec<String>> {
        let schema = self
            .env
            .scope
            .catalog()
            .namespace_by_oid(namespace)?
            .map(|row| escape_type_name_part(&row.nspname));
        Ok(vec![self.database.clone(), schema.unwrap_or_default(), escape_type_name_part(name)])
    }

    fn resolve_members(
        &self,
        qualified_name: Vec<String>,
        listing: &str,
        find: ObjectResolver,
    ) -> PgResult<XmlMappedObject> {
        let rows = self.context.env.run_select(self.context, listing)?.1;
        let members = rows.iter().map(|row| find(self, row)).collect::<PgResult<_>>()?;
        Ok(XmlMappedObject { qualified_name, columns: Vec::new(), content: MappedContent::Members(members) })
    }

    fn element_name(&self, object: &XmlMappedObject) -> String {
        let nameless = if self.is_table_forest { "row" } else { "table" };
        object.qualified_name.last().map_or(nameless.into(), |name| name.replace("_x002E_", "."))
    }

    fn write_data(
        &self,
        object: &XmlMappedObject,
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
        let is_enclosed = !self.is_table_forest || matches!(object.content, MappedContent::Members(_));
        if is_enclosed {
            let location = schema.map(|_| match namespace.is_empty() {
                true => " xsi:noNamespaceSchemaLocation=\"#\"".into(),
                false => format!(" xsi:schemaLocation=\"{namespace} #\""),
            });
            *out += &format!("<{tag}{}>\n\n", location.unwrap_or_default());
        }
        out.extend(schema.into_iter().flat_map(|schema| [schema, "\n\n"]));
        let tags = if self.is_table_forest { [tag.as_str(), &name] } else { ["row"; 2] };
        match &object.content {
            MappedContent::Query(text) => {
                run_read_only_query(self.env, self.context, text, |_| true, &mut |row| {
                    self.write_row(object, tags, row, out)
                })?;
            }
            MappedContent::Cursor(name, count) => {
                let direction = FetchDirection::Forward(*count);
                self.session
                    .advance_cursor(name, direction, &mut |row, _| self.write_row(object, tags, row, out))?;
            }
            MappedContent::Members(members) => {
                for member in members {
                    self.write_data(member, None, false, out)?;
                    out.push('\n');
                }
            }
        }
        out.extend(is_enclosed.then(|| format!("</{name}>\n")));
        Ok(())
    }

    fn write_row(
        &self,
        object: &XmlMappedObject,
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
            } else if self.includes_nulls {
                out.extend(["  <", name, " xsi:nil=\"true\"/>\n"]);
            }
        }
        out.extend(["</", end, ">\n\n"]);
        Ok(())
    }
}
