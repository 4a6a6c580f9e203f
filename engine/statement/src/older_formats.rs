//! Describes how earlier releases stored data differently, and tracks which migrations a volume has completed. A
//! standby reads its primary's volume unchanged, so statements must also be correct before a migration has run.

use crate::privileges::called_functions;
use crate::scope::StatementScope;
use crate::stored_text::read_expression;
use redoubt_access::Engine;
use redoubt_analyze::stored::referenced_objects;
use redoubt_buffer::ControlRegister;
use redoubt_catalog::ddl::class;
use redoubt_catalog::{HASH, Index};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, collation, types};
use redoubt_plan::partition::JSONB_HASH_FUNCTIONS;
use redoubt_version::is_built_in;
use std::collections::BTreeSet;

/// A migration of data that an earlier release stored. Its discriminant is its bit number in the control register
/// `CompletedMigrations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Migrates stored definitions and index keys from volume format 3 and earlier. Those formats stored definitions as
    /// SQL text, and their index keys kept the trailing spaces of `bpchar` domains inside arrays and rows.
    AnalyzeStoredDefinitions = 0,
    /// Migrates tables that are hash-partitioned on `jsonb`. Volume formats up to 4 used a different hash function from
    /// PostgreSQL's.
    JsonbPartitions = 1,
    /// Migrates hash indexes on `jsonb`. Volume formats up to 4 hashed an empty array or object differently from
    /// PostgreSQL.
    JsonbHashes = 2,
    /// Migrates index keys of type `oidvector`. In volume formats up to 4, such a key included the vector's lower
    /// bound.
    OidvectorKeys = 3,
    /// Migrates view definitions. In volume formats up to 4, `pg_rewrite` did not record which table column each view
    /// column comes from.
    ViewColumnOrigins = 4,
    /// Migrates TOAST tables. In volume formats up to 5, they had no columns and no index.
    ToastIndexes = 5,
    /// Migrates definitions and stored settings that PostgreSQL rejects. Volume formats up to 7 could hold them.
    RejectedDefinitions = 6,
    /// Makes the catalogs survive a dump. In volume formats up to 7, a dump lost sort orders and the options of
    /// memberships, and a partitioned table could have storage parameters.
    DumpableCatalogs = 8,
    /// Records each database's text search version. Volume formats up to 7 had only one.
    TextSearchVersions = 9,
    /// Migrates tables that are hash-partitioned on an array or a row with a domain over `char(n)` or `oidvector`.
    /// Volume formats up to 7 did not hash it as its base type.
    NestedDomainPartitions = 20,
    /// Migrates the hash indexes on such values, and the B-tree keys with a domain over `oidvector`, which sorted as an
    /// array.
    NestedDomainKeys = 21,
}

impl Migration {
    /// All migrations, in the order in which they run.
    pub const ALL: [Migration; 11] = [
        Self::AnalyzeStoredDefinitions,
        Self::JsonbPartitions,
        Self::JsonbHashes,
        Self::OidvectorKeys,
        Self::ViewColumnOrigins,
        Self::ToastIndexes,
        Self::DumpableCatalogs,
        Self::TextSearchVersions,
        Self::RejectedDefinitions,
        Self::NestedDomainPartitions,
        Self::NestedDomainKeys,
    ];

    /// Whether any database may still need this migration.
    pub fn is_pending(self, engine: &Engine) -> bool {
        engine.space().control_register_value(ControlRegister::CompletedMigrations) & self.bit_mask() == 0
    }

    /// Records that every database has completed this migration.
    ///
    /// # Errors
    /// Fails if the control page cannot be written.
    pub fn mark_complete(self, engine: &Engine) -> PgResult<()> {
        let space = engine.space();
        space.set_register(
            ControlRegister::CompletedMigrations,
            space.control_register_value(ControlRegister::CompletedMigrations) | self.bit_mask(),
        )
    }

    /// Whether this migration changes the keys of an index.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn changes_index_keys(self, scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
        if is_built_in(index.oid) {
            return Ok(false);
        }
        let table = scope.relation(index.table)?;
        for column in &index.columns[..index.key_column_count] {
            let holds = |part| match &column.expression {
                Some(text) => type_contains(scope, read_expression(scope, text, &table)?.ty().type_oid, part),
                None => type_contains(scope, table.desc.attrs[column.attnum as usize - 1].type_oid, part),
            };
            let is_changed = match self {
                Self::RejectedDefinitions => false,
                Self::AnalyzeStoredDefinitions => {
                    collation::nests_bpchar_or_oidvector_domain(&scope.env(), column.type_oid)?
                        && type_contains(scope, column.type_oid, types::BPCHAR)?
                }
                Self::JsonbHashes => index.method == HASH && holds(types::JSONB)?,
                Self::OidvectorKeys => index.method != HASH && holds(types::OIDVECTOR)?,
                Self::NestedDomainKeys => {
                    let whole = match &column.expression {
                        Some(text) => read_expression(scope, text, &table)?.ty().type_oid,
                        None => table.desc.attrs[column.attnum as usize - 1].type_oid,
                    };
                    nests_domain_with_old_hash(scope, whole)?
                        && (index.method == HASH || holds(types::OIDVECTOR)?)
                }
                Self::JsonbPartitions
                | Self::NestedDomainPartitions
                | Self::ViewColumnOrigins
                | Self::ToastIndexes
                | Self::DumpableCatalogs
                | Self::TextSearchVersions => false,
            };
            if is_changed {
                return Ok(true);
            }
        }
        Ok(matches!(self, Self::JsonbHashes | Self::NestedDomainKeys) && calls_jsonb_hash(scope, index)?)
    }

    fn bit_mask(self) -> u64 {
        1 << self as u8
    }
}

/// Whether the type `whole` is `part`, or contains it at any depth as a base type, element, field or range bound.
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn type_contains(scope: &StatementScope<'_>, whole: Oid, part: Oid) -> PgResult<bool> {
    let (catalog, mut open, mut seen) = (scope.catalog(), vec![whole], BTreeSet::from([0]));
    while let Some(oid) = open.pop() {
        if seen.insert(oid)
            && let Some(info) = catalog.type_info(oid)?
        {
            open.extend([info.basetype, info.elem]);
            open.extend(catalog.range_type(oid)?.map(|range| range.subtype));
            if info.typtype == 'c' {
                open.extend(catalog.composite_desc(oid)?.attrs.iter().map(|field| field.type_oid));
            }
        }
    }
    Ok(seen.contains(&part))
}

/// Whether an element or field of the type, at any depth, is a domain over `char(n)` or `oidvector`.
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn nests_domain_with_old_hash(scope: &StatementScope<'_>, whole: Oid) -> PgResult<bool> {
    let catalog = scope.catalog();
    let info = catalog.require_type_info(catalog.base_type(whole, -1)?.0)?;
    let parts = match info.typtype {
        _ if is_built_in(info.oid) => Vec::new(),
        'c' => catalog.composite_desc(info.oid)?.attrs.iter().map(|field| field.type_oid).collect(),
        _ => vec![info.elem],
    };
    for part in parts.into_iter().filter(|part| !is_built_in(*part)) {
        if matches!(catalog.base_type(part, -1)?, (types::OIDVECTOR, _) | (types::BPCHAR, 0..))
            || nests_domain_with_old_hash(scope, part)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a search of the index might miss entries that an earlier release created, because their key format has not
/// been migrated yet.
pub(crate) fn may_have_old_format_keys(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    [Migration::JsonbHashes, Migration::OidvectorKeys, Migration::NestedDomainKeys].into_iter().try_fold(
        false,
        |found, migration| {
            Ok(found || migration.is_pending(scope.engine()) && migration.changes_index_keys(scope, index)?)
        },
    )
}

/// Whether an index's expressions or its predicate may call a `jsonb` hash function, directly or indirectly. To be
/// conservative, each word in a function's source counts as a call of every function with that name. At worst, the
/// index is then rebuilt unnecessarily.
fn calls_jsonb_hash(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    let (catalog, table) = (scope.catalog(), scope.relation(index.table)?);
    let (mut open, mut seen) = (Vec::new(), BTreeSet::new());
    for text in index.columns.iter().filter_map(|column| column.expression.as_ref()).chain(&index.predicate) {
        open.extend(called_functions([&read_expression(scope, text, &table)?]));
    }
    while let Some(oid) = open.pop() {
        let Some(function) = catalog.proc_by_oid(oid)?.filter(|_| seen.insert(oid)) else { continue };
        let source = &*function.prosrc;
        if JSONB_HASH_FUNCTIONS
            .iter()
            .any(|name| [*name, name.trim_end_matches("_extended")].contains(&source))
        {
            return Ok(true);
        }
        if is_built_in(oid) {
            continue;
        }
        let bound = function.prosqlbody.iter().flat_map(|body| referenced_objects(body));
        open.extend(bound.filter(|named| named.class == class::PROC).map(|named| named.object));
        let folded = source.to_ascii_lowercase();
        let words = folded.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        for name in
            BTreeSet::from_iter(words.chain(source.split('"')).filter(|name| (1..64).contains(&name.len())))
        {
            open.extend(catalog.procs_by_name(name)?.iter().map(|called| called.oid));
        }
    }
    Ok(false)
}
