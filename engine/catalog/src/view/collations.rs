//! Builds runtime collations and collators from the catalogs.

use super::CatalogView;
use crate::rows::{PgCollation, PgDatabase, PgRange};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::collation::{self, Collation, Collator};
use redoubt_functions::{Oid, builtin_type, quote_identifier, types};
use redoubt_version::is_built_in;

/// A scalar component of a value (neither an array nor a row), classified by how it is ordered.
#[derive(Clone, Copy)]
enum ScalarOrderingKind {
    /// A collatable string, with the OID of its collation.
    Text(Oid),
    Citext(Oid),
    Jsonb,
    /// A value of an extension type other than `citext`.
    OtherExtensionType,
}

impl PgCollation {
    /// Builds the collation that this row describes.
    ///
    /// # Errors
    /// Fails if the locale name is invalid.
    pub fn collation(&self) -> PgResult<Collation> {
        match &self.colllocale {
            Some(locale) if self.collprovider == 'b' => Collation::builtin(locale),
            Some(locale) => Collation::icu(locale, self.collisdeterministic, self.collversion.as_deref()),
            None => Collation::libc(
                self.collcollate.as_deref().unwrap_or("C"),
                self.collctype.as_deref().unwrap_or("C"),
                self.collversion.as_deref(),
            ),
        }
    }
}

impl PgDatabase {
    /// Builds the database's default collation.
    ///
    /// # Errors
    /// Fails if the locale name is invalid.
    pub fn collation(&self) -> PgResult<Collation> {
        match &self.datlocale {
            Some(locale) if self.datlocprovider == 'b' => Collation::builtin(locale),
            Some(locale) => Collation::icu(locale, true, self.datcollversion.as_deref()),
            None => Collation::libc(&self.datcollate, &self.datctype, self.datcollversion.as_deref()),
        }
    }
}

impl CatalogView<'_> {
    /// Returns the runtime collation for a collation OID.
    ///
    /// # Errors
    /// `42704` if there is no such collation. Also fails if a catalog page cannot be read.
    pub fn collation(&self, oid: Oid) -> PgResult<Collation> {
        match oid {
            collation::DEFAULT_OID => self
                .database_by_oid(self.database())?
                .ok_or_else(|| undefined_collation_error(oid))?
                .collation(),
            _ if collation::is_known_without_catalog(oid) => Ok(Collation::C),
            _ => self.collation_by_oid(oid)?.ok_or_else(|| undefined_collation_error(oid))?.collation(),
        }
    }

    /// Returns the collator for an index or partition key column, given its operator family, type and collation.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn key_collator(
        &self,
        family: Oid,
        type_oid: Oid,
        collation: Oid,
    ) -> PgResult<Option<&'static Collator>> {
        if family == 0 || self.is_pattern_ops_family(family)? {
            Ok(None)
        } else {
            self.value_collator(type_oid, collation)
        }
    }

    /// Whether a B-tree operator family orders by code point regardless of collation. The `citext` pattern family has
    /// no fixed OID, so it is recognized by name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_pattern_ops_family(&self, family: Oid) -> PgResult<bool> {
        if is_built_in(family) {
            return Ok(collation::is_pattern_ops_family(family));
        }
        Ok(self.opfamily_by_oid(family)?.is_some_and(|row| &*row.opfname == "citext_pattern_ops"))
    }

    /// Returns the collator for a range type's bounds.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn range_collator(&self, range: &PgRange) -> PgResult<Option<&'static Collator>> {
        let family = self.opclass_by_oid(range.rngsubopc)?.map_or(0, |class| class.opcfamily);
        match range.rngcollation {
            _ if self.is_pattern_ops_family(family)? => Ok(None),
            // Up to format 6, a database could inherit such a type from its template and compared it by code point, so
            // keep that order.
            0 | collation::DEFAULT_OID
                if self.collation(collation::DEFAULT_OID)?.citext_and_jsonb_collator().is_none() =>
            {
                Ok(None)
            }
            0 => Ok(self.value_collator(range.rngsubtype, 0)?.filter(|collator| collator.deterministic)),
            oid => Ok(self.collation(oid)?.collator.filter(|collator| collator.deterministic)),
        }
    }

    /// Returns the collator for the strings contained in values of a type.
    ///
    /// # Errors
    /// Same as [`CatalogView::key_collator`].
    pub fn value_collator(&self, type_oid: Oid, collation: Oid) -> PgResult<Option<&'static Collator>> {
        let mut is_mixed = false;
        let mut agree = |known: &mut Option<Option<&'static Collator>>,
                         collator: Option<&'static Collator>| {
            is_mixed |= *known.get_or_insert(collator) != collator;
        };
        // Keys carry no type information, so a single collator applies either to all non-text components or to none of
        // them.
        let (mut of_text, mut of_others) = (None, None);
        self.visit_scalar_components(type_oid, collation, &mut |part| {
            match part {
                ScalarOrderingKind::Text(oid) => agree(&mut of_text, self.collation(oid)?.collator),
                ScalarOrderingKind::Citext(oid) => {
                    agree(&mut of_text, self.collation(oid)?.collator);
                    agree(&mut of_others, self.collation(oid)?.citext_and_jsonb_collator());
                }
                ScalarOrderingKind::Jsonb => {
                    agree(&mut of_others, self.collation(collation::DEFAULT_OID)?.citext_and_jsonb_collator())
                }
                ScalarOrderingKind::OtherExtensionType => agree(&mut of_others, None),
            }
            Ok(())
        })?;
        let common = match of_others {
            None => of_text.flatten(),
            Some(None) => of_text.flatten().map(Collator::text_only_variant).transpose()?,
            Some(collator) => {
                agree(&mut of_text, collator);
                collator
            }
        };
        if is_mixed { self.per_field_collator(type_oid) } else { Ok(common) }
    }

    /// Returns a collator that holds a separate collator for each field, for a composite type or an array of one.
    fn per_field_collator(&self, type_oid: Oid) -> PgResult<Option<&'static Collator>> {
        let info = self.require_type_info(self.base_type(type_oid, -1)?.0)?;
        if info.typtype != 'c' {
            return self.per_field_collator(info.elem);
        }
        let desc = self.composite_desc(info.oid)?;
        let mut fields = Vec::new();
        for attr in desc.attrs.iter().filter(|attr| !attr.dropped) {
            fields.push(self.value_collator(attr.type_oid, attr.collation)?);
        }
        Ok(Collator::for_fields(fields))
    }

    /// Returns a warning if the recorded collation version for keys of this type and collation differs from the version
    /// that this binary implements.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn check_collation_version(&self, type_oid: Oid, collation: Oid) -> PgResult<Option<PgError>> {
        let mut warning = None;
        self.visit_scalar_components(type_oid, collation, &mut |part| {
            let (ScalarOrderingKind::Text(oid) | ScalarOrderingKind::Citext(oid)) = part else {
                return Ok(());
            };
            // Keys under the `builtin` provider are the strings themselves, so they do not depend on a version.
            let stored = match oid {
                collation::DEFAULT_OID => self
                    .database_by_oid(self.database())?
                    .filter(|row| row.datlocprovider != 'b')
                    .map(|row| (row.datname.clone(), row.datcollversion.clone())),
                _ => self
                    .collation_by_oid(oid)?
                    .filter(|row| row.collprovider != 'b')
                    .map(|row| (row.collname.clone(), row.collversion.clone())),
            };
            if let Some((name, Some(version))) = stored
                && let Some(actual) = self.collation(oid)?.version()
                && version != actual
            {
                warning =
                    Some(version_mismatch_warning(oid == collation::DEFAULT_OID, &name, &version, &actual));
            }
            Ok(())
        })?;
        Ok(warning)
    }

    /// Returns the ` COLLATE name` clause needed to compare a referencing column under the referenced column's
    /// collation, or an empty string if none is needed.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn collate_clause(&self, referencing: Oid, referenced: Oid) -> PgResult<String> {
        if referencing == referenced || referencing == 0 || referenced == 0 {
            return Ok(String::new());
        }
        let row = self.collation_by_oid(referenced)?.ok_or_else(|| undefined_collation_error(referenced))?;
        let schema =
            self.namespace_by_oid(row.collnamespace)?.ok_or_else(|| undefined_collation_error(referenced))?;
        Ok(format!(" COLLATE {}.{}", quote_identifier(&schema.nspname), quote_identifier(&row.collname)))
    }

    /// Visits the scalar components of a type, recursing into array elements and composite fields.
    fn visit_scalar_components(
        &self,
        type_oid: Oid,
        collation: Oid,
        visit: &mut dyn FnMut(ScalarOrderingKind) -> PgResult<()>,
    ) -> PgResult<()> {
        if type_oid == 0 || builtin_type(type_oid).is_some() {
            return match type_oid {
                _ if collation != 0 => visit(ScalarOrderingKind::Text(collation)),
                types::JSONB | types::JSONB_ARRAY => visit(ScalarOrderingKind::Jsonb),
                _ => Ok(()),
            };
        }
        let info = self.require_type_info(self.base_type(type_oid, -1)?.0)?;
        match info.typtype {
            _ if builtin_type(info.oid).is_some() => self.visit_scalar_components(info.oid, collation, visit),
            'c' => {
                let desc = self.composite_desc(info.oid)?;
                let mut live = desc.attrs.iter().filter(|attr| !attr.dropped);
                live.try_for_each(|attr| self.visit_scalar_components(attr.type_oid, attr.collation, visit))
            }
            'b' if info.elem == 0 => visit(if collation == 0 {
                ScalarOrderingKind::OtherExtensionType
            } else {
                ScalarOrderingKind::Citext(collation)
            }),
            _ => self.visit_scalar_components(info.elem, collation, visit),
        }
    }
}

fn version_mismatch_warning(is_database: bool, name: &str, version: &str, actual: &str) -> PgError {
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
            "Its version is {version}, the server's is {actual}. Queries do not use its indexes."
        ))
        .hint(format!("REINDEX them, then run ALTER {command} VERSION."))
}

fn undefined_collation_error(oid: Oid) -> PgError {
    PgError::new(code::UNDEFINED_OBJECT, format!("collation with OID {oid} does not exist"))
}
