//! What earlier releases stored otherwise, and how far a volume has been brought up to date. A standby reads its
//! primary's volume as it is, so statements must be right before a migration too.

use crate::privileges::functions_in;
use crate::scope::StatementScope;
use crate::stored_text::read_expression;
use redoubt_access::Engine;
use redoubt_analyze::stored::objects_in;
use redoubt_buffer::Register;
use redoubt_catalog::ddl::class;
use redoubt_catalog::{HASH, Index};
use redoubt_error::PgResult;
use redoubt_functions::{Oid, collation, types};
use redoubt_plan::partition::HASHES_OF_JSONB;
use redoubt_version::is_built_in;
use std::collections::BTreeSet;

/// One change of what is stored. Its number is its bit in [`Register::Migrations`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Up to format 3, definitions were SQL, and keys kept the trailing blanks of `bpchar` domains in arrays and rows.
    BoundDefinitions = 0,
    /// Up to format 4, hash partitions of `jsonb` went by a hash that is not PostgreSQL's.
    JsonbPartitions = 1,
    /// So did hash indexes, for an empty array or object.
    JsonbHashes = 2,
    /// Up to format 4, the key of an `oidvector` had its lower bound.
    OidvectorKeys = 3,
    /// Up to format 4, `pg_rewrite` did not show the origins of views' columns.
    ViewOrigins = 4,
    /// Up to format 5, TOAST tables had no columns and no index.
    ToastIndexes = 5,
}

impl Migration {
    /// In the order in which they are made.
    pub const ALL: [Migration; 6] = [
        Self::BoundDefinitions,
        Self::JsonbPartitions,
        Self::JsonbHashes,
        Self::OidvectorKeys,
        Self::ViewOrigins,
        Self::ToastIndexes,
    ];

    /// Whether some database may still need it.
    pub fn is_pending(self, engine: &Engine) -> bool {
        engine.space().register(Register::Migrations) & self.bit() == 0
    }

    /// Notes that none does.
    ///
    /// # Errors
    /// Those of writing the control page.
    pub fn complete(self, engine: &Engine) -> PgResult<()> {
        let space = engine.space();
        space.set_register(Register::Migrations, space.register(Register::Migrations) | self.bit())
    }

    /// Whether it changes the keys of an index.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    pub fn changes_keys(self, scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
        if is_built_in(index.oid) {
            return Ok(false);
        }
        let table = scope.relation(index.table)?;
        for column in &index.columns[..index.key_columns] {
            let holds = |part| match &column.expression {
                Some(text) => type_holds(scope, read_expression(scope, text, &table)?.ty().type_oid, part),
                None => type_holds(scope, table.desc.attrs[column.attnum as usize - 1].type_oid, part),
            };
            let is_changed = match self {
                Self::BoundDefinitions => {
                    collation::nests_loose_domain(&scope.env(), column.type_oid)?
                        && type_holds(scope, column.type_oid, types::BPCHAR)?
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

/// Whether a type is `part`, or has it as its base type, element, field or bound at any depth.
///
/// # Errors
/// Those of reading the catalogs.
pub fn type_holds(scope: &StatementScope<'_>, whole: Oid, part: Oid) -> PgResult<bool> {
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

/// Whether a search might miss entries that an earlier release made.
pub(crate) fn may_have_old_keys(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    [Migration::JsonbHashes, Migration::OidvectorKeys].into_iter().try_fold(false, |found, migration| {
        Ok(found || migration.is_pending(scope.engine()) && migration.changes_keys(scope, index)?)
    })
}

/// Whether an expression or the predicate may come to call such a hash, through any number of functions. Each word of a
/// source counts as a call of all functions of that name: to rebuild an index too many does no harm.
fn calls_jsonb_hash(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    let (catalog, table) = (scope.catalog(), scope.relation(index.table)?);
    let (mut open, mut seen) = (Vec::new(), BTreeSet::new());
    for text in index.columns.iter().filter_map(|column| column.expression.as_ref()).chain(&index.predicate) {
        open.extend(functions_in([&read_expression(scope, text, &table)?]));
    }
    while let Some(oid) = open.pop() {
        let Some(function) = catalog.proc_by_oid(oid)?.filter(|_| seen.insert(oid)) else { continue };
        let source = &*function.prosrc;
        if HASHES_OF_JSONB.iter().any(|name| [*name, name.trim_end_matches("_extended")].contains(&source)) {
            return Ok(true);
        }
        if is_built_in(oid) {
            continue;
        }
        let bound = function.prosqlbody.iter().flat_map(|body| objects_in(body));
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
