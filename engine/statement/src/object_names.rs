//! Resolves the object names in statements.

use crate::scope::StatementScope;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{Ident, ObjectName, OpName};
use std::sync::Arc;

impl StatementScope<'_> {
    /// Looks up a relation by name. Returns `None` if the relation or its schema does not exist.
    ///
    /// # Errors
    /// `0A000` for a name in another database. Also fails if a catalog page cannot be read.
    pub fn find_relation(&self, name: &ObjectName) -> PgResult<Option<Arc<Relation>>> {
        self.check_database_qualifier(name)?;
        let catalog = self.catalog();
        match name.schema() {
            None => catalog.relation_in_path(&self.search_path, name.last_part().as_str()),
            Some(schema) => match self.schema_oid(schema.as_str())? {
                Some(namespace) => {
                    self.check_schema_usage(namespace)?;
                    catalog.relation_by_name(namespace, name.last_part().as_str())
                }
                None => Ok(None),
            },
        }
    }

    /// Returns the relation with this name.
    ///
    /// # Errors
    /// `42P01` if it does not exist, `3F000` if its schema does not.
    pub fn require_relation_by_name(&self, name: &ObjectName) -> PgResult<Arc<Relation>> {
        if let Some(relation) = self.find_relation(name)? {
            return Ok(relation);
        }
        if let Some(schema) = name.schema() {
            self.require_schema_by_name(schema.as_str())?;
        }
        let name = relation_display_name(name);
        Err(PgError::new(code::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))
    }

    /// Returns the relation with this OID, which must exist.
    pub fn relation_by_oid(&self, oid: Oid) -> PgResult<Arc<Relation>> {
        let found = self.catalog().relation_by_oid(oid)?;
        found.ok_or_else(|| PgError::internal(format!("could not open relation with OID {oid}")))
    }

    /// Returns the OID of the schema with this name.
    ///
    /// # Errors
    /// `3F000` if it does not exist.
    pub fn require_schema_by_name(&self, name: &str) -> PgResult<Oid> {
        self.schema_oid(name)?.ok_or_else(|| {
            PgError::new(code::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
        })
    }

    /// Resolves the schema qualifier, if any, of the name of a non-relation object.
    ///
    /// # Errors
    /// `3F000` if there is no such schema, `0A000` for a name in another database.
    pub fn resolve_schema_qualifier(&self, name: &ObjectName) -> PgResult<Option<Oid>> {
        self.catalog().check_database_qualifier(name.parts.iter().map(Ident::as_str), false)?;
        name.schema().map(|schema| self.require_schema_by_name(schema.as_str())).transpose()
    }

    /// Resolves the schema qualifier, if any, of an operator name.
    pub fn schema_of_operator(&self, name: &OpName) -> PgResult<Option<Oid>> {
        let symbol = Ident { name: name.symbol.clone(), pos: 0 };
        self.resolve_schema_qualifier(&ObjectName {
            parts: name.schema.iter().cloned().chain([symbol]).collect(),
        })
    }

    /// Rejects a relation name that refers to another database.
    pub fn check_database_qualifier(&self, name: &ObjectName) -> PgResult<()> {
        self.catalog().check_database_qualifier(name.parts.iter().map(Ident::as_str), true)
    }
}

/// Formats a relation's name for messages, including the schema if one was specified.
pub fn relation_display_name(name: &ObjectName) -> String {
    match name.schema() {
        Some(schema) => format!("{}.{}", schema.name, name.last_part().name),
        None => name.last_part().name.to_string(),
    }
}

/// Builds the error for opening a relation of the wrong kind. In older PostgreSQL versions, the message is the
/// relation's name followed by `fact`, such as "is an index".
pub fn cannot_open_error(name: &str, kind: RelKind, fact: &str) -> PgError {
    match redoubt_version::Behavior::CannotOpenRelationMessage.is_enabled() {
        true => PgError::new(code::WRONG_OBJECT_TYPE, format!("cannot open relation \"{name}\""))
            .detail(kind.unsupported_detail()),
        false => PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{name}\" {fact}")),
    }
}

/// Returns the word that messages use for a relation of this kind.
pub fn relkind_name(kind: RelKind) -> &'static str {
    match kind {
        RelKind::Sequence => "sequence",
        RelKind::Index | RelKind::PartitionedIndex => "index",
        RelKind::View => "view",
        RelKind::MatView => "materialized view",
        RelKind::CompositeType => "type",
        RelKind::ForeignTable => "foreign table",
        _ => "table",
    }
}
