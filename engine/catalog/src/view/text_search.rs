//! Builds runtime text search configurations and dictionaries from the catalogs.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::index_oids as index;
use crate::rows::{PgNamespace, PgProc, PgTsConfig, PgTsConfigMap, PgTsDict, PgTsTemplate};
use crate::store::{Store, probe_one, probe_rows_without_ids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::text_search::{TextSearchVersion, TsDictionary, TsMapping, TsOption};
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

impl CatalogView<'_> {
    /// Returns a configuration's dictionaries for each token type.
    ///
    /// # Errors
    /// `42704` if there is no such configuration. Also fails if a catalog page cannot be read.
    pub fn ts_mapping(&self, config: Oid) -> PgResult<Arc<TsMapping>> {
        let found = self.cached_object(KeyRef::by_oid(LookupKind::TsMapping, config), |store| {
            let key = [Datum::Oid(config)];
            let row: Option<PgTsConfig> = probe_one(store, index::TS_CONFIG_OID, &key)?;
            let mut rows: Vec<PgTsConfigMap> = probe_rows_without_ids(store, index::TS_CONFIG_MAP, &key)?;
            rows.sort_by_key(|row| (row.maptokentype, row.mapseqno));
            Ok(row.map(|_| rows.iter().map(|row| (row.maptokentype, row.mapdict)).collect()))
        })?;
        found.ok_or_else(|| undefined_object_error("configuration", config))
    }

    /// Returns the text search dictionary with this OID, initialized from its options.
    ///
    /// # Errors
    /// `42704` if there is no such dictionary, or an error for invalid options. Also fails if a catalog page cannot be
    /// read.
    pub fn ts_dictionary(&self, oid: Oid) -> PgResult<Arc<TsDictionary>> {
        let found = self.cached_object(KeyRef::by_oid(LookupKind::TsDictionary, oid), |store| {
            let row: Option<PgTsDict> = probe_one(store, index::TS_DICT_OID, &[Datum::Oid(oid)])?;
            row.map(|row| {
                build_dictionary(store, &row, &|name| resolve_subdictionary(store, name, row.dictnamespace))
            })
            .transpose()
        })?;
        found.ok_or_else(|| undefined_object_error("dictionary", oid))
    }
}

/// Resolves a thesaurus's subdictionary. Sessions share the thesaurus, so an unqualified name is looked up in
/// `pg_catalog` and the thesaurus's own schema, not in a search path.
fn resolve_subdictionary(store: &dyn Store, name: &str, own_schema: Oid) -> PgResult<TsDictionary> {
    let mut parts = crate::regnames::split_name(name)?;
    let last = Datum::text(parts.pop().unwrap_or_default());
    let schemas = match parts.pop() {
        Some(schema) => {
            let row: Option<PgNamespace> = probe_one(store, index::NAMESPACE_NAME, &[Datum::text(schema)])?;
            Vec::from_iter(row.map(|row| row.oid))
        }
        None => vec![crate::ddl::PG_CATALOG, own_schema],
    };
    for schema in schemas {
        if let Some(row) = probe_one(store, index::TS_DICT_NAME, &[last.clone(), Datum::Oid(schema)])? {
            return build_dictionary(store, &row, &|_| {
                Err(PgError::unsupported("a thesaurus over a thesaurus"))
            });
        }
    }
    Err(PgError::new(code::UNDEFINED_OBJECT, format!("text search dictionary \"{name}\" does not exist")))
}

fn build_dictionary(
    store: &dyn Store,
    row: &PgTsDict,
    other: &dyn Fn(&str) -> PgResult<TsDictionary>,
) -> PgResult<TsDictionary> {
    let lost = || undefined_object_error("template", row.dicttemplate);
    let template: PgTsTemplate =
        probe_one(store, index::TS_TEMPLATE_OID, &[Datum::Oid(row.dicttemplate)])?.ok_or_else(lost)?;
    let lexize: PgProc =
        probe_one(store, index::PROC_OID, &[Datum::Oid(template.tmpllexize)])?.ok_or_else(lost)?;
    TsDictionary::new(
        &lexize.prosrc,
        &TsOption::parse_list(row.dictinitoption.as_deref().unwrap_or(""))?,
        crate::text_search_version::stored_version(store)?.unwrap_or(TextSearchVersion::Redoubt06),
        other,
    )
}

fn undefined_object_error(what: &str, oid: Oid) -> PgError {
    PgError::new(code::UNDEFINED_OBJECT, format!("text search {what} with OID {oid} does not exist"))
}
