//! Turns changes in the writer's status into events. It has its own thread, because it must keep running while writes
//! are blocked.

use crate::instance::events;
use crate::instance::reports::WriterStatus;
use redoubt_client::Volume;
use redoubt_console::history::{EventKind, EventLevel};
use redoubt_session::Instance;
use redoubt_session::cluster::{Member, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A period of write throttling ends after this many seconds without throttling. Shorter gaps are ignored, because
/// throttling comes in bursts.
const THROTTLE_QUIET_PERIOD_S: u64 = 10;

/// An abnormal state of the volume, such as a node being down. Its start and its end are both reported as events.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    NodeDown(u16),
    NoWriteQuorum,
    DiskFull,
    /// Writes are throttled, for the named cause.
    Throttled(String),
}

/// One continuous period during which a [`Condition`] held. Times are in seconds since the watcher started.
struct ConditionPeriod {
    first_seen_s: u64,
    last_seen_s: u64,
    is_reported: bool,
}

#[derive(Default)]
struct ClusterEventWatcher {
    episodes: BTreeMap<Condition, ConditionPeriod>,
    known_readers: Vec<Member>,
    damaged_read_count: u64,
}

/// An event's kind, level, message and detail.
type DetectedEvent = (EventKind, EventLevel, String, String);

/// Starts the thread that turns changes in the writer's status into events. It begins once this instance has a writable
/// volume, and runs until the returned sender is dropped.
pub(super) fn start(instance: Weak<Instance>, volume: Arc<OnceLock<Volume>>) -> io::Result<mpsc::Sender<()>> {
    let (stop, stopping) = mpsc::channel();
    let run = move || {
        let (mut watcher, begun) = (ClusterEventWatcher::default(), Instant::now());
        while stopping.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let Some(instance) = instance.upgrade() else { return };
            let Some(volume) = volume.get().filter(|volume| volume.terminal_error().is_none()) else {
                continue;
            };
            let status = WriterStatus::collect(volume, &[], 0, None);
            let members = instance.cluster().map_or_else(Vec::new, |cluster| cluster.status().members);
            for (kind, level, message, detail) in
                watcher.detect_events(begun.elapsed().as_secs(), &status, &members)
            {
                events::record(kind, level, &message, &detail);
            }
        }
    };
    std::thread::Builder::new().name("redoubt-events".into()).spawn(run).map(|_| stop)
}

impl ClusterEventWatcher {
    fn detect_events(&mut self, now_s: u64, status: &WriterStatus, members: &[Member]) -> Vec<DetectedEvent> {
        let (present, mut found) = (current_conditions(status), Vec::new());
        for condition in &present {
            let new = ConditionPeriod { first_seen_s: now_s, last_seen_s: now_s, is_reported: false };
            let episode = self.episodes.entry(condition.clone()).or_insert(new);
            episode.last_seen_s = now_s;
            // Wait one more tick, because a writer starts with a quorum of the nodes and connects to the others a
            // moment later.
            let is_certain = condition.kind() == EventKind::Throttling || now_s > episode.first_seen_s;
            if is_certain && !std::mem::replace(&mut episode.is_reported, true) {
                let (level, message) = condition.onset_event_message();
                found.push((condition.kind(), level, message, String::new()));
            }
        }
        self.episodes.retain(|condition, episode| {
            let goes_on = present.contains(condition)
                || (matches!(condition, Condition::Throttled(_))
                    && now_s < episode.last_seen_s + THROTTLE_QUIET_PERIOD_S);
            if !goes_on && episode.is_reported {
                let detail = format!("it lasted about {} s", episode.last_seen_s - episode.first_seen_s + 1);
                found.push((condition.kind(), EventLevel::Info, condition.resolved_message(status), detail));
            }
            goes_on
        });
        for reader in
            self.known_readers.iter().filter(|reader| members.iter().all(|member| member.run != reader.run))
        {
            let message = format!("the reader {} has left the cluster", reader.name());
            found.push((EventKind::Restart, EventLevel::Info, message, String::new()));
        }
        self.known_readers = members.iter().filter(|member| member.role == Role::Reader).cloned().collect();
        if status.damaged_reads > std::mem::replace(&mut self.damaged_read_count, status.damaged_reads) {
            let message = "a storage node has a damaged copy of a page".into();
            let detail = format!("damaged_reads={}", status.damaged_reads);
            found.push((EventKind::Repair, EventLevel::Warning, message, detail));
        }
        found
    }
}

fn current_conditions(status: &WriterStatus) -> BTreeSet<Condition> {
    let mut is_up = BTreeMap::<u16, bool>::new();
    for group in &status.groups {
        let joining = group.change.as_ref().map(|change| change.joining);
        for segment in
            group.segments.iter().filter(|segment| segment.ready || Some(segment.segment) != joining)
        {
            *is_up.entry(segment.node).or_default() |= segment.ready;
        }
    }
    let down = is_up.into_iter().filter(|(_, is_up)| !is_up).map(|(node, _)| Condition::NodeDown(node));
    let has_no_quorum = status.tolerates.is_some_and(|spare| spare.writes < 0);
    down.chain(has_no_quorum.then_some(Condition::NoWriteQuorum))
        .chain(status.disk_full.then_some(Condition::DiskFull))
        .chain(status.throttled_by.clone().map(Condition::Throttled))
        .collect()
}

impl Condition {
    fn kind(&self) -> EventKind {
        match self {
            Self::NodeDown(_) | Self::NoWriteQuorum => EventKind::Repair,
            Self::DiskFull | Self::Throttled(_) => EventKind::Throttling,
        }
    }

    fn onset_event_message(&self) -> (EventLevel, String) {
        match self {
            Self::NodeDown(node) => (EventLevel::Warning, format!("storage node {node} is down")),
            Self::NoWriteQuorum => (EventLevel::Error, "there is no write quorum; commits wait".into()),
            Self::DiskFull => (EventLevel::Error, "the disk is full; writes fail".into()),
            Self::Throttled(cause) => (EventLevel::Info, format!("writes are throttled (cause: {cause})")),
        }
    }

    fn resolved_message(&self, status: &WriterStatus) -> String {
        let mut segments = status.groups.iter().flat_map(|group| &group.segments);
        match self {
            Self::NodeDown(node) if segments.any(|segment| segment.node == *node) => {
                format!("storage node {node} is up again")
            }
            Self::NodeDown(node) => format!("the segments of storage node {node} are replaced"),
            Self::NoWriteQuorum => "there is a write quorum again".into(),
            Self::DiskFull => "the disk has free space again".into(),
            Self::Throttled(cause) => format!("writes are no longer throttled (cause: {cause})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::reports::{GroupStatus, SegmentStatus};

    fn test_status(nodes: &[u16], down: &[u16], throttled_by: Option<&str>) -> WriterStatus {
        let segment =
            |&node: &u16| SegmentStatus { node, ready: !down.contains(&node), ..SegmentStatus::default() };
        let group = GroupStatus { segments: nodes.iter().map(segment).collect(), ..GroupStatus::default() };
        let (copies, throttled_by) = (Some(3), throttled_by.map(String::from));
        WriterStatus { copies, throttled_by, groups: vec![group], ..WriterStatus::default() }
            .with_fault_tolerance(&[])
    }

    #[test]
    fn a_condition_is_reported_once_at_its_start_and_once_at_its_end() {
        let mut watcher = ClusterEventWatcher::default();
        let mut check = |now_s, status: WriterStatus, expect: &[&str]| {
            let found = watcher.detect_events(now_s, &status, &[]);
            assert_eq!(Vec::from_iter(found.iter().map(|event| event.2.as_str())), expect, "at {now_s} s");
        };
        let nodes = [0, 1, 2];
        check(1, test_status(&nodes, &[2], None), &[]);
        check(2, test_status(&nodes, &[0, 1], None), &[]);
        check(
            3,
            test_status(&nodes, &[0, 1], None),
            &["storage node 0 is down", "storage node 1 is down", "there is no write quorum; commits wait"],
        );
        check(
            4,
            test_status(&nodes, &[1], None),
            &["storage node 0 is up again", "there is a write quorum again"],
        );
        check(5, test_status(&[0, 2, 3], &[], None), &["the segments of storage node 1 are replaced"]);
        check(6, test_status(&nodes, &[], Some("reader")), &["writes are throttled (cause: reader)"]);
        check(7, test_status(&nodes, &[], None), &[]);
        check(8, test_status(&nodes, &[], Some("reader")), &[]);
        check(18, test_status(&nodes, &[], None), &["writes are no longer throttled (cause: reader)"]);
    }
}
