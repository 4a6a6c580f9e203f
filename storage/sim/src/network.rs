//! A network that loses, repeats, delays and reorders, and parts of which do not hear others.

use std::collections::BTreeMap;

use redoubt_page::PgId;
use redoubt_protocol::{Message, SegmentId};

use crate::faults::{Coverage, Fault, FaultPlan};
use crate::party::Party;
use crate::rng::Rng;

/// What a link carries, before it is slowed down.
const BYTES_PER_US: u64 = 1000;

/// One direction that nothing passes.
#[derive(Clone, Copy, Debug)]
pub struct Block {
    /// Names the blocks that end together.
    pub id: u64,
    from: Party,
    to: Party,
    /// Only messages about this group, or all.
    pg: Option<PgId>,
    is_one_way: bool,
    /// Only what carries records or pages: a path on which long packets vanish.
    is_for_long: bool,
}

/// See the module.
pub struct Network {
    rng: Rng,
    loss_permille: u64,
    duplicate_permille: u64,
    delay_permille: u64,
    latency_us: u64,
    slowdown: u64,
    /// Until when each direction of a slow network is busy with copies.
    busy_until_us: BTreeMap<(Party, Party), u64>,
    blocks: Vec<Block>,
    next_block: u64,
    /// Positions without records do not arrive.
    pub loses_notices: bool,
    /// The writer's records do not reach this segment.
    pub loses_records_to: Option<SegmentId>,
    /// While it is there, gathers who sends anything but reads to which segment.
    pub addressed: Option<Vec<(Party, redoubt_protocol::Address)>>,
    /// The newest message delivered, by direction.
    delivered: BTreeMap<(Party, Party), u64>,
}

impl Network {
    /// A network with a seed's faults.
    pub fn new(seed: u64, plan: &FaultPlan) -> Network {
        let mut rng = Rng::new(seed, 2);
        let latency_us = [60, 150, 400][rng.below(3)] * plan.slowdown;
        Network {
            rng,
            loss_permille: [0, 5, 30, 120][plan.strength(Fault::Loss) as usize],
            duplicate_permille: [0, 5, 30, 100][plan.strength(Fault::Duplicate) as usize],
            delay_permille: [0, 5, 20, 60][plan.strength(Fault::Delay) as usize],
            latency_us,
            slowdown: plan.slowdown,
            busy_until_us: BTreeMap::new(),
            blocks: Vec::new(),
            next_block: 1,
            loses_notices: false,
            loses_records_to: None,
            addressed: None,
            delivered: BTreeMap::new(),
        }
    }

    /// After how long a message arrives, and arrives again; nothing when it is lost.
    pub fn send(&mut self, coverage: &mut Coverage) -> (Option<u64>, Option<u64>) {
        if self.rng.permille(self.loss_permille) {
            coverage.hit("message lost");
            return (None, None);
        }
        let again = self.rng.permille(self.duplicate_permille);
        let first = self.latency();
        if again {
            coverage.hit("message duplicated");
        }
        (Some(first), again.then(|| self.latency()))
    }

    /// How long a copy of records or pages takes to pass a slow link, behind those before it. A writer's batches have their own limit.
    pub fn queue_us(&mut self, from: Party, to: Party, message: &Message, now_us: u64) -> u64 {
        if self.slowdown == 1 || !is_long(message) || matches!(message, Message::Append(_)) {
            return 0;
        }
        let until_us = self.busy_until_us.entry((from, to)).or_default();
        *until_us = now_us.max(*until_us) + message.to_bytes().len() as u64 * self.slowdown / BYTES_PER_US;
        *until_us - now_us
    }

    fn latency(&mut self) -> u64 {
        let usual = self.rng.between(self.latency_us / 2, self.latency_us * 2);
        if self.rng.permille(self.delay_permille) { usual * self.rng.between(10, 400) } else { usual }
    }

    /// Whether a message passes now.
    pub fn passes(&mut self, from: Party, to: Party, message: &Message, coverage: &mut Coverage) -> bool {
        if let Some(addressed) = self.addressed.as_mut().filter(|_| !matches!(message, Message::ReadPage(_)))
        {
            addressed.push((from, message.address()));
        }
        if self.loses_notices && matches!(message, Message::Append(append) if append.batch.is_none()) {
            return false;
        }
        if let Message::Append(append) = message
            && append.batch.is_some()
            && self.loses_records_to == Some(append.to.segment)
        {
            return false;
        }
        let (pg, is_long) = (message.address().pg, is_long(message));
        let is_blocked = |b: &&Block| {
            let is_meant = b.pg.is_none_or(|only| only == pg) && (is_long || !b.is_for_long);
            b.from == from && b.to == to && is_meant
        };
        match self.blocks.iter().find(is_blocked) {
            None => true,
            Some(block) => {
                coverage.hit(if block.is_one_way {
                    "message blocked one way"
                } else {
                    "message blocked by a partition"
                });
                false
            }
        }
    }

    /// Whether nothing at all passes, so that a connection would end.
    pub fn is_cut(&self, from: Party, to: Party) -> bool {
        self.blocks.iter().any(|b| b.from == from && b.to == to && b.pg.is_none() && !b.is_for_long)
    }

    /// Notes an arrival; `number` rises with the order of sending.
    pub fn arrived(&mut self, from: Party, to: Party, number: u64, coverage: &mut Coverage) {
        let newest = self.delivered.entry((from, to)).or_default();
        if number < *newest {
            coverage.hit("message overtaken");
        }
        *newest = number.max(*newest);
    }

    /// A name for blocks that end together.
    pub fn new_block(&mut self) -> u64 {
        self.next_block += 1;
        self.next_block
    }

    /// Nothing passes from one to the other any more.
    pub fn block_one_way(&mut self, id: u64, from: Party, to: Party, pg: Option<PgId>) {
        self.blocks.push(Block { id, from, to, pg, is_one_way: true, is_for_long: false });
    }

    /// Neither records nor pages of a group pass between the two any more; all else does.
    pub fn block_long(&mut self, id: u64, a: Party, b: Party, pg: PgId) {
        for (from, to) in [(a, b), (b, a)] {
            self.blocks.push(Block { id, from, to, pg: Some(pg), is_one_way: false, is_for_long: true });
        }
    }

    /// Nothing passes between the two any more.
    pub fn block(&mut self, id: u64, a: Party, b: Party, pg: Option<PgId>) {
        for (from, to) in [(a, b), (b, a)] {
            self.blocks.push(Block { id, from, to, pg, is_one_way: false, is_for_long: false });
        }
    }

    /// Ends a block.
    pub fn unblock(&mut self, id: u64) {
        self.blocks.retain(|block| block.id != id);
    }

    /// From now on everything arrives.
    pub fn heal(&mut self) {
        self.blocks.clear();
        (self.loss_permille, self.duplicate_permille, self.delay_permille) = (0, 0, 0);
    }
}

fn is_long(message: &Message) -> bool {
    match message {
        Message::Append(append) => append.batch.is_some(),
        Message::Fill(_) | Message::Records(_) | Message::Images(_) => true,
        _ => false,
    }
}
