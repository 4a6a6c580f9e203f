//! What the bits of `pg_trigger.tgtype` say.

use crate::rows::PgTrigger;
use redoubt_functions::Oid;

/// OIDs of `RI_FKey_check_ins` and `RI_FKey_check_upd`.
pub(crate) const CHECK_INSERT: Oid = 1644;
pub(crate) const CHECK_UPDATE: Oid = 1645;
/// That of `unique_key_recheck`.
pub(crate) const RECHECK_KEY: Oid = 1250;

/// What a trigger fires for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum TriggerEvent {
    /// INSERT.
    Insert = 1 << 2,
    /// DELETE.
    Delete = 1 << 3,
    /// UPDATE.
    Update = 1 << 4,
    /// TRUNCATE.
    Truncate = 1 << 5,
}

impl TriggerEvent {
    /// The word in `TG_OP`.
    pub fn as_str(self) -> &'static str {
        match self {
            TriggerEvent::Insert => "INSERT",
            TriggerEvent::Delete => "DELETE",
            TriggerEvent::Update => "UPDATE",
            TriggerEvent::Truncate => "TRUNCATE",
        }
    }
}

/// When a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerTiming {
    /// BEFORE.
    Before,
    /// AFTER.
    After,
    /// INSTEAD OF.
    InsteadOf,
}

impl TriggerTiming {
    /// The words in `TG_WHEN`.
    pub fn as_str(self) -> &'static str {
        match self {
            TriggerTiming::Before => "BEFORE",
            TriggerTiming::After => "AFTER",
            TriggerTiming::InsteadOf => "INSTEAD OF",
        }
    }
}

impl PgTrigger {
    /// The bit of FOR EACH ROW.
    pub const ROW: i16 = 1;
    /// The bit of BEFORE.
    pub const BEFORE: i16 = 1 << 1;
    /// The bit of INSTEAD OF.
    pub const INSTEAD: i16 = 1 << 6;

    /// FOR EACH ROW, as opposed to once for each statement.
    pub fn is_row(&self) -> bool {
        self.tgtype & Self::ROW != 0
    }

    /// When it fires.
    pub fn timing(&self) -> TriggerTiming {
        match self.tgtype & (Self::BEFORE | Self::INSTEAD) {
            Self::BEFORE => TriggerTiming::Before,
            Self::INSTEAD => TriggerTiming::InsteadOf,
            _ => TriggerTiming::After,
        }
    }

    /// Whether it fires for an event.
    pub fn is_for(&self, event: TriggerEvent) -> bool {
        self.tgtype & event as i16 != 0
    }

    /// Whether it fires before each row of an event.
    pub fn is_before_row(&self, event: TriggerEvent) -> bool {
        self.is_for(event) && self.is_row() && self.timing() == TriggerTiming::Before
    }

    /// Whether it fires in some sessions, and is not one of those that constraints are made of.
    pub fn fires(&self) -> bool {
        !self.tgisinternal && self.tgenabled != 'D'
    }

    /// Whether it is a foreign key's, on the referencing table.
    pub fn checks_foreign_key(&self) -> bool {
        self.tgisinternal && matches!(self.tgfoid, CHECK_INSERT | CHECK_UPDATE)
    }

    /// Whether it is a foreign key's, on the referenced table.
    pub fn acts_for_foreign_key(&self) -> bool {
        self.tgisinternal && !self.checks_foreign_key() && !self.rechecks_key()
    }

    /// Whether it is a deferrable unique or exclusion constraint's. It fires only for rows that have met a rival.
    pub fn rechecks_key(&self) -> bool {
        self.tgisinternal && self.tgfoid == RECHECK_KEY
    }

    /// `tgargs` as texts.
    pub fn arguments(&self) -> Vec<String> {
        let mut parts = self.tgargs.split(|byte| *byte == 0);
        let texts = (0..self.tgnargs).filter_map(|_| parts.next());
        texts.map(|text| String::from_utf8_lossy(text).into_owned()).collect()
    }
}
