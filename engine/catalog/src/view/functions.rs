//! Functions, operators, casts, aggregates and languages.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::index_oids as index;
use crate::rows::{PgAggregate, PgCast, PgLanguage, PgOperator, PgProc};
use crate::store::probe_one;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

impl PgProc {
    /// Whether this is a built-in Aurora compatibility function that a user's function of the same name overrides.
    /// PostgreSQL and earlier releases lack these functions, so a database may define its own.
    pub fn is_overridable_built_in(function: Oid) -> bool {
        (8960..8980).contains(&function)
    }
}

impl CatalogView<'_> {
    /// Returns the function with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn proc_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgProc>>> {
        self.cached_row(KeyRef::by_oid(LookupKind::ProcByOid, oid), index::PROC_OID, &[Datum::Oid(oid)])
    }

    /// Returns all functions with this name, in all schemas.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn procs_by_name(&self, name: &str) -> PgResult<Arc<Vec<Arc<PgProc>>>> {
        self.cached_list(
            KeyRef::by_name(LookupKind::ProcsByName, 0, name),
            index::PROC_NAME,
            &[Datum::text(name)],
        )
    }

    /// Returns all functions with this name, in all schemas. Built-in Aurora compatibility functions are omitted if a
    /// schema in `path` has a user's function with that name, which overrides them.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn procs_by_name_with_overrides(&self, name: &str, path: &[Oid]) -> PgResult<Arc<Vec<Arc<PgProc>>>> {
        let all = self.procs_by_name(name)?;
        let is_namesake = |row: &Arc<PgProc>| {
            !PgProc::is_overridable_built_in(row.oid)
                && self.path_without_temp_schema(path).contains(&row.pronamespace)
        };
        if all.iter().any(|row| PgProc::is_overridable_built_in(row.oid)) && all.iter().any(is_namesake) {
            return Ok(Arc::new(
                all.iter().filter(|row| !PgProc::is_overridable_built_in(row.oid)).cloned().collect(),
            ));
        }
        Ok(all)
    }

    /// Returns the `pg_aggregate` row of a function, if it is an aggregate.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn aggregate(&self, proc: Oid) -> PgResult<Option<Arc<PgAggregate>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::AggregateByProc, proc),
            index::AGGREGATE_FNOID,
            &[Datum::Oid(proc)],
        )
    }

    /// Returns the operator with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn operator_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgOperator>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::OperatorByOid, oid),
            index::OPERATOR_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns all operators with this name, in all schemas, including prefix operators (`oprleft` 0).
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn operators_by_name(&self, name: &str) -> PgResult<Arc<Vec<Arc<PgOperator>>>> {
        let key = KeyRef::by_name(LookupKind::OperatorsByName, 0, name);
        self.cached_list(key, index::OPERATOR_NAME, &[Datum::text(name)])
    }

    /// Returns the `pg_cast` row for two types. The caller must handle domains and binary-compatible pseudo-types.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn cast(&self, source: Oid, target: Oid) -> PgResult<Option<Arc<PgCast>>> {
        let key = KeyRef::by_oid_pair(LookupKind::CastByTypes, source, target);
        self.cached_row(key, index::CAST_SOURCE_TARGET, &[Datum::Oid(source), Datum::Oid(target)])
    }

    /// Returns the language with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn language_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgLanguage>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::LanguageByOid, oid),
            index::LANGUAGE_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns the language with this name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn language_by_name(&self, name: &str) -> PgResult<Option<Arc<PgLanguage>>> {
        let oid = self.cached_oid(KeyRef::by_name(LookupKind::LanguageByName, 0, name), |store| {
            let row: Option<PgLanguage> = probe_one(store, index::LANGUAGE_NAME, &[Datum::text(name)])?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.language_by_oid(oid))
    }
}
