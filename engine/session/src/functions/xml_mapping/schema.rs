//! Generates the XML Schema of a mapped object.

use super::{MappedContent, XmlMappedObject, XmlMapper};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Env, Oid, types};

const DATE_PATTERN: &str = r"\p{Nd}{4}-\p{Nd}{2}-\p{Nd}{2}";
const TIME_PATTERN: &str = r"\p{Nd}{2}:\p{Nd}{2}:\p{Nd}{2}(.\p{Nd}+)?";
const TIME_ZONE_PATTERN: &str = r"(\+|-)\p{Nd}{2}:\p{Nd}{2}";
const UNBOUNDED_OCCURS_ATTRIBUTES: &str = " minOccurs=\"0\" maxOccurs=\"unbounded\"";

impl XmlMapper<'_> {
    pub(super) fn xml_schema(&self, object: &XmlMappedObject) -> PgResult<String> {
        let mut out = String::from("<xsd:schema\n    xmlns:xsd=\"http://www.w3.org/2001/XMLSchema\"");
        if !self.namespace.is_empty() {
            out += &format!(
                "\n    targetNamespace=\"{}\"\n    elementFormDefault=\"qualified\"",
                self.namespace
            );
        }
        out += ">\n\n";
        out += &self.column_type_definitions(object)?;
        let own = self.object_type_name(object);
        if let MappedContent::Members(members) = &object.content {
            let (group, occurs) = if self.is_table_forest && object.qualified_name.len() > 1 {
                ("sequence", UNBOUNDED_OCCURS_ATTRIBUTES)
            } else {
                ("all", "")
            };
            let each = members.iter().map(|member| {
                element_tag_start(&self.element_name(member), &self.object_type_name(member), occurs) + "/>"
            });
            out += &complex_type(&format!("name=\"{own}\""), group, each);
        } else {
            let row_type = dotted_name("RowType", &object.qualified_name);
            let occurs = if self.includes_nulls { " nillable=\"true\"" } else { " minOccurs=\"0\"" };
            let each = object.columns.iter().map(|(name, oid)| {
                Ok(element_tag_start(name, &self.type_name(*oid, -1)?, occurs) + "></xsd:element>")
            });
            out += &complex_type(
                &format!("name=\"{row_type}\""),
                "sequence",
                each.collect::<PgResult<Vec<_>>>()?,
            );
            if !self.is_table_forest {
                out += &complex_type(
                    &format!("name=\"{own}\""),
                    "sequence",
                    [element_tag_start("row", &row_type, UNBOUNDED_OCCURS_ATTRIBUTES) + "/>"],
                );
            }
        }
        Ok(out + &element_tag_start(&self.element_name(object), &own, "") + "/>\n\n</xsd:schema>")
    }

    fn object_type_name(&self, object: &XmlMappedObject) -> String {
        let kind = match object.qualified_name.len() {
            1 => "CatalogType",
            2 => "SchemaType",
            _ if self.is_table_forest => "RowType",
            _ => "TableType",
        };
        dotted_name(kind, &object.qualified_name)
    }

    /// Returns the XML Schema definitions of the object's column types, each once. For any of those types that are
    /// domains, the definitions of their base types follow.
    fn column_type_definitions(&self, object: &XmlMappedObject) -> PgResult<String> {
        let (mut pending, mut used) = (vec![object], Vec::new());
        while let Some(object) = pending.pop() {
            used.extend(object.columns.iter().map(|(_, oid)| *oid));
            if let MappedContent::Members(members) = &object.content {
                pending.extend(members.iter().rev());
            }
        }
        let bases = used.iter().map(|oid| Ok(self.env.scope.catalog().base_type(*oid, -1)?.0));
        used.extend(bases.collect::<PgResult<Vec<_>>>()?);
        let mut seen = std::collections::HashSet::new();
        used.into_iter().filter(|oid| seen.insert(*oid)).map(|oid| self.type_definition(oid)).collect()
    }

    fn type_definition(&self, oid: Oid) -> PgResult<String> {
        let restriction = |base: &str, body: &str| {
            format!("  <xsd:restriction base=\"xsd:{base}\">{body}</xsd:restriction>\n")
        };
        let facet = |name: &str, value: String| format!("\n    <xsd:{name} value=\"{value}\"/>");
        let integer = |base, max: i64| {
            restriction(
                base,
                &(facet("maxInclusive", max.to_string())
                    + &facet("minInclusive", (!max).to_string())
                    + "\n  "),
            )
        };
        let pattern = |base, parts: &[&str]| restriction(base, &(facet("pattern", parts.concat()) + "\n  "));
        let body = match oid {
            types::XML => {
                let any = format!(
                    "<xsd:any name=\"element\"{UNBOUNDED_OCCURS_ATTRIBUTES} processContents=\"skip\"/>"
                );
                return Ok(complex_type("mixed=\"true\"", "sequence", [any]));
            }
            types::TEXT | types::VARCHAR | types::BPCHAR => restriction("string", "\n  "),
            types::BYTEA => restriction(&format!("{}Binary", self.env.text_parameter("xmlbinary")?), "\n  "),
            types::INT2 => integer("short", i16::MAX.into()),
            types::INT4 => integer("int", i32::MAX.into()),
            types::INT8 => integer("long", i64::MAX),
            types::FLOAT4 => restriction("float", ""),
            types::FLOAT8 => restriction("double", ""),
            types::BOOL => restriction("boolean", ""),
            types::DATE => pattern("date", &[DATE_PATTERN]),
            types::TIME => pattern("time", &[TIME_PATTERN]),
            types::TIMETZ => pattern("time", &[TIME_PATTERN, TIME_ZONE_PATTERN]),
            types::TIMESTAMP => pattern("dateTime", &[DATE_PATTERN, "T", TIME_PATTERN]),
            types::TIMESTAMPTZ => pattern("dateTime", &[DATE_PATTERN, "T", TIME_PATTERN, TIME_ZONE_PATTERN]),
            _ => match self.env.scope.catalog().base_type(oid, -1)? {
                (base, _) if base == oid => String::new(),
                (base, typmod) => {
                    format!("  <xsd:restriction base=\"{}\"/>\n", self.type_name(base, typmod)?)
                }
            },
        };
        Ok(format!("<xsd:simpleType name=\"{}\">\n{body}</xsd:simpleType>\n\n", self.type_name(oid, -1)?))
    }

    fn type_name(&self, oid: Oid, typmod: i32) -> PgResult<String> {
        let name = match oid {
            types::BPCHAR => "CHAR",
            types::VARCHAR => "VARCHAR",
            types::NUMERIC => "NUMERIC",
            types::INT2 => "SMALLINT",
            types::INT4 => "INTEGER",
            types::INT8 => "BIGINT",
            types::FLOAT4 => "REAL",
            types::FLOAT8 => "DOUBLE",
            types::BOOL => "BOOLEAN",
            types::DATE => "DATE",
            types::TIME => "TIME",
            types::TIMETZ => "TIME_WTZ",
            types::TIMESTAMP => "TIMESTAMP",
            types::TIMESTAMPTZ => "TIMESTAMP_WTZ",
            types::XML => "XML",
            _ => {
                let row = self
                    .env
                    .scope
                    .catalog()
                    .type_by_oid(oid)?
                    .ok_or_else(|| PgError::internal("a column's type has gone"))?;
                return Ok(dotted_name(
                    if row.typtype == 'd' { "Domain" } else { "UDT" },
                    &self.object_path(row.typnamespace, &row.typname)?,
                ));
            }
        };
        let written = self.env.type_name(oid, typmod)?;
        let modifiers = written.split(['(', ',', ')']).filter(|part| part.parse::<i32>().is_ok());
        Ok(modifiers.fold(name.to_owned(), |name, modifier| name + "_" + modifier))
    }
}

fn dotted_name(kind: &str, path: &[String]) -> String {
    path.iter().fold(kind.to_owned(), |name, part| name + "." + part)
}

/// Returns the start of an `xsd:element` tag, without the closing bracket.
fn element_tag_start(name: &str, type_name: &str, occurs: &str) -> String {
    format!("<xsd:element name=\"{name}\" type=\"{type_name}\"{occurs}")
}

fn complex_type(attribute: &str, group: &str, members: impl IntoIterator<Item = String>) -> String {
    let members = members.into_iter().fold(String::new(), |all, member| all + "    " + &member + "\n");
    format!(
        "<xsd:complexType {attribute}>\n  <xsd:{group}>\n{members}  </xsd:{group}>\n</xsd:complexType>\n\n"
    )
}
