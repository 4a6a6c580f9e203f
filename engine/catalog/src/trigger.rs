//! Decodes the bits of `pg_trigger.tgtype`, and classifies triggers.

use crate::rows::PgTrigger;
use redoubt_functions::Oid;

/// The OID of the trigger function `RI_FKey_check_ins`.
pub(crate) const FK_CHECK_INSERT_FUNCTION: Oid = 1644;
pub(crate) const FK_CHECK_UPDATE_FUNCTION: Oid = 1645;
/// The OID of `unique_key_recheck`.
pub(crate) const UNIQUE_KEY_RECHECK_FUNCTION: Oid = 1250;

/// The event that fires a trigger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum TriggerEvent {
    /// The trigger fires on INSERT.
    Insert = 1 << 2,
    /// The trigger fires on DELETE.
    Delete = 1 << 3,
    /// The trigger fires on UPDATE.
    Update = 1 << 4,
    /// The trigger fires on TRUNCATE.
    Truncate = 1 << 5,
}

impl TriggerEvent {
    /// Returns the event's name, as in `TG_OP`.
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
    /// The trigger fires before the operation (BEFORE).
    Before,
    /// The trigger fires after the operation (AFTER).
    After,
    /// The trigger fires in place of the operation (INSTEAD OF).
    InsteadOf,
}

impl TriggerTiming {
    /// Returns the timing's name, as in `TG_WHEN`.
    pub fn as_str(self) -> &'static str {
        match self {
            TriggerTiming::Before => "BEFORE",
            TriggerTiming::After => "AFTER",
            TriggerTiming::InsteadOf => "INSTEAD OF",
        }
    }
}

impl crate::Relation {
    /// Whether this is PostGIS's `spatial_ref_sys`, and the trigger is the one that deletes a built-in row to make room
    /// for an inserted one. That trigger would otherwise remove the conflict that ON CONFLICT is meant to find.
    pub fn replaces_built_in_rows_by(&self, trigger: &PgTrigger) -> bool {
        &*trigger.tgname == "replace_built_in" && &*self.name == "spatial_ref_sys"
    }
}

impl PgTrigger {
    /// The `tgtype` bit for FOR EACH ROW.
    pub const ROW: i16 = 1;
    /// The `tgtype` bit for BEFORE.
    pub const BEFORE: i16 = 1 << 1;
    /// The `tgtype` bit for INSTEAD OF.
    pub const INSTEAD: i16 = 1 << 6;

    /// Whether the trigger is FOR EACH ROW rather than FOR EACH STATEMENT.
    pub fn is_row_level(&self) -> bool {
        self.tgtype & Self::ROW != 0
    }

    /// Returns whether the trigger fires BEFORE, AFTER or INSTEAD OF the event.
    pub fn timing(&self) -> TriggerTiming {
        match self.tgtype & (Self::BEFORE | Self::INSTEAD) {
            Self::BEFORE => TriggerTiming::Before,
            Self::INSTEAD => TriggerTiming::InsteadOf,
            _ => TriggerTiming::After,
        }
    }

    /// Whether the trigger fires on `event`.
    pub fn fires_on(&self, event: TriggerEvent) -> bool {
        self.tgtype & event as i16 != 0
    }

    /// Whether this is a BEFORE ROW trigger for `event`.
    pub fn is_before_row(&self, event: TriggerEvent) -> bool {
        self.fires_on(event) && self.is_row_level() && self.timing() == TriggerTiming::Before
    }

    /// Whether this is a user trigger that is not disabled. Internal triggers that implement constraints do not count.
    pub fn is_enabled_user_trigger(&self) -> bool {
        !self.tgisinternal && self.tgenabled != 'D'
    }

    /// Whether this is a foreign key's check trigger, on the referencing table.
    pub fn is_foreign_key_check(&self) -> bool {
        self.tgisinternal && matches!(self.tgfoid, FK_CHECK_INSERT_FUNCTION | FK_CHECK_UPDATE_FUNCTION)
    }

    /// Whether this is a foreign key's action trigger, on the referenced table.
    pub fn is_foreign_key_action(&self) -> bool {
        self.tgisinternal && !self.is_foreign_key_check() && !self.is_unique_key_recheck()
    }

    /// Whether this is the recheck trigger of a deferrable unique or exclusion constraint. It fires only for rows that
    /// had a potential conflict.
    pub fn is_unique_key_recheck(&self) -> bool {
        self.tgisinternal && self.tgfoid == UNIQUE_KEY_RECHECK_FUNCTION
    }

    /// Returns the trigger's arguments (`tgargs`) as strings.
    pub fn arguments(&self) -> Vec<String> {
        let mut parts = self.tgargs.split(|byte| *byte == 0);
        let texts = (0..self.tgnargs).filter_map(|_| parts.next());
        texts.map(|text| String::from_utf8_lossy(text).into_owned()).collect()
    }
}
