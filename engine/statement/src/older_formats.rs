//! Describes how earlier releases stored data differently, and tracks which migrations a volume has completed. A
//! standby reads its primary's volume unchanged, so statements must also be correct before a migration has run.

mod substring_calls;

use crate::privileges::called_functions;
use crate::scope::StatementScope;
use crate::stored_text::read_expression;
use redoubt_access::Engine;
use redoubt_analyze::query::{Call, Expr};
use redoubt_analyze::stored::referenced_objects;
use redoubt_analyze::visit;
use redoubt_buffer::ControlRegister;
use redoubt_catalog::ddl::class;
use redoubt_catalog::rows::PgProc;
use redoubt_catalog::{HASH, Index};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, collation, types};
use redoubt_plan::partition::JSONB_HASH_FUNCTIONS;
use redoubt_version::is_built_in;
use std::collections::BTreeSet;

/// `pg_proc.oid` of `substring(text, text, text)`.
pub const SIMILAR_SUBSTRING: Oid = 2074;
/// `pg_language.oid` of `sql`.
const SQL_LANGUAGE: Oid = 14;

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
    /// Keeps the results of `substring(... SIMILAR ...)` in constraints, generated columns, partition keys, and
    /// conditions of triggers and publications. Volume formats up to 7 took its character classes from the
    /// arguments' collation there.
    SimilarSubstringDefinitions = 22,
    /// Migrates the indexes whose keys or predicates were computed in that way.
    SimilarSubstringKeys = 23,
}

impl Migration {
    /// All migrations, in the order in which they run.
    pub const ALL: [Migration; 13] = [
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
        Self::SimilarSubstringDefinitions,
        Self::SimilarSubstringKeys,
    ];

    /// Whether the migration runs again at the next start, for the objects that prepared transactions may have created.
    /// One that cannot tell old definitions from new ones must not.
    pub fn waits_for_prepared_transactions(self) -> bool {
        self != Self::SimilarSubstringDefinitions
    }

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
                | Self::TextSearchVersions
                | Self::SimilarSubstringDefinitions
                | Self::SimilarSubstringKeys => false,
            };
            if is_changed {
                return Ok(true);
            }
        }
        match self {
            Self::JsonbHashes | Self::NestedDomainKeys => {
                may_call(scope, &key_expressions(scope, index)?, &is_jsonb_hash)
            }
            Self::SimilarSubstringKeys => may_have_collated_substrings(scope, index),
            _ => Ok(false),
        }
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
    use Migration::{JsonbHashes, NestedDomainKeys, OidvectorKeys, SimilarSubstringKeys};
    [JsonbHashes, OidvectorKeys, NestedDomainKeys, SimilarSubstringKeys].into_iter().try_fold(
        false,
        |found, migration| {
            Ok(found || migration.is_pending(scope.engine()) && migration.changes_index_keys(scope, index)?)
        },
    )
}

/// Whether a call is `substring(... SIMILAR ...)` with a result that may depend on a collation other than the default.
/// Only classes such as `[[:alpha:]]` do, and escaped letters such as `\w`.
pub fn is_collated_similar_substring(call: &Call) -> bool {
    if call.proc_oid != SIMILAR_SUBSTRING || [0, collation::DEFAULT_OID].contains(&call.input_collation) {
        return false;
    }
    let [_, Expr::Const { value: Datum::Text(pattern), .. }, Expr::Const { value: Datum::Text(escape), .. }] =
        &call.args[..]
    else {
        return true;
    };
    let starts_with_letter = |rest: &str| rest.starts_with(|first: char| first.is_ascii_alphabetic());
    pattern.contains("[:")
        || [&**escape, "\\"].iter().any(|escape| pattern.split(escape).skip(1).any(starts_with_letter))
}

/// Whether an index has such a call, or may reach one in PL/pgSQL. Functions in SQL have always used the default.
fn may_have_collated_substrings(scope: &StatementScope<'_>, index: &Index) -> PgResult<bool> {
    let expressions = key_expressions(scope, index)?;
    let is_direct = |expr: &Expr| {
        visit::any_node(
            expr,
            &mut |node, _| matches!(node, Expr::Call(call) if is_collated_similar_substring(call)),
        )
    };
    let is_indirect = |function: &PgProc| {
        !is_built_in(function.oid)
            && function.prolang != SQL_LANGUAGE
            && substring_calls::may_call_similar_substring(&function.prosrc)
    };
    Ok(expressions.iter().any(is_direct) || may_call(scope, &expressions, &is_indirect)?)
}

fn is_jsonb_hash(function: &PgProc) -> bool {
    let source = &*function.prosrc;
    JSONB_HASH_FUNCTIONS.iter().any(|name| [*name, name.trim_end_matches("_extended")].contains(&source))
}

/// Returns an index's expressions and its predicate.
fn key_expressions(scope: &StatementScope<'_>, index: &Index) -> PgResult<Vec<Expr>> {
    let table = scope.relation(index.table)?;
    let texts = index.columns.iter().filter_map(|column| column.expression.as_ref()).chain(&index.predicate);
    texts.map(|text| read_expression(scope, text, &table)).collect()
}

/// Whether expressions may call a function that `is_wanted`, directly or indirectly. To be conservative, each word in a
/// function's source counts as a call of every function with that name. At worst, an index is then rebuilt
/// unnecessarily.
fn may_call(
    scope: &StatementScope<'_>,
    expressions: &[Expr],
    is_wanted: &dyn Fn(&PgProc) -> bool,
) -> PgResult<bool> {
    let catalog = scope.catalog();
    let (mut open, mut seen) = (called_functions(expressions), BTreeSet::new());
    while let Some(oid) = open.pop() {
        let Some(function) = catalog.proc_by_oid(oid)?.filter(|_| seen.insert(oid)) else { continue };
        let source = &*function.prosrc;
        if is_wanted(&function) {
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
