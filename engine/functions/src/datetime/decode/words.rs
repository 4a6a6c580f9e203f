//! Decodes the words in a date or time: zones, month names, labels and special values such as `today`.

use super::{DecodedKind, Decoder, seen};
use crate::datetime::scan::{DateTimeError, DateWord, FieldKind, SpecialValue, Unit, date_word};
use crate::datetime::zone::{NamedZone, transaction_local_time};
use crate::timezone::Zone;
use redoubt_version::Behavior;

impl Decoder<'_> {
    /// Decodes a word. Zone abbreviations take precedence over other words. Returns `None` for filler words.
    pub(super) fn decode_word_or_zone_field(
        &mut self,
        at: usize,
        text: &str,
    ) -> Result<Option<u32>, DateTimeError> {
        if let Some(zone) = NamedZone::from_abbreviation(text, &self.env.settings().timezone) {
            return Ok(Some(self.apply_zone_abbreviation(zone)));
        }
        let Some(word) = date_word(text) else {
            let zone = Zone::load(text).ok_or(DateTimeError::BadFormat)?;
            self.pending_zone = Some(NamedZone::Zone(zone));
            return Ok(Some(seen::ZONE));
        };
        Ok(Some(match word {
            DateWord::Ignore => return Ok(None),
            DateWord::Special(special) => self.apply_special_value(special)?,
            DateWord::Month(_) | DateWord::Weekday if self.time_only => return Err(DateTimeError::BadFormat),
            DateWord::Month(month) => self.apply_month_name(month),
            DateWord::Weekday => seen::WEEKDAY,
            DateWord::DaylightModifier(seconds) => {
                self.offset_west_s -= seconds;
                seen::DAYLIGHT_MODIFIER | seen::DAYLIGHT
            }
            DateWord::AmPm(is_pm) => {
                self.is_pm = Some(is_pm);
                seen::AM_PM
            }
            DateWord::Era(is_bc) => {
                self.is_bc = is_bc;
                seen::ERA
            }
            DateWord::Unit(_) | DateWord::IsoTime if self.has_unused_label() => {
                return Err(DateTimeError::BadFormat);
            }
            DateWord::Unit(unit) => {
                self.pending_unit_label = Some(unit);
                0
            }
            DateWord::IsoTime => {
                let dated =
                    self.time_only || self.seen_fields & seen::DATE_FIELDS_MASK == seen::DATE_FIELDS_MASK;
                let next = self.fields.get(at + 1).map(|field| field.kind);
                if !dated || !matches!(next, Some(FieldKind::Number | FieldKind::Time | FieldKind::Date)) {
                    return Err(DateTimeError::BadFormat);
                }
                self.pending_unit_label = Some(Unit::Time);
                0
            }
        }))
    }

    fn apply_zone_abbreviation(&mut self, zone: NamedZone) -> u32 {
        if let NamedZone::Fixed(offset_s, is_dst) = zone {
            self.offset_west_s = -offset_s;
            return seen::ZONE | if is_dst { seen::DAYLIGHT } else { 0 };
        }
        self.pending_zone = Some(zone);
        seen::ZONE
    }

    /// Decodes a month name. If an earlier number was taken to be the month, it may be reinterpreted as the day.
    fn apply_month_name(&mut self, month: i32) -> u32 {
        let was_day = self.seen_fields & seen::MONTH != 0
            && !self.has_text_month
            && self.seen_fields & seen::DAY == 0
            && (1..=31).contains(&self.civil.month);
        let new = if was_day {
            self.civil.day = self.civil.month;
            seen::DAY
        } else {
            seen::MONTH
        };
        self.has_text_month = true;
        self.civil.month = month;
        new
    }

    fn apply_special_value(&mut self, special: SpecialValue) -> Result<u32, DateTimeError> {
        let (now, west_s) = transaction_local_time(self.env);
        if matches!(
            special,
            SpecialValue::Now | SpecialValue::Today | SpecialValue::Tomorrow | SpecialValue::Yesterday
        ) {
            crate::datetime::relative::count_relative_time_parse();
        }
        match special {
            SpecialValue::Now => {
                if self.time_only {
                    self.civil.set_time(now.time_us());
                    return Ok(seen::TIME_FIELDS_MASK);
                }
                self.kind = DecodedKind::Ordinary;
                self.civil = now;
                self.offset_west_s = west_s;
                return Ok(seen::DATE_FIELDS_MASK | seen::TIME_FIELDS_MASK | seen::ZONE);
            }
            SpecialValue::MidnightUtc => {
                self.kind = DecodedKind::Ordinary;
                self.civil.set_time(0);
                self.offset_west_s = 0;
                return Ok(seen::TIME_FIELDS_MASK | seen::ZONE);
            }
            _ if self.time_only => return Err(DateTimeError::BadFormat),
            SpecialValue::Today => self.civil.set_date(now.julian_day()),
            SpecialValue::Tomorrow => self.civil.set_date(now.julian_day() + 1),
            SpecialValue::Yesterday => self.civil.set_date(now.julian_day() - 1),
            SpecialValue::Epoch => self.kind = DecodedKind::Epoch,
            SpecialValue::NegInfinity => self.kind = DecodedKind::NegInfinity,
            SpecialValue::PosInfinity => self.kind = DecodedKind::PosInfinity,
        }
        if matches!(special, SpecialValue::Epoch | SpecialValue::NegInfinity | SpecialValue::PosInfinity) {
            return Ok(Behavior::SpecialDatesStandAlone.select_if_enabled(
                seen::DATE_FIELDS_MASK | seen::TIME_FIELDS_MASK | seen::ZONE,
                seen::SPECIAL_VALUE,
            ));
        }
        self.kind = DecodedKind::Ordinary;
        Ok(seen::DATE_FIELDS_MASK)
    }
}
