//! The statistics that follow the sessions of an instance that steps down. The next instance adds them to its own.

use crate::instance::Instance;
use redoubt_buffer::{Fork, RelKey, RelNode, UsageCounter};
use redoubt_error::PgResult;
use redoubt_extensions::MovedStatementStatistics;
use serde::{Deserialize, Serialize};

/// The counters of a relation that move, in the order in which they are serialized.
const RELATION_COUNTERS: [UsageCounter; 5] = [
    UsageCounter::Scans,
    UsageCounter::RowsReturned,
    UsageCounter::RowsFetched,
    UsageCounter::BlocksHit,
    UsageCounter::BlocksRead,
];

/// The contents of `pg_stat_statements`, and the counts of reads from tables and indexes. The counts of changed rows
/// are saved in the volume instead.
#[derive(Serialize, Deserialize)]
pub struct MovedStatistics {
    statements: Option<MovedStatementStatistics>,
    relations: Vec<MovedRelationReads>,
}

#[derive(Serialize, Deserialize)]
struct MovedRelationReads {
    node: u32,
    fork: u8,
    counts: [u64; RELATION_COUNTERS.len()],
    last_scan_us: Option<i64>,
}

impl Instance {
    /// Exports the statistics for the instance that takes over this one's sessions.
    pub fn export_statistics(&self) -> MovedStatistics {
        let space = self.shared.engine.space();
        let export = |key: RelKey| {
            let relation = space.relation_if_open(key)?;
            let counts = RELATION_COUNTERS.map(|counter| relation.read_stats.total(counter));
            counts.iter().any(|count| *count > 0).then(|| MovedRelationReads {
                node: key.node.0,
                fork: key.fork as u8,
                counts,
                last_scan_us: relation.read_stats.last_scan_at_us(),
            })
        };
        let keys = space.relation_keys().into_iter();
        MovedStatistics {
            statements: self.statement_statistics.as_ref().map(|statistics| statistics.export_for_move()),
            relations: keys
                .filter(|key| matches!(key.fork, Fork::Main | Fork::Overflow))
                .filter_map(export)
                .collect(),
        }
    }

    /// Adds another instance's statistics to this one's.
    ///
    /// # Errors
    /// Fails if a relation cannot be opened.
    pub fn merge_statistics(&self, moved: MovedStatistics) -> PgResult<()> {
        if let Some((own, statements)) = self.statement_statistics.as_ref().zip(moved.statements) {
            own.merge(statements);
        }
        for MovedRelationReads { node, fork, counts, last_scan_us } in moved.relations {
            let Some(fork) = Fork::ALL.into_iter().find(|known| *known as u8 == fork) else { continue };
            let Some(relation) = self.shared.engine.space().relation(RelKey { node: RelNode(node), fork })?
            else {
                continue;
            };
            for (counter, count) in RELATION_COUNTERS.into_iter().zip(counts) {
                relation.read_stats.record(counter, count);
            }
            if let Some(time_us) = last_scan_us.max(relation.read_stats.last_scan_at_us()) {
                relation.read_stats.record_scan_time(time_us);
            }
        }
        Ok(())
    }
}
