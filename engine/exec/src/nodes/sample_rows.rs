//! `TABLESAMPLE system_rows (n)`: reads a table's blocks in random order until it has n rows. The other blocks are not
//! read.

use crate::exec::Exec;
use crate::table::TableReader;
use redoubt_access::{Direction, HeapScan};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_functions::random::Prng;
use redoubt_plan::program::CompiledValue;
use redoubt_plan::scan::ScanColumns;

/// The state of a `system_rows` sample. The block order is chosen once, so that a rescan returns the same rows.
pub(crate) struct SystemRowsSample {
    block_count: u64,
    first_block: u64,
    /// The step from one sampled block to the next. It is coprime to `block_count`, so each block is visited once.
    stride: u64,
    blocks_read: u64,
    /// The number of rows still to return. `None` until the argument has been evaluated.
    rows_left: Option<i64>,
    block_scan: Option<HeapScan>,
}

impl SystemRowsSample {
    pub(crate) fn new(blocks: u32) -> Self {
        let (block_count, mut random) = (u64::from(blocks), Prng::from_entropy());
        let [first_block, least] = [(); 2].map(|()| random.next_u64() % block_count.max(1));
        let stride = (least..block_count).find(|stride| gcd(*stride, block_count) == 1).unwrap_or(1);
        SystemRowsSample {
            block_count,
            first_block,
            stride,
            blocks_read: 0,
            rows_left: None,
            block_scan: None,
        }
    }

    pub(crate) fn rewind(&mut self) {
        (self.blocks_read, self.rows_left, self.block_scan) = (0, None, None);
    }

    /// Writes the next row to its slots. Returns false at the end.
    pub(crate) fn next<'a>(
        &mut self,
        x: &mut Exec<'a>,
        size: &'a CompiledValue,
        table: &TableReader,
        columns: &ScanColumns,
    ) -> PgResult<bool> {
        let left = match self.rows_left {
            Some(left) => left,
            None => *self.rows_left.insert(sample_size_in_rows(x.eval_value(size)?)?),
        };
        if left == 0 {
            return Ok(false);
        }
        loop {
            if let Some(scan) = &mut self.block_scan
                && let Some((tid, tuple)) = scan.next_without_detoasting(Direction::Forward)?
            {
                self.rows_left = Some(left - 1);
                table.load_row(columns, tid, tuple, x)?;
                return Ok(true);
            }
            if self.blocks_read == self.block_count {
                return Ok(false);
            }
            x.ctx.check_for_interrupts()?;
            let block = ((self.first_block + self.blocks_read * self.stride) % self.block_count) as u32;
            self.blocks_read += 1;
            self.block_scan = Some(HeapScan::for_blocks(
                table.table.heap.clone(),
                x.ctx.storage.snapshot.clone(),
                block,
                block + 1,
            ));
        }
    }
}

fn sample_size_in_rows(size: &Datum) -> PgResult<i64> {
    let message = match size {
        Datum::Null => "TABLESAMPLE parameter cannot be null",
        Datum::Int8(..0) => "sample size must not be negative",
        size => return size.as_int8(),
    };
    Err(PgError::new(code::INVALID_TABLESAMPLE_ARGUMENT, message))
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
