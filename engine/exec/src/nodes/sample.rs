//! TABLESAMPLE: selects the rows that a scan returns (PostgreSQL's `bernoulli.c` and `system.c`).
//!
//! A row is selected by a hash of its TID and the seed, so the same seed selects the same TIDs.

use crate::exec::Exec;
use redoubt_access::Tid;
use redoubt_analyze::query::SampleMethod;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::random::Prng;
use redoubt_functions::{Datum, hash_float, hash_words};
use redoubt_plan::scan::Sample;

/// The sampling parameters of one scan.
pub(crate) struct Sampler {
    method: SampleMethod,
    /// Rows whose 32-bit hash is below this value are selected.
    hash_cutoff: u64,
    seed: u32,
}

impl Sampler {
    /// Evaluates the clause's arguments. Without REPEATABLE, a random seed is chosen once, so that a rescan returns the
    /// same rows.
    ///
    /// # Errors
    /// `2202H` and `2202G` for arguments that are NULL or out of range.
    pub(crate) fn start<'a>(
        x: &mut Exec<'a>,
        sample: &'a Sample,
        random_seed: &mut Option<u32>,
    ) -> PgResult<Sampler> {
        let refuse = |message: &str| Err(PgError::new(code::INVALID_TABLESAMPLE_ARGUMENT, message));
        let percent = match x.eval_value(&sample.size)? {
            Datum::Null => return refuse("TABLESAMPLE parameter cannot be null"),
            percent => f64::from(percent.as_float4()?),
        };
        if !(0.0..=100.0).contains(&percent) {
            return refuse("sample percentage must be between 0 and 100");
        }
        let seed = match &sample.seed {
            None => *random_seed.get_or_insert_with(|| Prng::from_entropy().next_u64() as u32),
            Some(seed) => match x.eval_value(seed)? {
                Datum::Null => {
                    let message = "TABLESAMPLE REPEATABLE parameter cannot be null";
                    return Err(PgError::new(code::INVALID_TABLESAMPLE_REPEAT, message));
                }
                seed => hash_float(seed.as_float8()?),
            },
        };
        let hash_cutoff = ((2.0_f64.powi(32)) * percent / 100.0).round_ties_even() as u64;
        Ok(Sampler { method: sample.method, hash_cutoff, seed })
    }

    /// Whether the row at this TID is in the sample.
    pub(crate) fn includes(&self, tid: Tid) -> bool {
        let hash = match self.method {
            SampleMethod::Bernoulli => hash_words(&[tid.block, u32::from(tid.slot), self.seed]),
            _ => hash_words(&[tid.block, self.seed]),
        };
        u64::from(hash) < self.hash_cutoff
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_size_matches_the_percentage() {
        for (percent, least, most) in
            [(0.0, 0, 0), (10.0, 850, 1150), (50.0, 4800, 5200), (100.0, 10_000, 10_000)]
        {
            let hash_cutoff = (2.0_f64.powi(32) * percent / 100.0).round_ties_even() as u64;
            let sampling = Sampler { method: SampleMethod::Bernoulli, hash_cutoff, seed: 7 };
            let chosen =
                (0..10_000).filter(|at| sampling.includes(Tid::new(at / 100, (at % 100) as u16 + 1))).count();
            assert!((least..=most).contains(&chosen), "{percent}%: {chosen}");
        }
        // SYSTEM selects whole blocks.
        let sampling = Sampler { method: SampleMethod::System, hash_cutoff: 1 << 31, seed: 7 };
        for block in 0..100 {
            let first = sampling.includes(Tid::new(block, 1));
            assert!((2..50).all(|slot| sampling.includes(Tid::new(block, slot)) == first));
        }
    }
}
