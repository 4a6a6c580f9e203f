//! Human-readable object descriptions, as used in dependency messages and by `pg_describe_object`.

use super::{Ddl, ObjectAddress, class};
use crate::RelKind;
use crate::index_oids as index;
use crate::names::quote_identifier;
use crate::rows::{
    CatalogRow, PgAttrdef, PgCast, PgOpclass, PgOperator, PgOpfamily, PgPolicy, PgRewrite, PgTransform,
    PgTrigger,
};
use crate::store::Store;
use crate::system::system_catalog;
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};

/// Describes a catalog whose objects have names: what messages call such an object, and which columns name it.
pub(super) struct ClassNamingInfo {
    pub(super) class: Oid,
    pub(super) kind_name: &'static str,
    /// The catalog column that holds an object's name.
    pub(super) name_column: &'static str,
    /// The catalog column that holds an object's schema, if objects of this class have one.
    pub(super) schema_column: Option<&'static str>,
}

/// Returns what messages call the objects of a class, and which catalog columns hold their name. Returns `None` if the
/// class is not in `NAMED_CLASSES`.
pub(super) fn class_naming_info(class: Oid) -> Option<&'static ClassNamingInfo> {
    NAMED_CLASSES.iter().find(|named| named.class == class)
}

macro_rules! named {
    ($($class:ident, $word:literal, $name:literal $(, $schema:literal)?;)*) => {
        &[$(ClassNamingInfo { class: class::$class, kind_name: $word, name_column: $name, schema_column: named!(@ $($schema)?) },)*]
    };
    (@ $schema:literal) => { Some($schema) };
    (@) => { None };
}

static NAMED_CLASSES: &[ClassNamingInfo] = named! {
    ROLE, "role", "rolname";
    DATABASE, "database", "datname";
    TABLESPACE, "tablespace", "spcname";
    PARAMETER_ACL, "parameter", "parname";
    NAMESPACE, "schema", "nspname";
    LANGUAGE, "language", "lanname";
    ACCESS_METHOD, "access method", "amname";
    EXTENSION, "extension", "extname";
    EVENT_TRIGGER, "event trigger", "evtname";
    FOREIGN_DATA_WRAPPER, "foreign-data wrapper", "fdwname";
    FOREIGN_SERVER, "server", "srvname";
    PUBLICATION, "publication", "pubname";
    SUBSCRIPTION, "subscription", "subname";
    CONVERSION, "conversion", "conname", "connamespace";
    COLLATION, "collation", "collname", "collnamespace";
    STATISTIC_EXT, "statistics object", "stxname", "stxnamespace";
    TS_PARSER, "text search parser", "prsname", "prsnamespace";
    TS_DICT, "text search dictionary", "dictname", "dictnamespace";
    TS_TEMPLATE, "text search template", "tmplname", "tmplnamespace";
    TS_CONFIG, "text search configuration", "cfgname", "cfgnamespace";
    PROC, "function", "proname", "pronamespace";
    OPERATOR, "operator", "oprname", "oprnamespace";
    OPCLASS, "operator class", "opcname", "opcnamespace";
    OPFAMILY, "operator family", "opfname", "opfnamespace";
    REWRITE, "rule", "rulename";
    TRIGGER, "trigger", "tgname";
    POLICY, "policy", "polname";
};

impl Ddl<'_> {
    /// Returns a human-readable description of the object.
    ///
    /// # Errors
    /// Same as [`CatalogView::describe_object`].
    pub fn describe(&self, object: ObjectAddress) -> PgResult<String> {
        self.catalog_view().describe_object(object, self.search_path)
    }
}

impl CatalogView<'_> {
    /// Returns the name of a column, which may be a system column.
    pub(super) fn column_name_by_number(
        &self,
        relation: &crate::Relation,
        number: i32,
    ) -> PgResult<Option<String>> {
        let system = if number < 0 { self.system_columns(relation.oid)? } else { Vec::new() };
        let column = system.iter().chain(&relation.attributes).find(|row| i32::from(row.attnum) == number);
        Ok(column.map(|row| row.attname.to_string()))
    }

    /// Returns a human-readable description of the object: `table s.t`, `column a of table t`, `function f(integer)`.
    /// Names are schema-qualified unless they are visible in the search path `path`.
    ///
    /// # Errors
    /// `XX000` if the object does not exist or its class is unknown. Also fails if a catalog page cannot be read.
    pub fn describe_object(&self, object: ObjectAddress, path: &[Oid]) -> PgResult<String> {
        let oid = object.object;
        Ok(match object.class {
            class::RELATION if object.sub_id != 0 => {
                let relation = self.required_relation(oid)?;
                let name = self.column_name_by_number(&relation, object.sub_id)?;
                let name = name.ok_or_else(|| lookup_failed_error("attribute", oid))?;
                format!("column {name} of {}", self.describe_relation(oid, path)?)
            }
            class::RELATION => self.describe_relation(oid, path)?,
            class::TYPE => format!("type {}", self.format_type(oid, None, path)?),
            class::PROC => {
                let row = self.proc_by_oid(oid)?.ok_or_else(|| lookup_failed_error("function", oid))?;
                format!("function {}", self.function_signature(&row, path)?)
            }
            class::CONSTRAINT => self.describe_constraint(oid, path)?,
            class::ATTRDEF => {
                let row: PgAttrdef = self.required_row(index::ATTRDEF_OID, oid)?;
                let column = ObjectAddress::column(row.adrelid, row.adnum);
                format!("default value for {}", self.describe_object(column, path)?)
            }
            class::REWRITE => {
                let row: PgRewrite = self.required_row(index::REWRITE_OID, oid)?;
                format!("rule {} on {}", row.rulename, self.describe_relation(row.ev_class, path)?)
            }
            class::TRIGGER => {
                let row: PgTrigger = self.required_row(index::TRIGGER_OID, oid)?;
                format!("trigger {} on {}", row.tgname, self.describe_relation(row.tgrelid, path)?)
            }
            class::POLICY => {
                let row: PgPolicy = self.required_row(index::POLICY_OID, oid)?;
                format!("policy {} on {}", row.polname, self.describe_relation(row.polrelid, path)?)
            }
            class::MEMBERSHIP => self.describe_membership(oid)?,
            class::DEFAULT_ACL => self.describe_default_acl(oid)?,
            class::CAST => {
                let row: PgCast = self.required_row(index::CAST_OID, oid)?;
                let source = self.format_type(row.castsource, None, path)?;
                format!("cast from {source} to {}", self.format_type(row.casttarget, None, path)?)
            }
            class::TRANSFORM => self.describe_transform(oid, path)?,
            class::OPERATOR => format!("operator {}", self.operator_signature(oid, path)?),
            class::OPCLASS => {
                let row: PgOpclass = self.required_row(index::OPCLASS_OID, oid)?;
                self.describe_opclass_or_family("class", row.opcnamespace, &row.opcname, row.opcmethod, path)?
            }
            class::OPFAMILY => {
                let row: PgOpfamily = self.required_row(index::OPFAMILY_OID, oid)?;
                self.describe_opclass_or_family(
                    "family",
                    row.opfnamespace,
                    &row.opfname,
                    row.opfmethod,
                    path,
                )?
            }
            class::AMOP | class::AMPROC => self.describe_family_member(object, path)?,
            class::USER_MAPPING | class::PUBLICATION_REL | class::PUBLICATION_NAMESPACE => {
                self.describe_user_mapping_or_pub_member(object, path)?
            }
            class::LARGE_OBJECT => format!("large object {oid}"),
            _ => self.describe_named_object(object, path)?,
        })
    }

    fn describe_default_acl(&self, oid: Oid) -> PgResult<String> {
        const DEFAULT_ACL_OID_INDEX: Oid = 828;
        let row: crate::rows::PgDefaultAcl = self.required_row(DEFAULT_ACL_OID_INDEX, oid)?;
        let objects = match row.defaclobjtype {
            'r' => "relations",
            'S' => "sequences",
            'f' => "functions",
            'T' => "types",
            'L' => "large objects",
            _ => "schemas",
        };
        let role = self.role_by_oid(row.defaclrole)?;
        let role = role.map_or_else(String::new, |role| role.rolname.to_string());
        let schema = match self.namespace_by_oid(row.defaclnamespace)? {
            Some(schema) => format!(" in schema {}", schema.nspname),
            None => String::new(),
        };
        Ok(format!("default privileges on new {objects} belonging to role {role}{schema}"))
    }

    fn required_row<R: CatalogRow>(&self, index: Oid, oid: Oid) -> PgResult<R> {
        let found = self.probe(index, &[Datum::Oid(oid)])?.pop();
        found.ok_or_else(|| lookup_failed_error(R::CATALOG.name, oid))
    }

    fn required_relation(&self, oid: Oid) -> PgResult<std::sync::Arc<crate::Relation>> {
        self.relation_by_oid(oid)?.ok_or_else(|| lookup_failed_error("relation", oid))
    }

    fn describe_relation(&self, oid: Oid, path: &[Oid]) -> PgResult<String> {
        let relation = self.required_relation(oid)?;
        let name = self.relation_name(&relation, path)?;
        Ok(format!("{} {name}", relkind_name(relation.kind)))
    }

    fn describe_transform(&self, oid: Oid, path: &[Oid]) -> PgResult<String> {
        let row: PgTransform = self.required_row(index::TRANSFORM_OID, oid)?;
        let language = self.describe_object(ObjectAddress::new(class::LANGUAGE, row.trflang), path)?;
        Ok(format!("transform for {} {language}", self.format_type(row.trftype, None, path)?))
    }

    fn describe_constraint(&self, oid: Oid, path: &[Oid]) -> PgResult<String> {
        let row = self.constraint_by_oid(oid)?.ok_or_else(|| lookup_failed_error("constraint", oid))?;
        Ok(if row.conrelid != 0 {
            format!("constraint {} on {}", row.conname, self.describe_relation(row.conrelid, path)?)
        } else {
            format!("constraint {}", row.conname)
        })
    }

    /// Formats an operator with its argument types, as `regoperator` does: `+(integer,integer)`.
    ///
    /// # Errors
    /// `XX000` if there is no such operator. Also fails if a catalog page cannot be read.
    pub fn operator_signature(&self, oid: Oid, path: &[Oid]) -> PgResult<String> {
        let row: PgOperator = self.required_row(index::OPERATOR_OID, oid)?;
        let same = |other: &PgOperator| {
            (&other.oprname, other.oprleft, other.oprright) == (&row.oprname, row.oprleft, row.oprright)
        };
        let rows = self.operators_by_name(&row.oprname)?;
        let seen = self.path_without_temp_schema(path).iter().find_map(|schema| {
            rows.iter().find(|other| other.oprnamespace == *schema && same(other)).map(|other| other.oid)
        });
        let mut text = String::new();
        if seen != Some(oid) {
            let schema = self.namespace_by_oid(row.oprnamespace)?;
            let schema = schema.ok_or_else(|| lookup_failed_error("schema", row.oprnamespace))?;
            text = format!("{}.", quote_identifier(&schema.nspname));
        }
        let argument = |oid| -> PgResult<String> {
            if oid == 0 { Ok("NONE".to_string()) } else { self.format_type(oid, None, path) }
        };
        Ok(format!("{text}{}({},{})", row.oprname, argument(row.oprleft)?, argument(row.oprright)?))
    }

    fn describe_family_member(&self, object: ObjectAddress, path: &[Oid]) -> PgResult<String> {
        let (_, row) = object_row(self.store(), object)?
            .ok_or_else(|| lookup_failed_error("family member", object.object))?;
        let (number, types, family, member) = if object.class == class::AMOP {
            let row = crate::rows::PgAmop::from_datums(&row)?;
            let member = ObjectAddress::new(class::OPERATOR, row.amopopr);
            (row.amopstrategy, [row.amoplefttype, row.amoprighttype], row.amopfamily, member)
        } else {
            let row = crate::rows::PgAmproc::from_datums(&row)?;
            let member = ObjectAddress::new(class::PROC, row.amproc);
            (row.amprocnum, [row.amproclefttype, row.amprocrighttype], row.amprocfamily, member)
        };
        let [left, right] = types.map(|oid| self.format_type(oid, None, path));
        let family = self.describe_object(ObjectAddress::new(class::OPFAMILY, family), path)?;
        let member = self.describe_object(member, path)?;
        let (word, signature) = member.split_once(' ').unwrap_or_default();
        Ok(format!("{word} {number} ({}, {}) of {family}: {signature}", left?, right?))
    }

    fn describe_opclass_or_family(
        &self,
        word: &str,
        schema: Oid,
        name: &str,
        method: Oid,
        path: &[Oid],
    ) -> PgResult<String> {
        let visible = path.contains(&schema) || schema == super::PG_CATALOG;
        let name = self.quote_in_schema((!visible).then_some(schema), name)?;
        let method =
            self.access_method_by_oid(method)?.ok_or_else(|| lookup_failed_error("access method", method))?;
        Ok(format!("operator {word} {name} for access method {}", method.amname))
    }

    fn describe_named_object(&self, object: ObjectAddress, path: &[Oid]) -> PgResult<String> {
        let unknown = || PgError::internal(format!("unrecognized object class: {}", object.class));
        let named = class_naming_info(object.class).ok_or_else(unknown)?;
        let catalog = system_catalog(object.class).ok_or_else(unknown)?;
        let row = object_row(self.store(), object)?
            .ok_or_else(|| lookup_failed_error(named.kind_name, object.object))?
            .1;
        let name = row[catalog.column_position(named.name_column)].as_str()?;
        let schema = match named.schema_column {
            Some(column) => Some(row[catalog.column_position(column)].as_oid()?),
            None => None,
        };
        let hidden = schema.filter(|schema| !self.path_without_temp_schema(path).contains(schema));
        Ok(match (schema, hidden) {
            (None, _) => format!("{} {name}", named.kind_name),
            (Some(_), hidden) => format!("{} {}", named.kind_name, self.quote_in_schema(hidden, name)?),
        })
    }
}

/// Fetches the catalog row of any object whose catalog is indexed by OID.
pub(super) fn object_row(
    store: &dyn Store,
    object: ObjectAddress,
) -> PgResult<Option<(crate::store::RowId, Vec<Datum>)>> {
    let index = object.catalog()?.oid_index();
    let index =
        index.ok_or_else(|| PgError::internal(format!("unrecognized object class: {}", object.class)))?;
    let mut found = None;
    store.probe(index, &[Datum::Oid(object.object)], &mut |id, row| {
        found = Some((id, row.to_vec()));
        Ok(())
    })?;
    Ok(found)
}

pub(super) fn relkind_name(kind: RelKind) -> &'static str {
    match kind {
        RelKind::Table | RelKind::PartitionedTable => "table",
        RelKind::Index | RelKind::PartitionedIndex => "index",
        RelKind::Sequence => "sequence",
        RelKind::ToastTable => "toast table",
        RelKind::View => "view",
        RelKind::MatView => "materialized view",
        RelKind::CompositeType => "composite type",
        RelKind::ForeignTable => "foreign table",
    }
}

fn lookup_failed_error(what: &str, oid: Oid) -> PgError {
    PgError::internal(format!("cache lookup failed for {what} {oid}"))
}
