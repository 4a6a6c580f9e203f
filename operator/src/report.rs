//! Parses a cluster's status report and determines from it which storage nodes have caught up.

use crate::decide::{Health, Member};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How old a sample of the cluster's status must be before it is used. The writer considers an unresponsive node
/// connected for four seconds. So just after a node restarts, the status may still describe its previous process.
const MIN_SAMPLE_AGE: Duration = Duration::from_secs(5);

/// The parts of `redoubt ctl status --json` that the operator reads.
#[derive(Debug, Deserialize)]
pub struct Report {
    pub members: Vec<Member>,
    #[serde(default)]
    pub instances: Vec<Instance>,
    writer: Option<Writer>,
    remote_writer: Option<Writer>,
}

#[derive(Debug, Deserialize)]
pub struct Instance {
    pub id: u16,
    pub role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Writer,
    Reader,
    #[serde(other)]
    Starting,
}

#[derive(Debug, Deserialize)]
pub struct Writer {
    pub postgres_version: Option<i32>,
    pub archiver: Option<Archiver>,
    pub groups: Vec<Group>,
}

#[derive(Debug, Deserialize)]
pub struct Archiver {
    pub error: Option<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub struct Group {
    pub pg: u32,
    pub tail: u64,
    pub change: Option<MembershipChange>,
    pub segments: Vec<Segment>,
}

#[derive(Debug, Deserialize)]
pub struct MembershipChange {
    pub leaving: u64,
    pub joining: u64,
}

#[derive(Debug, Deserialize)]
pub struct Segment {
    pub node: u16,
    pub segment: u64,
    pub scl: u64,
    pub ready: bool,
}

/// Samples of earlier status reports. Under load, no storage node is ever at the very end of the log. So a node counts
/// as caught up if it has reached the end of the log as of a recent sample.
#[derive(Default)]
pub struct ReportHistory {
    usable_sample: Option<ReportSample>,
    newest_sample: Option<ReportSample>,
}

struct ReportSample {
    taken_at: Duration,
    containers: BTreeSet<String>,
    tail_lsn_by_group: BTreeMap<u32, u64>,
}

impl Report {
    pub fn writer(&self) -> Option<&Writer> {
        self.writer.as_ref().or(self.remote_writer.as_ref())
    }
}

impl ReportHistory {
    /// Records a sample of the cluster's status if one is due. The `containers` must have been seen running before
    /// `taken_at`. The writer's report must have been fetched after `taken_at`.
    pub fn record_sample(&mut self, taken_at: Duration, containers: BTreeSet<String>, writer: &Writer) {
        if self.newest_sample.as_ref().is_none_or(|sample| taken_at >= sample.taken_at + MIN_SAMPLE_AGE) {
            let tail_lsn_by_group = writer.groups.iter().map(|group| (group.pg, group.tail)).collect();
            self.usable_sample =
                self.newest_sample.replace(ReportSample { taken_at, containers, tail_lsn_by_group });
        }
    }

    /// Returns the health of the storage node that runs in `container`. There are as many nodes as copies, so each node
    /// must have a segment of every protection group.
    pub fn health(&self, container: &str, node: Option<u16>, writer: &Writer) -> Health {
        let Some(sample) = &self.usable_sample else { return Health::Unknown };
        let has_caught_up = |group: &Group| {
            let is_moving = |id| {
                group.change.as_ref().is_some_and(|change| [change.leaving, change.joining].contains(&id))
            };
            let tail = sample.tail_lsn_by_group.get(&group.pg).copied().unwrap_or(0);
            group
                .segments
                .iter()
                .any(|one| Some(one.node) == node && one.ready && one.scl >= tail && !is_moving(one.segment))
        };
        let is_serving = sample.containers.contains(container) && writer.groups.iter().all(has_caught_up);
        if is_serving { Health::Serving } else { Health::Behind }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_when_it_reaches_a_recent_end_of_the_log() {
        let writer = |tail, scl, change| {
            let segments = vec![Segment { node: 1, segment: 7, scl, ready: true }];
            Writer {
                postgres_version: None,
                archiver: None,
                groups: vec![Group { pg: 0, tail, change, segments }],
            }
        };
        let mut history = ReportHistory::default();
        for (at, tail) in [(Duration::ZERO, 100), (MIN_SAMPLE_AGE, 200)] {
            assert_eq!(history.health("same", Some(1), &writer(tail, tail, None)), Health::Unknown);
            history.record_sample(at, ["same".into()].into(), &writer(tail, 0, None));
        }
        for (container, node, scl, change, expected) in [
            ("same", 1, 100, None, Health::Serving),
            ("same", 1, 99, None, Health::Behind),
            ("same", 2, 200, None, Health::Behind),
            ("same", 1, 200, Some(MembershipChange { leaving: 3, joining: 7 }), Health::Behind),
            ("restarted", 1, 200, None, Health::Behind),
        ] {
            assert_eq!(history.health(container, Some(node), &writer(200, scl, change)), expected);
        }
    }
}
