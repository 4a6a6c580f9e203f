//! The `pg_buffercache` extension. The buffer pool has no fixed slots, so a `bufferid` is a page's position in the list
//! of buffers that the session retrieved last.

use super::{invalid_parameter_error, with_locked_relation};
use redoubt_buffer::{BufferPool, BufferState, Fork, PageId, RelKey};
use redoubt_catalog::RelKind;
use redoubt_catalog::rows::{PgClass, PgDatabase};
use redoubt_catalog::{WriteStore, database_relations};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use rustc_hash::FxHashMap;

const DEFAULT_TABLESPACE: Oid = 1663;
/// PostgreSQL's highest usage count.
const MAX_USAGE_COUNT: u8 = 5;

/// Identifies the page in a buffer. All fields are 0 if the page belongs to no visible relation.
#[derive(Clone, Copy, Default)]
struct BufferTag {
    filenode: Oid,
    tablespace: Oid,
    database: Oid,
    fork: i16,
    block: u32,
}

/// Returns the rows of the `pg_buffercache` view, with unused buffers last.
pub fn buffer_rows(scope: &StatementScope<'_>) -> PgResult<impl Iterator<Item = Vec<Datum>> + Send + use<>> {
    let buffers = buffer_pool(scope.tx).buffer_states();
    let ids = Vec::from_iter(buffers.iter().map(|buffer| buffer.id));
    let tags = redoubt_buffer::run_blocking(|| buffer_tags(scope, &ids))?;
    scope.tx.state.libraries.buffercache_pages.replace(ids);
    Ok((0..capacity_pages(scope.tx).max(buffers.len())).map(move |at| {
        let mut row = vec![count_datum(at + 1)];
        if let Some((buffer, tag)) = buffers.get(at).zip(tags.get(at)) {
            row.extend([tag.filenode, tag.tablespace, tag.database].map(Datum::Oid));
            row.extend([Datum::Int2(tag.fork), Datum::Int8(tag.block.into()), Datum::Bool(buffer.is_dirty)]);
            row.extend([Datum::Int2(buffer.usage_count.into()), count_datum(buffer.pin_count)]);
        }
        row.resize(9, Datum::Null);
        row
    }))
}

/// Implements `pg_buffercache_summary`.
pub fn buffercache_summary(tx: Transaction<'_>) -> Vec<Datum> {
    let buffers = buffer_pool(tx).buffer_states();
    let [used, dirty, pinned] = buffer_counts(buffers.iter());
    let usage: f64 = buffers.iter().map(|buffer| f64::from(buffer.usage_count)).sum();
    let mut row = Vec::from([used, capacity_pages(tx).saturating_sub(used), dirty, pinned].map(count_datum));
    row.push(if used == 0 { Datum::Null } else { Datum::Float8(usage / used as f64) });
    row
}

/// Implements `pg_buffercache_usage_counts`.
pub fn usage_counts(tx: Transaction<'_>) -> Vec<Vec<Datum>> {
    let buffers = buffer_pool(tx).buffer_states();
    let row = |usage: u8| {
        let [used, dirty, pinned] =
            buffer_counts(buffers.iter().filter(|buffer| buffer.usage_count == usage));
        let unused = if usage == 0 { capacity_pages(tx).saturating_sub(buffers.len()) } else { 0 };
        [usage.into(), used + unused, dirty, pinned].map(count_datum).into()
    };
    (0..=MAX_USAGE_COUNT).map(row).collect()
}

/// Implements `pg_buffercache_evict`. It never flushes a page.
pub fn evict(tx: Transaction<'_>, number: i32) -> PgResult<Vec<Datum>> {
    check_superuser(tx, "pg_buffercache_evict")?;
    let mut listed = tx.state.libraries.buffercache_pages.borrow_mut();
    if listed.is_empty() {
        *listed = cached_pages(tx);
    }
    if number < 1 || number as usize > capacity_pages(tx).max(listed.len()) {
        return Err(PgError::internal(format!("bad buffer ID: {number}")));
    }
    let is_evicted = listed.get(number as usize - 1).is_some_and(|id| buffer_pool(tx).evict(*id));
    Ok([is_evicted, false].map(Datum::Bool).into())
}

/// Implements `pg_buffercache_evict_all`.
pub fn evict_all(tx: Transaction<'_>) -> PgResult<Vec<Datum>> {
    check_superuser(tx, "pg_buffercache_evict_all").map(|()| evict_pages(tx, &cached_pages(tx)))
}

/// Implements `pg_buffercache_evict_relation`.
pub fn evict_relation(tx: Transaction<'_>, oid: Oid) -> PgResult<Vec<Datum>> {
    check_superuser(tx, "pg_buffercache_evict_relation")?;
    with_locked_relation(tx, oid, |target| {
        if target.relation.persistence.is_temporary() {
            return Err(invalid_parameter_error(
                "relation uses local buffers, pg_buffercache_evict_relation() is intended to be used for shared buffers only",
            ));
        }
        let (cached, mut own) = (cached_pages(tx), Vec::new());
        let is_toast = target.relation.kind == RelKind::ToastTable;
        let owner = if is_toast { &target.table } else { &target.relation };
        for fork in Fork::ALL
            .into_iter()
            .filter(|fork| owner.has_storage() && fork.of_toast_table().is_some() == is_toast)
        {
            own.extend(
                relation_blocks_among_pages(tx, RelKey { node: owner.node, fork }, &cached)?
                    .iter()
                    .map(|(at, _)| cached[*at]),
            );
        }
        Ok(evict_pages(tx, &own))
    })
}

fn buffer_tags(scope: &StatementScope<'_>, pages: &[PageId]) -> PgResult<Vec<BufferTag>> {
    let mut tags = vec![BufferTag::default(); pages.len()];
    let filenode = |class: &PgClass| if class.relfilenode == 0 { class.oid } else { class.relfilenode };
    let store = scope.store().across_databases();
    for database in store.view().scan::<PgDatabase>()? {
        let relations = database_relations(&store, database.oid)?;
        let filenodes = FxHashMap::from_iter(relations.iter().map(|(class, _)| (class.oid, filenode(class))));
        for (class, node) in relations.iter().filter_map(|(class, node)| Some((class, (*node)?))) {
            scope.session_info().backend.check_for_interrupts()?;
            let tablespace = if class.reltablespace == 0 { DEFAULT_TABLESPACE } else { class.reltablespace };
            let database = if class.relisshared { 0 } else { database.oid };
            for key in Fork::ALL.map(|fork| RelKey { node, fork }) {
                let (filenode, fork) =
                    match filenodes.get(&class.reltoastrelid).zip(key.fork.of_toast_table()) {
                        Some((toast, fork)) => (*toast, fork as i16),
                        None => (filenode(class), key.fork as i16),
                    };
                for (at, block) in relation_blocks_among_pages(scope.tx, key, pages)? {
                    tags[at] = BufferTag { filenode, tablespace, database, fork, block };
                }
            }
        }
    }
    Ok(tags)
}

fn relation_blocks_among_pages(
    tx: Transaction<'_>,
    key: RelKey,
    pages: &[PageId],
) -> PgResult<Vec<(usize, u32)>> {
    let relation = tx.session_info.shared.engine.space().relation(key)?;
    relation.map_or(Ok(Vec::new()), |relation| relation.find_blocks_for_pages(pages))
}

fn evict_pages(tx: Transaction<'_>, pages: &[PageId]) -> Vec<Datum> {
    let evicted = pages.iter().filter(|id| buffer_pool(tx).evict(**id)).count();
    [evicted, 0, pages.len() - evicted].map(count_datum).into()
}

/// Returns the numbers of all, dirty and pinned buffers.
fn buffer_counts<'a>(buffers: impl Iterator<Item = &'a BufferState>) -> [usize; 3] {
    buffers.fold([0; 3], |[all, dirty, pinned], buffer| {
        [all + 1, dirty + usize::from(buffer.is_dirty), pinned + usize::from(buffer.pin_count > 0)]
    })
}

fn check_superuser(tx: Transaction<'_>, function: &str) -> PgResult<()> {
    let refusal =
        || PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("must be superuser to use {function}()"));
    tx.session_info.is_superuser().then_some(()).ok_or_else(refusal)
}

fn cached_pages(tx: Transaction<'_>) -> Vec<PageId> {
    buffer_pool(tx).buffer_states().iter().map(|buffer| buffer.id).collect()
}

fn buffer_pool(tx: Transaction<'_>) -> &BufferPool {
    tx.session_info.shared.engine.pool()
}

fn capacity_pages(tx: Transaction<'_>) -> usize {
    tx.settings.int(Parameter::SharedBuffers) as usize
}

fn count_datum(number: usize) -> Datum {
    Datum::Int4(number as i32)
}
