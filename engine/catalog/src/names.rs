//! Formats and generates SQL names: quoting, schema qualification, type names, and default names for unnamed objects.

use crate::ddl::{MAX_NAME_BYTES, PG_CATALOG};
use crate::index_oids as index;
use crate::rows::PgConstraint;
use crate::view::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::extension::{self, ExtensionSymbol};
use redoubt_functions::{
    CallContext, Datum, Oid, PlainEnv, Settings, has_standard_name, modifier_text, type_name, types as t,
};

/// Quotes an identifier, unless it is a plain lowercase name that is not a keyword.
pub fn quote_identifier(name: &str) -> String {
    redoubt_functions::quote_identifier(name).into_owned()
}

/// Formats `schema.name`, or just the name if there is no schema, quoting each part as needed.
pub fn quote_qualified(schema: Option<&str>, name: &str) -> String {
    match schema {
        Some(schema) => format!("{}.{}", quote_identifier(schema), quote_identifier(name)),
        None => quote_identifier(name),
    }
}

/// Builds `name1_name2_label` within the maximum name length, by truncating the longer of the first two parts
/// (PostgreSQL's `makeObjectName`).
pub fn make_object_name(name1: &str, name2: Option<&str>, label: Option<&str>) -> String {
    let overhead = name2.map_or(0, |_| 1) + label.map_or(0, |label| label.len() + 1);
    let room = MAX_NAME_BYTES.saturating_sub(overhead);
    let (mut len1, mut len2) = (name1.len(), name2.map_or(0, str::len));
    while len1 + len2 > room {
        if len1 > len2 { len1 -= 1 } else { len2 -= 1 }
    }
    let mut name = truncate_at_char_boundary(name1, len1).to_string();
    if let Some(name2) = name2 {
        name.push('_');
        name.push_str(truncate_at_char_boundary(name2, len2));
    }
    if let Some(label) = label {
        name.push('_');
        name.push_str(label);
    }
    name
}

fn truncate_at_char_boundary(name: &str, mut len: usize) -> &str {
    while !name.is_char_boundary(len) {
        len -= 1;
    }
    &name[..len]
}

impl CatalogView<'_> {
    /// Returns the SQL name of a type, schema-qualified unless it is visible in `path`. With a `typmod` it is formatted
    /// as a column type (-1 means no limit); without one, only the type name is returned. Returns `???` if there is no
    /// such type.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn format_type(&self, oid: Oid, typmod: Option<i32>, path: &[Oid]) -> PgResult<String> {
        if oid == 0 {
            return Ok("-".to_string());
        }
        let Some(info) = self.type_info(oid)? else { return Ok("???".to_string()) };
        if info.is_array() && info.elem != 0 && !matches!(oid, t::OIDVECTOR | t::INT2VECTOR) {
            return Ok(format!("{}[]", self.format_type(info.elem, typmod, path)?));
        }
        if has_standard_name(oid, typmod) {
            return type_name(oid, &info.name, typmod);
        }
        let found = self.require_type(oid)?;
        let mut name = self.qualified_type_name(found.typnamespace, &found.typname, oid, path)?;
        // A user-defined type may reuse the typmod output function of a built-in type.
        let like = [t::NUMERIC, t::VARCHAR, t::BPCHAR, t::INTERVAL].into_iter().find(|like| {
            redoubt_functions::builtin_type(*like).is_some_and(|info| info.modout == found.typmodout)
        });
        if let Some(typmod @ 0..) = typmod {
            match self.proc_by_oid(found.typmodout)?.and_then(|row| extension::lookup_symbol(&row.prosrc)) {
                Some(ExtensionSymbol::Scalar(output)) => {
                    let env = PlainEnv::new(Settings::default(), 0);
                    name.push_str(output(&CallContext::new(&env), &[Datum::Int4(typmod)])?.as_str()?);
                }
                _ => name.push_str(&modifier_text(like.unwrap_or(oid), typmod)?),
            }
        }
        Ok(name)
    }

    fn qualified_type_name(&self, schema: Oid, name: &str, oid: Oid, path: &[Oid]) -> PgResult<String> {
        let visible =
            self.type_in_path(&path_with_pg_catalog(path), name)?.is_some_and(|seen| seen.oid == oid);
        self.quote_in_schema((!visible).then_some(schema), name)
    }

    /// Formats `schema.name`, or just the name if there is no schema, quoting each part as needed.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn quote_in_schema(&self, schema: Option<Oid>, name: &str) -> PgResult<String> {
        let schema = match schema {
            Some(oid) => self.namespace_by_oid(oid)?,
            None => None,
        };
        Ok(quote_qualified(schema.as_ref().map(|schema| &*schema.nspname), name))
    }

    /// Returns a relation's name, schema-qualified unless it is visible in `path`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn relation_name(&self, relation: &crate::Relation, path: &[Oid]) -> PgResult<String> {
        let visible = self.relation_is_visible(&path_with_pg_catalog(path), relation)?;
        self.quote_in_schema((!visible).then_some(relation.namespace), &relation.name)
    }

    /// Formats a function with its argument types, as `regprocedure` does: `lower(text)`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn function_signature(&self, row: &crate::rows::PgProc, path: &[Oid]) -> PgResult<String> {
        let mut visible = false;
        for schema in self.path_without_temp_schema(path) {
            let procs = self.procs_by_name_with_overrides(&row.proname, path)?;
            let same = procs.iter().find(|p| p.pronamespace == schema && p.proargtypes == row.proargtypes);
            if let Some(found) = same {
                visible = found.oid == row.oid;
                break;
            }
        }
        let mut text = self.quote_in_schema((!visible).then_some(row.pronamespace), &row.proname)?;
        text.push('(');
        text.push_str(&self.format_type_list(&row.proargtypes, path)?);
        text.push(')');
        Ok(text)
    }

    /// Formats type names as a comma-separated list.
    pub(crate) fn format_type_list(&self, types: &[Oid], path: &[Oid]) -> PgResult<String> {
        let names: PgResult<Vec<String>> =
            types.iter().map(|oid| self.format_type(*oid, None, path)).collect();
        Ok(names?.join(","))
    }

    /// Generates an unused relation name from up to three parts, appending a number if necessary. With `is_constraint`,
    /// the name must also differ from all constraint names in the schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn choose_relation_name(
        &self,
        name1: &str,
        name2: Option<&str>,
        label: &str,
        schema: Oid,
        is_constraint: bool,
    ) -> PgResult<String> {
        self.choose_name(name1, name2, label, |name| {
            Ok(self.relation_oid(schema, name)?.is_none()
                && !(is_constraint && self.schema_has_constraint(schema, name)?))
        })
    }

    /// Generates a constraint name from up to three parts, appending a number if the name is used in the schema or
    /// listed in `others`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn choose_constraint_name(
        &self,
        name1: &str,
        name2: Option<&str>,
        label: &str,
        schema: Oid,
        others: &[&str],
    ) -> PgResult<String> {
        self.choose_name(name1, name2, label, |name| {
            Ok(!others.contains(&name) && !self.schema_has_constraint(schema, name)?)
        })
    }

    /// Returns the first name built from these parts, with an increasing number appended, for which `is_free` is true.
    ///
    /// # Errors
    /// Returns any error from `is_free`.
    pub fn choose_name(
        &self,
        name1: &str,
        name2: Option<&str>,
        label: &str,
        is_free: impl Fn(&str) -> PgResult<bool>,
    ) -> PgResult<String> {
        for number in 0.. {
            let numbered = if number == 0 { label.to_string() } else { format!("{label}{number}") };
            let label = Some(numbered.as_str()).filter(|label| !label.is_empty());
            let name = make_object_name(name1, name2, label);
            if is_free(&name)? {
                return Ok(name);
            }
        }
        unreachable!("numbers do not end")
    }

    fn schema_has_constraint(&self, schema: Oid, name: &str) -> PgResult<bool> {
        let key = [Datum::text(name), Datum::Oid(schema)];
        Ok(!self.probe::<PgConstraint>(index::CONSTRAINT_NAME, &key)?.is_empty())
    }
}

/// Returns the effective search path: `pg_catalog` comes first unless `path` lists it explicitly.
pub(crate) fn path_with_pg_catalog(path: &[Oid]) -> Vec<Oid> {
    let mut schemas = Vec::with_capacity(path.len() + 1);
    if !path.contains(&PG_CATALOG) {
        schemas.push(PG_CATALOG);
    }
    schemas.extend_from_slice(path);
    schemas
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryCatalog;

    #[test]
    fn types_have_their_sql_names() {
        let catalog = MemoryCatalog::new();
        for (oid, typmod, expect) in [
            (1042, Some(-1), "bpchar"),
            (1042, None, "character"),
            (1042, Some(14), "character(10)"),
            (1560, Some(-1), "\"bit\""),
            (1560, None, "bit"),
            (1560, Some(5), "bit(5)"),
            (1043, None, "character varying"),
            (1700, Some(655_366), "numeric(10,2)"),
            (1700, Some(((5 << 16) | (-2 & 2047)) + 4), "numeric(5,-2)"),
            (1186, Some((4 << 16) | 65535), "interval year"),
            (1186, Some((65535 << 16) & 0x7fff_ffff | 3), "interval(3)"),
            (1114, Some(3), "timestamp(3) without time zone"),
            (1266, Some(2), "time(2) with time zone"),
            (22, None, "int2vector"),
            (30, Some(-1), "oidvector"),
            (1005, Some(-1), "smallint[]"),
            (1015, Some(14), "character varying(10)[]"),
            (600, Some(-1), "point"),
            (18, Some(-1), "\"char\""),
            (0, Some(-1), "-"),
            (99_999, Some(-1), "???"),
            (1002, None, "\"char\"[]"),
            (1014, Some(-1), "bpchar[]"),
            (1014, None, "character[]"),
            (1249, None, "???"),
            (83, None, "pg_class"),
        ] {
            assert_eq!(catalog.view().format_type(oid, typmod, &[2200]).unwrap(), expect, "{oid} {typmod:?}");
        }
    }

    #[test]
    fn identifiers_are_quoted_only_when_needed() {
        for (name, expect) in [
            ("a", "a"),
            ("_a1", "_a1"),
            ("1a", "\"1a\""),
            ("A", "\"A\""),
            ("a b", "\"a b\""),
            ("a\"b", "\"a\"\"b\""),
            ("user", "\"user\""),
            ("abort", "abort"),
            ("a$", "\"a$\""),
            ("", "\"\""),
            ("é", "\"é\""),
        ] {
            assert_eq!(quote_identifier(name), expect);
        }
        assert_eq!(quote_qualified(Some("s"), "T"), "s.\"T\"");
    }

    #[test]
    fn generated_names_fit_the_length_limit() {
        let long = "x".repeat(60);
        for (name1, name2, label, expect) in [
            ("t", None, Some("pkey"), "t_pkey".to_string()),
            ("t", Some("a"), Some("check"), "t_a_check".to_string()),
            (&long, Some("ab"), Some("key"), format!("{}_ab_key", "x".repeat(56))),
            (&long, Some(&long), Some("fkey"), format!("{}_{}_fkey", "x".repeat(29), "x".repeat(28))),
        ] {
            assert_eq!(make_object_name(name1, name2, label), expect);
        }
        assert_eq!(make_object_name(&"é".repeat(40), None, Some("pkey")).len(), 63);
    }
}
