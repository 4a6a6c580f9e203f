//! The differences in how earlier releases stored data, and which migrations a volume has completed. A standby reads
//! its primary's volume unchanged, so statements must also be correct before a migration has run.

use crate::privileges::functions_in;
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

/// A migration of stored data. Its discriminant is its bit number in [`ControlRegister::Migrations`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Up to format 3, definitions were stored as SQL, and keys retained the trailing spaces of `bpchar` domains in
    /// arrays and rows.
    BoundDefinitions = 0,
    /// Up to format 4, hash partitioning of `jsonb` used a different hash function from PostgreSQL's.
    JsonbPartitions = 1,
    /// Up to format 4, hash indexes on `jsonb` also hashed an empty array or object differently from PostgreSQL.
    JsonbHashes = 2,
    /// Up to format 4, the key of an `oidvector` included its lower bound.
    OidvectorKeys = 3,
    /// Up to format 4, `pg_rewrite` did not record the origins of view columns.
    ViewOrigins = 4,
    /// Up to format 5, TOAST tables had no columns and no index.
    ToastIndexes = 5,
}

impl Migration {
    /// All migrations, in the order in which they run.
    pub const ALL: [Migration; 6] = [
        Self::BoundDefinitions,
        Self::JsonbPartitions,
        Self::JsonbHashes,
        Self::OidvectorKeys,
        Self::ViewOrigins,
        Self::ToastIndexes,
    ];

    /// Whether any database may still need this migration.
    pub fn is_pending(self, engine: &Engine) -> bool {
        engine.space().register(ControlRegister::Migrations) & self.bit() == 0
    }

    /// Records that every database has completed this migration.
    ///
    /// # Errors
    /// Fails if the control page cannot be written.
    pub fn complete(self, engine: &Engine) -> PgResult<()> {
        let space = engine.space();
        space.set_register(
            ControlRegister::Migrations,
            space.register(ControlRegister::Migrations) | self.bit(),
        )
    }

    /// Whether this migration changes the keys of an index.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn changes_keys(self, scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
        if is_built_in(index.oid) {
            return Ok(false);
        }
        let table = scope.relation(index.table)?;
        for column in &index.columns[..index.key_columns] {
            let holds = |part| match &column.expression {
                Some(text) => type_contains(scope, read_expression(scope, text, &table)?.ty().type_oid, part),
                None => type_contains(scope, table.desc.attrs[column.attnum as usize - 1].type_oid, part),
            };
            let is_changed = match self {
                Self::BoundDefinitions => {
                    collation::contains_loose_domain(&scope.env(), column.type_oid)?
                        && type_contains(scope, column.type_oid, types::BPCHAR)?
                }
                Self::JsonbHashes => index.method == HASH && holds(types::JSONB)?,
                Self::OidvectorKeys => index.method != HASH && holds(types::OIDVECTOR)?,
                Self::JsonbPartitions | Self::ViewOrigins | Self::ToastIndexes => false,
            };
            if is_changed {
                return Ok(true);
            }
        }
        Ok(self == Self::JsonbHashes && calls_jsonb_hash(scope, index)?)
    }

    fn bit(self) -> u64 {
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

/// Whether a search of the index might miss entries that an earlier release created.
pub(crate) fn may_have_old_keys(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    [Migration::JsonbHashes, Migration::OidvectorKeys].into_iter().try_fold(false, |found, migration| {
        Ok(found || migration.is_pending(scope.engine()) && migration.changes_keys(scope, index)?)
    })
}

/// Whether an index expression or the predicate may call a `jsonb` hash function, directly or indirectly. Each word in
/// a function's source counts as a call of every function with that name, since rebuilding an index unnecessarily is
/// harmless.
fn calls_jsonb_hash(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    let (catalog, table) = (scope.catalog(), scope.relation(index.table)?);
    let (mut open, mut seen) = (Vec::new(), BTreeSet::new());
    for text in index.columns.iter().filter_map(|column| column.expression.as_ref()).chain(&index.predicate) {
        open.extend(functions_in([&read_expression(scope, text, &table)?]));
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
