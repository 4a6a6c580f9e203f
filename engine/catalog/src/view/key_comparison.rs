//! Generates the SQL conditions with which foreign keys compare values.

use super::CatalogView;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Attribute, Oid, quote_identifier, types};

impl CatalogView<'_> {
    /// Returns a SQL condition that applies exactly this operator, under the referenced column's collation. Each
    /// operand is given as its SQL text and the column that determines its type.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn key_comparison_sql(
        &self,
        operator: Oid,
        referenced: (&str, &Attribute),
        referencing: (&str, &Attribute),
    ) -> PgResult<String> {
        let row = self.operator_by_oid(operator)?.ok_or_else(|| lookup_failed_error("operator", operator))?;
        Ok(format!(
            "{} OPERATOR({}.{}) {}{}",
            self.key_operand_sql(referenced, row.oprleft)?,
            self.quoted_schema_name(row.oprnamespace)?,
            row.oprname,
            self.key_operand_sql(referencing, row.oprright)?,
            self.collate_clause(referencing.1.collation, referenced.1.collation)?,
        ))
    }

    /// Returns the operand's SQL text, cast to the operator's declared type if needed. Without the cast, another
    /// operator with the same name might be chosen.
    fn key_operand_sql(&self, (text, column): (&str, &Attribute), declared: Oid) -> PgResult<String> {
        let type_of = |oid| self.type_by_oid(oid)?.ok_or_else(|| lookup_failed_error("type", oid));
        let wanted = match declared {
            types::ANYENUM => self.base_type(column.type_oid, -1)?.0,
            // Other polymorphic operators accept domains. Naming the base type would need USAGE on its schema.
            _ if type_of(declared)?.row.typtype == 'p' => column.type_oid,
            _ => declared,
        };
        if wanted == column.type_oid {
            return Ok(text.to_owned());
        }
        let row = &type_of(wanted)?.row;
        Ok(format!(
            "{text}::{}.{}",
            self.quoted_schema_name(row.typnamespace)?,
            quote_identifier(&row.typname)
        ))
    }

    fn quoted_schema_name(&self, oid: Oid) -> PgResult<String> {
        let schema = self.namespace_by_oid(oid)?.ok_or_else(|| lookup_failed_error("namespace", oid))?;
        Ok(quote_identifier(&schema.nspname).to_string())
    }
}

fn lookup_failed_error(kind: &str, oid: Oid) -> PgError {
    PgError::internal(format!("cache lookup failed for {kind} {oid}"))
}
