//! Writes a row's columns as JSON. Format 1 has an array for each property, and format 2 an object for each column.

use super::json::{JsonLayout, JsonMembers, quote_json_string};
use super::options::JsonOptions;
use crate::replication::decoding::logged_type;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, io, types};
use redoubt_statement::change_log::format::{Column, ColumnDetails, TypeNames};
use redoubt_statement::env::StatementEnv;

/// The kinds of column list within a change.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ColumnListKind {
    Row,
    Identity,
    PrimaryKey,
}

#[derive(Clone, Copy)]
enum Property {
    Name,
    Type,
    TypeOid,
    Value,
    Optional,
    Position,
    Default,
}

impl ColumnListKind {
    /// Returns the properties of this kind of list in output order, with their JSON names.
    fn properties(self, is_version_2: bool) -> &'static [(Property, &'static str)] {
        use Property::{Default, Name, Optional, Position, Type, TypeOid, Value};
        const VERSION_2_PROPERTIES: &[(Property, &str)] = &[
            (Name, "name"),
            (Type, "type"),
            (TypeOid, "typeoid"),
            (Value, "value"),
            (Optional, "optional"),
            (Position, "position"),
            (Default, "default"),
        ];
        match self {
            ColumnListKind::Row if is_version_2 => VERSION_2_PROPERTIES,
            ColumnListKind::Identity if is_version_2 => &VERSION_2_PROPERTIES[..4],
            ColumnListKind::PrimaryKey if is_version_2 => &VERSION_2_PROPERTIES[..3],
            ColumnListKind::Row => &[
                (Name, "columnnames"),
                (Type, "columntypes"),
                (TypeOid, "columntypeoids"),
                (Position, "columnpositions"),
                (Optional, "columnoptionals"),
                (Default, "columndefaults"),
                (Value, "columnvalues"),
            ],
            ColumnListKind::Identity => {
                &[(Name, "keynames"), (Type, "keytypes"), (TypeOid, "keytypeoids"), (Value, "keyvalues")]
            }
            ColumnListKind::PrimaryKey => &[(Name, "pknames"), (Type, "pktypes")],
        }
    }
}

/// Writes the columns of one table.
pub(super) struct ColumnWriter<'a> {
    pub options: &'a JsonOptions,
    pub layout: JsonLayout,
    pub columns: &'a [Column],
    pub details: &'a [ColumnDetails],
    pub env: &'a StatementEnv<'a>,
}

impl ColumnWriter<'_> {
    /// Adds a column list to a change's JSON members.
    pub(super) fn add_column_list(
        &self,
        change: &mut JsonMembers,
        part: ColumnListKind,
        row: &[Datum],
    ) -> PgResult<()> {
        let (is_version_2, layout) = (self.options.is_version_2, self.layout);
        let places = (0..row.len()).filter(|at| match part {
            ColumnListKind::Row => true,
            ColumnListKind::Identity => self.columns[*at].is_key && (is_version_2 || !row[*at].is_null()),
            ColumnListKind::PrimaryKey => self.details[*at].is_primary,
        });
        let properties =
            part.properties(is_version_2).iter().filter(|(property, _)| self.includes(*property));
        if is_version_2 {
            let object = |at| {
                let members = properties
                    .clone()
                    .map(|(property, name)| Ok((*name, self.property_json(*property, at, row)?)));
                Ok(layout.format_object(0, &JsonMembers(members.collect::<PgResult<_>>()?)))
            };
            let objects: Vec<_> = places.map(object).collect::<PgResult<_>>()?;
            let name = match part {
                ColumnListKind::Row => "columns",
                ColumnListKind::Identity => "identity",
                ColumnListKind::PrimaryKey => "pk",
            };
            change.add(name, layout.format_array(objects.into_iter()));
            return Ok(());
        }
        let mut arrays = JsonMembers::default();
        for (property, name) in properties {
            // Without types, the original wal2json leaves this array empty.
            let is_filled = self.options.include.types || !matches!(property, Property::Optional);
            let items: Vec<_> = places
                .clone()
                .filter(|_| is_filled)
                .map(|at| self.property_json(*property, at, row))
                .collect::<PgResult<_>>()?;
            arrays.add(name, layout.format_array(items.into_iter()));
        }
        match part {
            ColumnListKind::Row => change.0.extend(arrays.0),
            ColumnListKind::Identity => change.add("oldkeys", layout.format_object(3, &arrays)),
            ColumnListKind::PrimaryKey => {
                arrays.add_if(!self.options.include.types, "pktypes", || "[]");
                change.add("pk", layout.format_object(3, &arrays));
            }
        }
        Ok(())
    }

    fn includes(&self, property: Property) -> bool {
        let include = &self.options.include;
        match property {
            Property::Name | Property::Value => true,
            Property::Type => include.types,
            Property::TypeOid => include.type_oids,
            Property::Optional => include.not_null,
            Property::Position => include.column_positions,
            Property::Default => include.default,
        }
    }

    fn property_json(&self, property: Property, at: usize, row: &[Datum]) -> PgResult<String> {
        let (column, details, include) = (&self.columns[at], &self.details[at], &self.options.include);
        let base = details.base_type.as_ref().filter(|_| include.domain_data_type && include.types);
        let named = base.unwrap_or(&details.own_type);
        // For a domain, format 2 takes only the name from the base type.
        let type_oid = if self.options.is_version_2 { column.type_oid } else { named.oid };
        Ok(match property {
            Property::Name => quote_json_string(&column.name),
            Property::Type => quote_json_string(self.type_name(named)),
            Property::TypeOid => type_oid.to_string(),
            Property::Value if row[at].is_null() => "null".into(),
            Property::Value => {
                self.value_json(io::output_string(&row[at], logged_type(column), self.env)?, type_oid)
            }
            Property::Optional => details.is_nullable.to_string(),
            Property::Position => details.position.to_string(),
            Property::Default => details.default.as_deref().map_or_else(|| "null".into(), quote_json_string),
        })
    }

    fn type_name<'n>(&self, names: &'n TypeNames) -> &'n str {
        let shown =
            if self.env.search_path.contains(&names.namespace) { &names.visible } else { &names.qualified };
        let is_only_quoted =
            shown.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) == Some(&*names.name);
        if is_only_quoted || !(self.options.include.typmod || self.options.is_version_2) {
            &names.name
        } else {
            shown
        }
    }

    fn value_json(&self, text: String, type_oid: Oid) -> String {
        use types::{BOOL, BYTEA, FLOAT4, FLOAT8, INT2, INT4, INT8, NUMERIC, OID};
        match type_oid {
            INT2 | INT4 | INT8 | OID | FLOAT4 | FLOAT8 | NUMERIC if !self.options.quotes_numbers => {
                if matches!(&*text, "NaN" | "Infinity" | "-Infinity") { "null".into() } else { text }
            }
            BOOL => (text == "t").to_string(),
            BYTEA => quote_json_string(text.strip_prefix("\\x").unwrap_or(&text)),
            _ => quote_json_string(&text),
        }
    }
}
