//! What the names in statements stand for.

use crate::scope::StatementScope;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{Ident, ObjectName, OpName};
use std::sync::Arc;

impl StatementScope<'_> {
    /// The relation of this name, if there is one; a schema that does not exist has none.
    ///
    /// # Errors
    /// `0A000` for a name in another database; those of reading pages.
    pub fn find_relation(&self, name: &ObjectName) -> PgResult<Option<Arc<Relation>>> {
        self.check_database_of(name)?;
        let catalog = self.catalog();
        match name.schema() {
            None => catalog.relation_in_path(&self.path, name.last().as_str()),
            Some(schema) => match self.schema_oid(schema.as_str())? {
                Some(namespace) => {
                    self.check_schema_usage(namespace)?;
                    catalog.relation_by_name(namespace, name.last().as_str())
                }
                None => Ok(None),
            },
        }
    }

    /// The relation of this name.
    ///
    /// # Errors
    /// `42P01` when there is none, `3F000` when there is no such schema.
    pub fn relation_named(&self, name: &ObjectName) -> PgResult<Arc<Relation>> {
        if let Some(relation) = self.find_relation(name)? {
            return Ok(relation);
        }
        if let Some(schema) = name.schema() {
            self.schema_named(schema.as_str())?;
        }
        let name = relation_words(name);
        Err(PgError::new(code::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))
    }

    /// The relation with this OID, which must be there.
    pub fn relation_by_oid(&self, oid: Oid) -> PgResult<Arc<Relation>> {
        let found = self.catalog().relation_by_oid(oid)?;
        found.ok_or_else(|| PgError::internal(format!("could not open relation with OID {oid}")))
    }

    /// The schema of this name.
    ///
    /// # Errors
    /// `3F000` when there is none.
    pub fn schema_named(&self, name: &str) -> PgResult<Oid> {
        self.schema_oid(name)?.ok_or_else(|| {
            PgError::new(code::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
        })
    }

    /// The schema in the name of an object that is no relation.
    ///
    /// # Errors
    /// `3F000` when there is no such schema; `0A000` for a name in another database.
    pub fn schema_of(&self, name: &ObjectName) -> PgResult<Option<Oid>> {
        self.catalog().check_database_of(name.parts.iter().map(Ident::as_str), false)?;
        name.schema().map(|schema| self.schema_named(schema.as_str())).transpose()
    }

    /// The same for an operator.
    pub fn schema_of_operator(&self, name: &OpName) -> PgResult<Option<Oid>> {
        let symbol = Ident { name: name.symbol.clone(), pos: 0 };
        self.schema_of(&ObjectName { parts: name.schema.iter().cloned().chain([symbol]).collect() })
    }

    /// Refuses the name of a relation in another database.
    pub fn check_database_of(&self, name: &ObjectName) -> PgResult<()> {
        self.catalog().check_database_of(name.parts.iter().map(Ident::as_str), true)
    }
}

/// A relation's name in messages: with its schema if one was said.
pub fn relation_words(name: &ObjectName) -> String {
    match name.schema() {
        Some(schema) => format!("{}.{}", schema.name, name.last().name),
        None => name.last().name.to_string(),
    }
}

/// The error of opening a relation as what it is not. `fact` is what older versions say of it.
pub fn cannot_open(name: &str, kind: char, fact: &str) -> PgError {
    match redoubt_version::Behavior::CannotOpenRelationMessage.is_on() {
        true => PgError::new(code::WRONG_OBJECT_TYPE, format!("cannot open relation \"{name}\""))
            .detail(not_for(kind)),
        false => PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{name}\" {fact}")),
    }
}

/// The detail of an error about a relation of a kind that an operation is not for.
pub fn not_for(kind: char) -> String {
    let kinds = match kind {
        'r' => "tables",
        'i' => "indexes",
        'S' => "sequences",
        't' => "TOAST tables",
        'v' => "views",
        'm' => "materialized views",
        'c' => "composite types",
        'f' => "foreign tables",
        'p' => "partitioned tables",
        _ => "partitioned indexes",
    };
    format!("This operation is not supported for {kinds}.")
}

/// What messages call a relation of a kind.
pub fn kind_word(kind: char) -> &'static str {
    match kind {
        'S' => "sequence",
        'i' | 'I' => "index",
        'v' => "view",
        'm' => "materialized view",
        'c' => "type",
        'f' => "foreign table",
        _ => "table",
    }
}
