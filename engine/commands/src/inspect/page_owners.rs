//! Maps pages of the volume to the relations that they belong to, for `redoubt ctl repair`.

use redoubt_buffer::{Fork, PageId, RelKey};
use redoubt_catalog::rows::PgDatabase;
use redoubt_catalog::{WriteStore, database_relations};
use redoubt_error::PgResult;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// Describes the block, relation and database of each of the sorted `pages`. Gives `None` for a page that belongs to no
/// relation.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn describe_pages(tx: Transaction<'_>, pages: &[PageId]) -> PgResult<Vec<Option<String>>> {
    let (scope, engine) = (StatementScope::with_latest_snapshot(tx)?, &tx.session_info.shared.engine);
    let mut owners = vec![None; pages.len()];
    let store = scope.store().across_databases();
    for database in store.view().scan::<PgDatabase>()? {
        for (class, node) in database_relations(&store, database.oid)? {
            let Some(node) = node else { continue };
            for fork in Fork::ALL {
                let Some(relation) = engine.space().relation(RelKey { node, fork })? else { continue };
                let part = match fork {
                    Fork::Main => "",
                    Fork::FreeSpace => "the free space map of ",
                    Fork::Visibility => "the visibility map of ",
                    Fork::Overflow => "the TOASTed values of ",
                    Fork::OverflowFreeSpace => "the free space map of the TOASTed values of ",
                    Fork::OverflowVisibility => "the visibility map of the TOASTed values of ",
                };
                for (index, block) in relation.find_blocks_for_pages(pages)? {
                    let name = &*class.relname;
                    owners[index] = Some(match class.relisshared {
                        true => format!("block {block} of {part}{name}"),
                        false => format!("block {block} of {part}{name} in database {}", &*database.datname),
                    });
                }
            }
        }
    }
    Ok(owners)
}
