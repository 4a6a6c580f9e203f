//! The output of the EXPLAIN options BUFFERS, WAL, MEMORY and SERIALIZE.

use super::properties::Property;

/// The buffer and WAL usage of a node and its descendants, or of planning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Blocks found in the buffer pool.
    pub shared_hit_blocks: u64,
    /// Blocks read from storage.
    pub shared_read_blocks: u64,
    /// Blocks read from temporary files.
    pub temp_read_blocks: u64,
    /// Blocks written to temporary files.
    pub temp_written_blocks: u64,
    /// The number of WAL records.
    pub wal_records: u64,
    /// The total size of the WAL records.
    pub wal_bytes: u64,
}

impl NodeUsage {
    /// Returns the BUFFERS properties. The dirtied, written and local counts are always 0, because the buffer pool
    /// never writes a page and also holds temporary tables.
    pub(super) fn buffer_properties(&self) -> Vec<(&'static str, Property)> {
        let shared =
            format_counters("shared", [("hit", self.shared_hit_blocks), ("read", self.shared_read_blocks)]);
        let temp =
            format_counters("temp", [("read", self.temp_read_blocks), ("written", self.temp_written_blocks)]);
        let line = shared.into_iter().chain(temp).reduce(|shared, temp| format!("{shared}, {temp}"));
        let parts = [
            ("Shared Hit Blocks", self.shared_hit_blocks),
            ("Shared Read Blocks", self.shared_read_blocks),
            ("Shared Dirtied Blocks", 0),
            ("Shared Written Blocks", 0),
            ("Local Hit Blocks", 0),
            ("Local Read Blocks", 0),
            ("Local Dirtied Blocks", 0),
            ("Local Written Blocks", 0),
            ("Temp Read Blocks", self.temp_read_blocks),
            ("Temp Written Blocks", self.temp_written_blocks),
        ];
        counter_properties(line.map(|line| format!("Buffers: {line}")), &parts)
    }

    /// Returns the WAL properties. The FPI count is always 0, because the log needs no full page images.
    pub(super) fn wal_properties(&self) -> Vec<(&'static str, Property)> {
        let line = format_counters("WAL:", [("records", self.wal_records), ("bytes", self.wal_bytes)]);
        counter_properties(
            line,
            &[("WAL Records", self.wal_records), ("WAL FPI", 0), ("WAL Bytes", self.wal_bytes)],
        )
    }
}

/// The memory that EXPLAIN (MEMORY) reports. It is the size of the plan's arrays, because the allocator's own counters
/// cannot be read without `unsafe`.
#[derive(Clone, Copy, Debug)]
pub struct PlanningMemory {
    used_bytes: u64,
    allocated_bytes: u64,
}

impl PlanningMemory {
    /// Adds up the sizes of the nodes, slots, call sites, subplans and range-table entries.
    pub fn measure(plan: &crate::node::Plan) -> Self {
        fn used_and_allocated_bytes<T>(items: &Vec<T>) -> [usize; 2] {
            [items.len() * size_of::<T>(), items.capacity() * size_of::<T>()]
        }
        let all = [
            used_and_allocated_bytes(&plan.nodes),
            used_and_allocated_bytes(&plan.initial_frame_values),
            used_and_allocated_bytes(&plan.call_sites),
            used_and_allocated_bytes(&plan.subplans),
            used_and_allocated_bytes(&plan.ranges),
        ];
        let sum = |at: usize| -> u64 { all.iter().map(|sizes| sizes[at] as u64).sum() };
        PlanningMemory { used_bytes: sum(0), allocated_bytes: sum(1) }
    }

    pub(super) fn properties(&self) -> Vec<(&'static str, Property)> {
        let (used, allocated) = (self.used_bytes.div_ceil(1024), self.allocated_bytes.div_ceil(1024));
        let line = format!("Memory: used={used}kB  allocated={allocated}kB");
        counter_properties(Some(line), &[("Memory Used", used), ("Memory Allocated", allocated)])
    }
}

/// The cost of serializing the result rows into protocol messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct SerializationStats {
    /// Whether the rows were serialized in binary format instead of text.
    pub is_binary: bool,
    /// The total size of the messages, without their headers.
    pub bytes: u64,
    /// The time spent on serialization.
    pub elapsed_ms: f64,
    /// The buffer usage of serialization.
    pub buffer_usage: NodeUsage,
}

impl SerializationStats {
    pub(super) fn properties(&self, options: &super::ExplainOptions) -> Vec<(&'static str, Property)> {
        let (kib, format) = (self.bytes.div_ceil(1024), if self.is_binary { "binary" } else { "text" });
        let time = if options.timing { format!("time={:.3} ms  ", self.elapsed_ms) } else { String::new() };
        let mut list = vec![(
            "",
            Property::TextFormatLine(format!("Serialization: {time}output={kib}kB  format={format}")),
        )];
        list.extend(options.timing.then_some(("Time", Property::Milliseconds(self.elapsed_ms))));
        list.extend([
            ("Output Volume", Property::NonTextFormatCount(kib)),
            ("Format", Property::NonTextFormatWord(format)),
        ]);
        if options.buffers {
            list.extend(self.buffer_usage.buffer_properties());
        }
        list
    }
}

/// Formats a group of counters for the text format, which omits those that are zero.
fn format_counters(head: &str, counts: [(&str, u64); 2]) -> Option<String> {
    let words: String = counts
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(name, count)| format!(" {name}={count}"))
        .collect();
    (!words.is_empty()).then(|| format!("{head}{words}"))
}

fn counter_properties(line: Option<String>, parts: &[(&'static str, u64)]) -> Vec<(&'static str, Property)> {
    let parts = parts.iter().map(|(name, count)| (*name, Property::NonTextFormatCount(*count)));
    parts.chain(line.map(|line| ("", Property::TextFormatLine(line)))).collect()
}
