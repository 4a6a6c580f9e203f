//! Collations, ready for use.

use super::CatalogView;
use crate::rows::{PgCollation, PgDatabase};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::collation::{self, Collation, Collator};
use redoubt_functions::{Oid, builtin_type, quote_identifier};

impl PgCollation {
    /// What the row describes.
    ///
    /// # Errors
    /// Those of its locale's name.
    pub fn collation(&self) -> PgResult<Collation> {
        match &self.colllocale {
            Some(locale) if self.collprovider == 'b' => Collation::builtin(locale),
            Some(locale) => Collation::icu(locale, self.collisdeterministic),
            None => Collation::libc(
                self.collcollate.as_deref().unwrap_or("C"),
                self.collctype.as_deref().unwrap_or("C"),
            ),
        }
    }
}

impl PgDatabase {
    /// The database's default collation.
    ///
    /// # Errors
    /// Those of its locale's name.
    pub fn collation(&self) -> PgResult<Collation> {
        match &self.datlocale {
            Some(locale) if self.datlocprovider == 'b' => Collation::builtin(locale),
            Some(locale) => Collation::icu(locale, true),
            None => Collation::libc(&self.datcollate, &self.datctype),
        }
    }
}

impl CatalogView<'_> {
    /// What a collation does.
    ///
    /// # Errors
    /// `42704` when there is none; those of reading pages.
    pub fn collation(&self, oid: Oid) -> PgResult<Collation> {
        match oid {
            collation::DEFAULT => {
                self.database_by_oid(self.database())?.ok_or_else(|| missing(oid))?.collation()
            }
            _ if collation::is_basic(oid) => Ok(Collation::C),
            _ => self.collation_by_oid(oid)?.ok_or_else(|| missing(oid))?.collation(),
        }
    }

    /// The collator of a column of an index or of a partition key, by its operator family, type and collation.
    ///
    /// # Errors
    /// `0A000` for a composite type whose fields have different orders; those of reading pages.
    pub fn key_collator(
        &self,
        family: Oid,
        type_oid: Oid,
        collation: Oid,
    ) -> PgResult<Option<&'static Collator>> {
        if family == 0 || collation::is_pattern_family(family) {
            Ok(None)
        } else {
            self.value_collator(type_oid, collation)
        }
    }

    /// The one collator of all strings in a value.
    ///
    /// # Errors
    /// As [`CatalogView::key_collator`].
    pub fn value_collator(&self, type_oid: Oid, collation: Oid) -> PgResult<Option<&'static Collator>> {
        let mut found = None;
        self.each_collation(type_oid, collation, &mut |oid| {
            let collator = self.collation(oid)?.collator;
            if *found.get_or_insert(collator) != collator {
                return Err(PgError::unsupported(
                    "a key of a composite type whose fields have different collations",
                ));
            }
            Ok(())
        })?;
        Ok(found.flatten())
    }

    /// The warning that stored keys of this type and collation are of another version than this program's.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn version_mismatch(&self, type_oid: Oid, collation: Oid) -> PgResult<Option<PgError>> {
        let mut warning = None;
        self.each_collation(type_oid, collation, &mut |oid| {
            // Keys of the provider `builtin` are the strings themselves.
            let stored = match oid {
                collation::DEFAULT => self
                    .database_by_oid(self.database())?
                    .filter(|row| row.datlocprovider != 'b')
                    .map(|row| (row.datname.clone(), row.datcollversion.clone())),
                _ => self
                    .collation_by_oid(oid)?
                    .filter(|row| row.collprovider != 'b')
                    .map(|row| (row.collname.clone(), row.collversion.clone())),
            };
            if let Some((name, Some(version))) = stored
                && &*version != collation::VERSION
            {
                warning = Some(mismatch(oid == collation::DEFAULT, &name, &version));
            }
            Ok(())
        })?;
        Ok(warning)
    }

    /// ` COLLATE name` if a referencing column needs that to be compared as the referenced one is, else nothing.
    ///
    /// # Errors
    /// Those of reading pages.
    pub fn collate_clause(&self, referencing: Oid, referenced: Oid) -> PgResult<String> {
        if referencing == referenced || referencing == 0 || referenced == 0 {
            return Ok(String::new());
        }
        let row = self.collation_by_oid(referenced)?.ok_or_else(|| missing(referenced))?;
        let schema = self.namespace_by_oid(row.collnamespace)?.ok_or_else(|| missing(referenced))?;
        Ok(format!(" COLLATE {}.{}", quote_identifier(&schema.nspname), quote_identifier(&row.collname)))
    }

    /// Visits a value's collation, or those of the fields in it.
    fn each_collation(
        &self,
        type_oid: Oid,
        collation: Oid,
        visit: &mut dyn FnMut(Oid) -> PgResult<()>,
    ) -> PgResult<()> {
        if collation != 0 {
            return visit(collation);
        }
        if type_oid == 0 || builtin_type(type_oid).is_some() {
            return Ok(());
        }
        let info = self.type_info_must(self.base_type(type_oid, -1)?.0)?;
        if info.typtype != 'c' {
            return self.each_collation(info.elem, 0, visit);
        }
        let desc = self.composite_desc(info.oid)?;
        let mut live = desc.attrs.iter().filter(|attr| !attr.dropped);
        live.try_for_each(|attr| self.each_collation(attr.type_oid, attr.collation, visit))
    }
}

fn mismatch(is_database: bool, name: &str, version: &str) -> PgError {
    let quoted = quote_identifier(name);
    let (message, command) = if is_database {
        (
            format!("database \"{name}\" has a collation version mismatch"),
            format!("DATABASE {quoted} REFRESH COLLATION"),
        )
    } else {
        (format!("collation \"{name}\" has version mismatch"), format!("COLLATION {quoted} REFRESH"))
    };
    PgError::report(Severity::Warning, code::WARNING, message)
        .detail(format!(
            "Its version is {version}, the server's is {}. Queries do not use its indexes.",
            collation::VERSION
        ))
        .hint(format!("REINDEX them, then run ALTER {command} VERSION."))
}

fn missing(oid: Oid) -> PgError {
    PgError::new(code::UNDEFINED_OBJECT, format!("collation with OID {oid} does not exist"))
}
