//! `TABLESAMPLE system_rows (n)` and `system_time (n)`: read a table's blocks in random order, until they have n rows
//! or n milliseconds have passed. The other blocks are not read.

use crate::exec::Exec;
use crate::table::TableReader;
use redoubt_access::{Direction, HeapScan};
use redoubt_analyze::query::SampleMethod;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_functions::random::Prng;
use redoubt_plan::scan::{Sample, ScanColumns};
use std::time::Instant;

/// The state of a sample. The block order is chosen once, so that a rescan returns the same rows.
pub(crate) struct BlockSample {
    block_count: u64,
    first_block: u64,
    /// The step from one sampled block to the next. It is coprime to `block_count`, so each block is visited once.
    stride: u64,
    blocks_read: u64,
    /// What ends the sample. `None` until the argument has been evaluated.
    limit: Option<SampleLimit>,
    block_scan: Option<HeapScan>,
}

#[derive(Clone, Copy)]
enum SampleLimit {
    RowsLeft(i64),
    Time { began: Instant, limit_ms: f64 },
}

impl BlockSample {
    pub(crate) fn new(blocks: u32) -> Self {
        let (block_count, mut random) = (u64::from(blocks), Prng::from_entropy());
        let [first_block, least] = [(); 2].map(|()| random.next_u64() % block_count.max(1));
        let stride = (least..block_count).find(|stride| gcd(*stride, block_count) == 1).unwrap_or(1);
        BlockSample { block_count, first_block, stride, blocks_read: 0, limit: None, block_scan: None }
    }

    pub(crate) fn rewind(&mut self) {
        (self.blocks_read, self.limit, self.block_scan) = (0, None, None);
    }

    /// Writes the next row to its slots. Returns false at the end.
    pub(crate) fn next<'a>(
        &mut self,
        x: &mut Exec<'a>,
        sample: &'a Sample,
        table: &TableReader,
        columns: &ScanColumns,
    ) -> PgResult<bool> {
        let limit = match self.limit {
            Some(limit) => limit,
            None => *self.limit.insert(sample_limit(sample.method, x.eval_value(&sample.size)?)?),
        };
        if matches!(limit, SampleLimit::RowsLeft(0)) {
            return Ok(false);
        }
        loop {
            if let Some(scan) = &mut self.block_scan
                && let Some((tid, tuple)) = scan.next_without_detoasting(Direction::Forward)?
            {
                if let SampleLimit::RowsLeft(left) = limit {
                    self.limit = Some(SampleLimit::RowsLeft(left - 1));
                }
                table.load_row(columns, tid, tuple, x)?;
                return Ok(true);
            }
            let is_late = matches!(limit, SampleLimit::Time { began, limit_ms }
                if began.elapsed().as_secs_f64() * 1000.0 >= limit_ms);
            if is_late || self.blocks_read == self.block_count {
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

fn sample_limit(method: SampleMethod, size: &Datum) -> PgResult<SampleLimit> {
    let message = match (method, size) {
        (_, Datum::Null) => "TABLESAMPLE parameter cannot be null",
        (SampleMethod::SystemTime(_), size) => match size.as_float8()? {
            limit_ms if limit_ms >= 0.0 => return Ok(SampleLimit::Time { began: Instant::now(), limit_ms }),
            _ => "sample collection time must not be negative",
        },
        (_, Datum::Int8(..0)) => "sample size must not be negative",
        (_, size) => return size.as_int8().map(SampleLimit::RowsLeft),
    };
    Err(PgError::new(code::INVALID_TABLESAMPLE_ARGUMENT, message))
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
