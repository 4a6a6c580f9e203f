//! Verifies a whole index concurrently with writers, and counts its pages.

use std::collections::BTreeSet;

use redoubt_buffer::{AccessHint, BlockNo, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use redoubt_page::{Page, PageId};

use crate::gist::keys::{GistColumns, leaf_key_payload, union_of_two_keys};
use crate::gist::node::Node;
use crate::gist::{Gist, ROOT_BLOCK, corruption_error};
use crate::page_stats::{RelationPageStats, visit_blocks};
use crate::tuple::Tid;

impl Gist {
    /// Counts the pages and entries of the index. May run concurrently with writers.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn page_stats(&self) -> PgResult<RelationPageStats> {
        let mut census = RelationPageStats { block_count: self.nblocks(), ..RelationPageStats::default() };
        visit_blocks(
            &self.space,
            &self.main_fork,
            ROOT_BLOCK..census.block_count,
            AccessHint::Once,
            |_, page| {
                match Node::new(page)? {
                    node if node.is_deleted() => census.deleted_pages += 1,
                    node if node.is_leaf() => census.add_leaf(page, node.items()),
                    _ => census.inner_pages += 1,
                }
                Ok(())
            },
        )?;
        Ok(census)
    }

    /// Verifies the whole index, and returns its entries in the order visited.
    ///
    /// # Errors
    /// Same as [`Gist::verify`].
    pub fn check_and_list_entries(&self, columns: &GistColumns) -> PgResult<Vec<(Vec<u8>, Tid)>> {
        let mut entries = Vec::new();
        self.verify(columns, &mut |key, payload, tid| {
            entries.push(([key, payload].concat(), tid));
            Ok(())
        })?;
        Ok(entries)
    }

    /// Calls `visit` with the key, payload and TID of each entry that a search can reach. Checks that every node is
    /// reached once, is one level below its parent, and is covered by its parent's key. The caller must hold a
    /// snapshot.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume or from `visit`.
    pub fn verify(
        &self,
        columns: &GistColumns,
        visit: &mut impl FnMut(&[u8], &[u8], Tid) -> PgResult<()>,
    ) -> PgResult<()> {
        let (mut seen, mut page) = (BTreeSet::new(), Page::never_written(PageId::new(0)));
        let mut nodes = vec![(ROOT_BLOCK, None::<Downlink>)];
        let mut ahead = ReadAhead::default();
        while let Some((block, downlink)) = nodes.pop() {
            interrupts::check()?;
            let following = nodes.iter().rev().map(|(block, _)| *block);
            page.copy_from(
                &self.space.pin_and_read_ahead(&self.main_fork, block, &mut ahead, following)?.read(),
            );
            if page.validate().is_err() {
                return Err(corruption_error(&page, "its slots are malformed"));
            }
            let node = Node::new(&page)?;
            if !seen.insert(block) {
                return Err(corruption_error(&page, "two entries lead to it"));
            }
            if let Some(downlink) = downlink {
                // The downlink is valid only while the parent is unchanged. Replay may have updated only one of the two
                // pages.
                if let Some(fault) = downlink.find_inconsistency(columns, node)
                    && !self.pool().is_replaying()
                    && self.pin(downlink.parent)?.read().lsn().get() == downlink.parent_lsn
                {
                    return Err(corruption_error(&page, fault));
                }
                nodes.extend(
                    node.right_sibling_if_split_since(downlink.parent_lsn)
                        .map(|right| (right, Some(downlink))),
                );
            }
            for slot in (0..node.len()).filter(|_| !node.is_deleted()) {
                let key = node.key(slot);
                if let Some(level) = node.header().level.checked_sub(1) {
                    let downlink =
                        Downlink { parent: block, parent_lsn: page.lsn().get(), level, key: key.to_vec() };
                    nodes.push((node.child(slot), Some(downlink)));
                } else {
                    let (key, payload) = key.split_at(key.len() - leaf_key_payload(columns, key).len());
                    visit(key, payload, node.tid(slot))?;
                }
            }
        }
        Ok(())
    }
}

/// What an inner node records about one child, saved in order to check the child against it.
struct Downlink {
    parent: BlockNo,
    parent_lsn: u64,
    level: u16,
    key: Vec<u8>,
}

impl Downlink {
    fn find_inconsistency(&self, columns: &GistColumns, child: Node<'_>) -> Option<&'static str> {
        if child.is_deleted() {
            return Some("it is in the tree and deleted");
        }
        if child.header().level != self.level {
            return Some("it is not on the level below its parent's");
        }
        // A union may be encoded differently from a single value's key, and may use either of two equal bounds.
        let own = union_of_two_keys(columns, &self.key, &self.key);
        let covers = |key| {
            union_of_two_keys(columns, &own, key) == own || union_of_two_keys(columns, key, &own) == own
        };
        (0..child.len())
            .any(|slot| !covers(child.key(slot)))
            .then_some("its parent's key does not cover all of its keys")
    }
}
