//! The `pgstattuple` extension. Each function returns the values of its output parameters.

use super::{InspectedRelation, with_locked_relation};
use redoubt_access::{IndexKind, RelationPageStats};
use redoubt_catalog::{BTREE, GIN, HASH, Index, IndexMethod, RelKind};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::transaction::Transaction;
use std::sync::Arc;

const PAGE_BYTES: u64 = redoubt_page::PAGE_BYTES as u64;
/// The format version that PostgreSQL 15 reports for B-tree and hash indexes. Tools check it to decide whether an index
/// needs a rebuild.
const BTREE_AND_HASH_VERSION: Datum = Datum::Int4(4);
const GIN_VERSION: Datum = Datum::Int4(2);

/// Implements `pgstattuple`.
pub fn tuple_stats(tx: Transaction<'_>, oid: Oid) -> PgResult<Vec<Datum>> {
    with_locked_relation(tx, oid, |target| {
        let refusal = |name: &str| format!("cannot get tuple-level statistics for relation \"{name}\"");
        target.check_kind(
            &[RelKind::Table, RelKind::MatView, RelKind::ToastTable, RelKind::Sequence, RelKind::Index],
            code::FEATURE_NOT_SUPPORTED,
            refusal,
        )?;
        collect_page_stats(target).map(|census| space_usage(&census))
    })
}

/// Implements `pgstattuple_approx`. Unlike in PostgreSQL, it reads every page.
pub fn approximate_tuple_stats(tx: Transaction<'_>, oid: Oid) -> PgResult<Vec<Datum>> {
    with_locked_relation(tx, oid, |target| {
        target.check_kind(
            &[RelKind::Table, RelKind::MatView, RelKind::ToastTable],
            code::FEATURE_NOT_SUPPORTED,
            |name| format!("relation \"{name}\" is of wrong relation kind"),
        )?;
        let census = collect_page_stats(target)?;
        let mut values = space_usage(&census);
        values.insert(1, Datum::Float8(if census.block_count == 0 { 0.0 } else { 100.0 }));
        Ok(values)
    })
}

/// Implements `pgstatindex`. `empty_pages` is always 0, because it counts half-dead leaves and those never occur.
pub fn btree_index_stats(tx: Transaction<'_>, oid: Oid) -> PgResult<Vec<Datum>> {
    with_locked_relation(tx, oid, |target| {
        check_method(target, BTREE, "btree")?;
        let found @ RelationPageStats { root_block_and_level: (root, level), leaf_pages, .. } =
            collect_page_stats(target)?;
        let counts = [
            u64::from(found.block_count) * PAGE_BYTES,
            root.into(),
            found.inner_pages,
            leaf_pages,
            0,
            found.deleted_pages,
        ];
        let room = leaf_pages * PAGE_BYTES;
        let shares = [percent(room - found.free_bytes, room), percent(found.leaves_out_of_order, leaf_pages)];
        Ok([&[BTREE_AND_HASH_VERSION, Datum::Int4(level.into())][..], &counts.map(count_datum), &shares]
            .concat())
    })
}

/// Implements `pgstathashindex`. A hash index is a B-tree of hash codes, whose leaves are reported as buckets.
pub fn hash_index_stats(tx: Transaction<'_>, oid: Oid) -> PgResult<Vec<Datum>> {
    with_locked_relation(tx, oid, |target| {
        check_method(target, HASH, "hash")?;
        let RelationPageStats { leaf_pages, deleted_pages, entry_count, free_bytes, .. } =
            collect_page_stats(target)?;
        let free =
            percent(free_bytes + deleted_pages * PAGE_BYTES, (leaf_pages + deleted_pages) * PAGE_BYTES);
        Ok([
            &[BTREE_AND_HASH_VERSION][..],
            &[leaf_pages, 0, 0, deleted_pages, entry_count, 0].map(count_datum),
            &[free],
        ]
        .concat())
    })
}

/// Implements `pgstatginindex`. Entries go directly into the tree, so none is ever pending.
pub fn gin_index_stats(tx: Transaction<'_>, oid: Oid) -> PgResult<Vec<Datum>> {
    with_locked_relation(tx, oid, |target| {
        check_method(target, GIN, "GIN").map(|()| vec![GIN_VERSION, Datum::Int4(0), count_datum(0)])
    })
}

/// Implements `pg_relpages`.
pub fn relation_pages(tx: Transaction<'_>, oid: Oid) -> PgResult<Datum> {
    with_locked_relation(tx, oid, |target| {
        target.check_kind(
            &[RelKind::Table, RelKind::MatView, RelKind::ToastTable, RelKind::Sequence, RelKind::Index],
            code::WRONG_OBJECT_TYPE,
            |name| format!("cannot get page count of relation \"{name}\""),
        )?;
        let blocks = match target.index()? {
            Some(_) if !target.relation.has_storage() => 0,
            Some(index) => index.open(target.scope.engine())?.nblocks(),
            None => target.heap()?.map_or(0, |heap| heap.nblocks()),
        };
        Ok(count_datum(blocks.into()))
    })
}

fn index_or_error_if_invalid(target: &InspectedRelation<'_>) -> PgResult<Option<Arc<Index>>> {
    match target.index()? {
        Some(index) if !index.row.indisvalid => Err(PgError::new(
            code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("index \"{}\" is not valid", index.name),
        )),
        other => Ok(other),
    }
}

fn check_method(target: &InspectedRelation<'_>, method: Oid, word: &str) -> PgResult<()> {
    if index_or_error_if_invalid(target)?
        .is_some_and(|index| IndexMethod::implementation_oid(index.method) == method)
    {
        return Ok(());
    }
    Err(PgError::new(
        code::WRONG_OBJECT_TYPE,
        format!("relation \"{}\" is not a {word} index", target.relation.name),
    ))
}

fn collect_page_stats(target: &InspectedRelation<'_>) -> PgResult<RelationPageStats> {
    let engine = target.scope.engine();
    match index_or_error_if_invalid(target)? {
        Some(_) if !target.relation.has_storage() => Ok(RelationPageStats::default()),
        Some(index)
            if matches!(
                IndexMethod::by_oid(index.method).and_then(IndexMethod::kind),
                Some(IndexKind::Gist)
            ) =>
        {
            engine.gist(index.node)?.page_stats()
        }
        Some(index) => engine.btree(index.node)?.page_stats(),
        None => target.heap()?.map_or(Ok(RelationPageStats::default()), |heap| heap.page_stats()),
    }
}

fn space_usage(census: &RelationPageStats) -> Vec<Datum> {
    let (all, free) =
        (u64::from(census.block_count) * PAGE_BYTES, census.free_bytes + census.deleted_pages * PAGE_BYTES);
    let [live, dead] = [census.live_items, census.dead_items].map(|items| {
        [count_datum(items.count), count_datum(items.total_bytes), percent(items.total_bytes, all)]
    });
    [&[count_datum(all)][..], &live, &dead, &[count_datum(free), percent(free, all)]].concat()
}

fn count_datum(number: u64) -> Datum {
    Datum::Int8(number.cast_signed())
}

/// Returns a percentage rounded to two decimal places.
fn percent(part: u64, whole: u64) -> Datum {
    Datum::Float8((part as f64 * 10_000.0 / whole.max(1) as f64).round() / 100.0)
}
