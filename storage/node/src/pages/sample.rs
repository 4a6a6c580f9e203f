//! Chooses places in a store's index at which checks begin, so that short-lived processes together cover all of it.

use redoubt_io::PageDevice;

use super::error::StoreError;
use super::index::NodeRef;
use super::store::PageStore;

/// The number of pages whose index entries a start checks.
const PAGES_CHECKED_AT_START: u64 = 4096;
/// The fractional parts of the golden ratio and of the square root of two, in units of 2^-64. The multiples of each
/// fill the unit interval evenly.
const STRIDES: [u64; 2] = [0x9E37_79B9_7F4A_7C15, 0x6A09_E667_F3BC_C909];

impl<D: PageDevice> PageStore<D> {
    /// Returns a page that is stored, or else unknown. Consecutive values of `turn` give pages that are spread over the
    /// store. Reads one path of the index.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn sample_page(&self, turn: u64) -> Result<Option<u64>, StoreError> {
        let [mut fraction, mut journal_fraction] = STRIDES.map(|stride| turn.wrapping_mul(stride));
        let rank = take_digit(&mut journal_fraction, self.page_counts().pages as usize);
        if let Some(page) = self.journal.borrow().keys().nth(rank) {
            return Ok(Some(*page));
        }
        let (_reading, tree) = (self.read_guard(), self.current_superblock.borrow().tree);
        let mut next = tree.root.map(|blob| NodeRef { level: tree.height, number: 0, blob });
        while let Some(at) = next {
            let node = self.read_node(tree, at, at.level > 1).await?;
            let Some(node) = node else { return Ok(Some(at.pages(tree).start)) };
            let Some(&(key, entry)) = node.get(take_digit(&mut fraction, node.len())) else { break };
            if at.level == 1 {
                return Ok(Some(key));
            }
            next = entry.image.map(|blob| NodeRef { level: at.level - 1, number: key, blob });
        }
        Ok(None)
    }

    /// Looks for damage in all of a small index, or in a part of a large one that depends on `turn`.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn check_part_of_index(&self, turn: u64) -> Result<(), StoreError> {
        let is_large = self.page_counts().pages > PAGES_CHECKED_AT_START;
        let first = if is_large { self.sample_page(turn).await? } else { None };
        self.scan(first.unwrap_or(0)..u64::MAX, PAGES_CHECKED_AT_START as usize).await.map(drop)
    }
}

/// Removes the first digit in base `base` from a fraction in units of 2^-64, and returns it.
fn take_digit(fraction: &mut u64, base: usize) -> usize {
    let product = u128::from(*fraction) * base as u128;
    *fraction = product as u64;
    (product >> 64) as usize
}
