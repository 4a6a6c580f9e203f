//! A simulated network that drops, duplicates, delays and reorders messages, and can be partitioned.

use std::collections::BTreeMap;

use redoubt_page::PgId;
use redoubt_protocol::{Message, SegmentId};

use crate::faults::{EventCoverage, Fault, FaultPlan};
use crate::party::Endpoint;
use crate::rng::Rng;

/// The bandwidth of a link, before any slowdown.
const BANDWIDTH_BYTES_PER_US: u64 = 1000;

/// A rule that blocks messages in one direction between two endpoints.
#[derive(Clone, Copy, Debug)]
pub struct BlockRule {
    /// The ID shared by rules that are removed together.
    pub id: u64,
    from: Endpoint,
    to: Endpoint,
    /// If set, only messages for this protection group are blocked.
    pg: Option<PgId>,
    is_one_way: bool,
    /// Whether only messages with records or pages are blocked, as on a path that drops large packets.
    blocks_only_large_messages: bool,
}

/// The simulated network, which decides whether and when each message arrives.
pub struct Network {
    rng: Rng,
    loss_permille: u64,
    duplicate_permille: u64,
    delay_permille: u64,
    latency_us: u64,
    slowdown_factor: u64,
    /// How long a link takes for each message of pages, in addition to the time for its bytes.
    pub page_message_us: u64,
    /// For each direction of a slow link, the time until which it is busy with queued transfers of records or pages.
    busy_until_us: BTreeMap<(Endpoint, Endpoint), u64>,
    block_rules: Vec<BlockRule>,
    next_block_id: u64,
    /// Whether to drop `Append` messages that carry only positions such as the VDL, and no records.
    pub drops_recordless_appends: bool,
    /// A segment to which the writer's records are not delivered.
    pub segment_cut_off_from_writer: Option<SegmentId>,
    /// If set, collects the sender and the segment of every message other than page reads.
    pub traffic_log: Option<Vec<(Endpoint, redoubt_protocol::Address)>>,
    /// The sequence number of the newest message delivered in each direction.
    last_delivered_numbers: BTreeMap<(Endpoint, Endpoint), u64>,
}

impl Network {
    /// Creates a network with the message faults of a seed's plan.
    pub fn new(seed: u64, plan: &FaultPlan) -> Network {
        let mut rng = Rng::new(seed, 2);
        let latency_us = [60, 150, 400][rng.next_below(3)] * plan.slowdown_factor;
        // A message has two pages. A large volume takes up to ten logs to copy from one donor.
        let page_message_us = match plan {
            FaultPlan { has_large_volume: true, .. } => [300, 600, 1_200],
            FaultPlan { has_long_outages: true, .. } => [0, 5_000, 30_000],
            _ => [0; 3],
        };
        Network {
            rng,
            loss_permille: [0, 5, 30, 120][plan.strength(Fault::Loss) as usize],
            duplicate_permille: [0, 5, 30, 100][plan.strength(Fault::Duplicate) as usize],
            delay_permille: [0, 5, 20, 60][plan.strength(Fault::Delay) as usize],
            latency_us,
            slowdown_factor: plan.slowdown_factor,
            page_message_us: page_message_us[(seed % 3) as usize],
            busy_until_us: BTreeMap::new(),
            block_rules: Vec::new(),
            next_block_id: 1,
            drops_recordless_appends: false,
            segment_cut_off_from_writer: None,
            traffic_log: None,
            last_delivered_numbers: BTreeMap::new(),
        }
    }

    /// Decides what happens to one message. Returns its delay, or `None` if it is lost, and the delay of its duplicate,
    /// if any.
    pub fn choose_delivery_delays(&mut self, coverage: &mut EventCoverage) -> (Option<u64>, Option<u64>) {
        if self.rng.chance_permille(self.loss_permille) {
            coverage.count_event("message lost");
            return (None, None);
        }
        let again = self.rng.chance_permille(self.duplicate_permille);
        let first = self.random_latency_us();
        if again {
            coverage.count_event("message duplicated");
        }
        (Some(first), again.then(|| self.random_latency_us()))
    }

    /// Returns how long a transfer of records or pages takes to cross a slow link, including the wait behind earlier
    /// transfers. A writer's batches are not delayed, because they have their own limit.
    pub fn transfer_delay_us(&mut self, from: Endpoint, to: Endpoint, message: &Message, now_us: u64) -> u64 {
        let fixed_us = if matches!(message, Message::TransferredPages(_)) { self.page_message_us } else { 0 };
        if self.slowdown_factor == 1 && fixed_us == 0
            || !is_bulk_message(message)
            || matches!(message, Message::Append(_))
        {
            return 0;
        }
        let until_us = self.busy_until_us.entry((from, to)).or_default();
        *until_us = now_us.max(*until_us)
            + fixed_us
            + message.to_bytes().len() as u64 * self.slowdown_factor / BANDWIDTH_BYTES_PER_US;
        *until_us - now_us
    }

    fn random_latency_us(&mut self) -> u64 {
        let usual = self.rng.next_between(self.latency_us / 2, self.latency_us * 2);
        if self.rng.chance_permille(self.delay_permille) {
            usual * self.rng.next_between(10, 400)
        } else {
            usual
        }
    }

    /// Whether a message can be delivered now.
    pub fn can_deliver(
        &mut self,
        from: Endpoint,
        to: Endpoint,
        message: &Message,
        coverage: &mut EventCoverage,
    ) -> bool {
        if let Some(addressed) =
            self.traffic_log.as_mut().filter(|_| !matches!(message, Message::ReadPage(_)))
        {
            addressed.push((from, message.address()));
        }
        if self.drops_recordless_appends
            && matches!(message, Message::Append(append) if append.batch.is_none())
        {
            return false;
        }
        if let Message::Append(append) = message
            && append.batch.is_some()
            && self.segment_cut_off_from_writer == Some(append.to.segment)
        {
            return false;
        }
        let (pg, is_long) = (message.address().pg, is_bulk_message(message));
        let is_blocked = |b: &&BlockRule| {
            let is_meant = b.pg.is_none_or(|only| only == pg) && (is_long || !b.blocks_only_large_messages);
            b.from == from && b.to == to && is_meant
        };
        match self.block_rules.iter().find(is_blocked) {
            None => true,
            Some(block) => {
                coverage.count_event(if block.is_one_way {
                    "message blocked one way"
                } else {
                    "message blocked by a partition"
                });
                false
            }
        }
    }

    /// Whether all messages from `from` to `to` are blocked, so that a connection would break.
    pub fn is_fully_blocked(&self, from: Endpoint, to: Endpoint) -> bool {
        self.block_rules
            .iter()
            .any(|b| b.from == from && b.to == to && b.pg.is_none() && !b.blocks_only_large_messages)
    }

    /// Records a message's arrival, to count reordering. `number` increases in the order of sending.
    pub fn record_arrival(
        &mut self,
        from: Endpoint,
        to: Endpoint,
        number: u64,
        coverage: &mut EventCoverage,
    ) {
        let newest = self.last_delivered_numbers.entry((from, to)).or_default();
        if number < *newest {
            coverage.count_event("message overtaken");
        }
        *newest = number.max(*newest);
    }

    /// Returns a new ID for a set of block rules that are removed together.
    pub fn new_block_rule_id(&mut self) -> u64 {
        self.next_block_id += 1;
        self.next_block_id
    }

    /// Blocks messages from `from` to `to`.
    pub fn block_one_way(&mut self, id: u64, from: Endpoint, to: Endpoint, pg: Option<PgId>) {
        self.block_rules.push(BlockRule {
            id,
            from,
            to,
            pg,
            is_one_way: true,
            blocks_only_large_messages: false,
        });
    }

    /// Blocks a protection group's records and pages between two endpoints, in both directions. Other messages still
    /// pass.
    pub fn block_records_and_pages(&mut self, id: u64, a: Endpoint, b: Endpoint, pg: PgId) {
        for (from, to) in [(a, b), (b, a)] {
            self.block_rules.push(BlockRule {
                id,
                from,
                to,
                pg: Some(pg),
                is_one_way: false,
                blocks_only_large_messages: true,
            });
        }
    }

    /// Blocks messages between two endpoints, in both directions.
    pub fn block_messages_between(&mut self, id: u64, a: Endpoint, b: Endpoint, pg: Option<PgId>) {
        for (from, to) in [(a, b), (b, a)] {
            self.block_rules.push(BlockRule {
                id,
                from,
                to,
                pg,
                is_one_way: false,
                blocks_only_large_messages: false,
            });
        }
    }

    /// Removes the block rules with the given ID.
    pub fn unblock(&mut self, id: u64) {
        self.block_rules.retain(|block| block.id != id);
    }

    /// Ends all faults, and makes slow links fast.
    pub fn heal(&mut self) {
        self.stop_faults();
        self.page_message_us = 0;
    }

    /// Removes all block rules and stops losing, duplicating and delaying messages.
    pub fn stop_faults(&mut self) {
        self.block_rules.clear();
        (self.loss_permille, self.duplicate_permille, self.delay_permille) = (0, 0, 0);
    }
}

fn is_bulk_message(message: &Message) -> bool {
    match message {
        Message::Append(append) => append.batch.is_some(),
        Message::GapFill(_) | Message::Records(_) | Message::TransferredPages(_) => true,
        _ => false,
    }
}
