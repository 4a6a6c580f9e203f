//! The second stage of parsing dates and times: interpreting the fields that the scanner produced.

mod words;

use crate::datetime::calendar::{CivilTime, USECS_PER_DAY, days_in_month, from_julian, to_julian};
use crate::datetime::number::{self as number, NumberContext, time_overflows};
use crate::datetime::scan::{
    DateTimeError, DateWord, Field, FieldKind, Unit, date_word, parse_fraction, parse_fractional_second,
    parse_leading_int,
};
use crate::datetime::zone::{NamedZone, parse_numeric_zone, transaction_local_time, zone_offset_west};
use crate::timezone::Zone;
use crate::{DateOrder, Env};
use redoubt_version::Behavior;

/// Bit flags that record which fields have been seen.
pub(crate) mod seen {
    pub(crate) const YEAR: u32 = 1;
    pub(crate) const MONTH: u32 = 1 << 1;
    pub(crate) const DAY: u32 = 1 << 2;
    pub(crate) const HOUR: u32 = 1 << 3;
    pub(crate) const MINUTE: u32 = 1 << 4;
    pub(crate) const SECOND: u32 = 1 << 5;
    pub(crate) const SUBSECOND: u32 = 1 << 6;
    pub(crate) const DAY_OF_YEAR: u32 = 1 << 7;
    pub(crate) const ZONE: u32 = 1 << 8;
    pub(crate) const DAYLIGHT: u32 = 1 << 9;
    pub(crate) const DAYLIGHT_MODIFIER: u32 = 1 << 10;
    pub(crate) const WEEKDAY: u32 = 1 << 11;
    pub(crate) const AM_PM: u32 = 1 << 12;
    pub(crate) const ERA: u32 = 1 << 13;
    pub(crate) const SPECIAL_VALUE: u32 = 1 << 14;
    pub(crate) const DATE_FIELDS_MASK: u32 = YEAR | MONTH | DAY;
    pub(crate) const SECONDS: u32 = SECOND | SUBSECOND;
    pub(crate) const TIME_FIELDS_MASK: u32 = HOUR | MINUTE | SECONDS;
}

/// The kind of value that an input represents: an ordinary date and time, or a special value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodedKind {
    /// An ordinary date and time, stored in [`DecodedDateTime::civil`].
    Ordinary,
    Epoch,
    NegInfinity,
    PosInfinity,
}

/// A decoded date and time.
pub(crate) struct DecodedDateTime {
    pub(crate) kind: DecodedKind,
    pub(crate) civil: CivilTime,
    /// The time zone's offset in seconds west of UTC.
    pub(crate) offset_west_s: i32,
}

/// The state of decoding one text.
struct Decoder<'a> {
    env: &'a dyn Env,
    date_order: DateOrder,
    fields: Vec<Field>,
    seen_fields: u32,
    civil: CivilTime,
    day_of_year: i32,
    is_julian: bool,
    has_two_digit_year: bool,
    is_bc: bool,
    is_pm: Option<bool>,
    has_text_month: bool,
    /// A unit label that was just read and determines the meaning of the next number, such as the `y`, `m` and `d` in
    /// `y2001m02d04`, or `T` before a time.
    pending_unit_label: Option<Unit>,
    offset_west_s: i32,
    /// A named zone whose offset is resolved once the date is known.
    pending_zone: Option<NamedZone>,
    kind: DecodedKind,
    /// Whether only a time is being parsed, as for `time` and `timetz`.
    time_only: bool,
}

/// Decodes a date with an optional time and zone.
///
/// # Errors
/// Fails if the fields do not form a valid date and time.
pub(crate) fn decode_datetime(fields: Vec<Field>, env: &dyn Env) -> Result<DecodedDateTime, DateTimeError> {
    let mut decoder = Decoder::new(fields, env, false);
    decoder.run()?;
    if decoder.kind == DecodedKind::Ordinary || !Behavior::SpecialDatesStandAlone.is_enabled() {
        decoder.finish_date()?;
    }
    decoder.apply_am_pm()?;
    if decoder.kind == DecodedKind::Ordinary {
        if decoder.seen_fields & seen::DATE_FIELDS_MASK != seen::DATE_FIELDS_MASK {
            return Err(DateTimeError::BadFormat);
        }
        decoder.resolve_zone(decoder.civil)?;
    }
    Ok(DecodedDateTime { kind: decoder.kind, civil: decoder.civil, offset_west_s: decoder.offset_west_s })
}

/// Decodes a time of day with an optional zone. The input may also have a date, which is used for a zone whose offset
/// depends on the date.
///
/// # Errors
/// Fails if the fields do not form a valid time.
pub(crate) fn decode_time(fields: Vec<Field>, env: &dyn Env) -> Result<DecodedDateTime, DateTimeError> {
    let mut decoder = Decoder::new(fields, env, true);
    decoder.run()?;
    decoder.finish_date()?;
    decoder.apply_am_pm()?;
    if time_overflows(&decoder.civil) {
        return Err(DateTimeError::FieldOverflow);
    }
    if decoder.seen_fields & seen::TIME_FIELDS_MASK != seen::TIME_FIELDS_MASK {
        return Err(DateTimeError::BadFormat);
    }
    decoder.resolve_zone_time_only()?;
    Ok(DecodedDateTime {
        kind: DecodedKind::Ordinary,
        civil: decoder.civil,
        offset_west_s: decoder.offset_west_s,
    })
}

impl<'a> Decoder<'a> {
    fn new(fields: Vec<Field>, env: &'a dyn Env, time_only: bool) -> Self {
        Decoder {
            env,
            date_order: env.settings().date_order,
            fields,
            seen_fields: 0,
            civil: CivilTime::default(),
            day_of_year: 0,
            is_julian: false,
            has_two_digit_year: false,
            is_bc: false,
            is_pm: None,
            has_text_month: false,
            pending_unit_label: None,
            offset_west_s: 0,
            pending_zone: None,
            kind: DecodedKind::Ordinary,
            time_only,
        }
    }

    fn run(&mut self) -> Result<(), DateTimeError> {
        for at in 0..self.fields.len() {
            let text = self.fields[at].text.clone();
            let Some(new) = (match self.fields[at].kind {
                FieldKind::Date if self.time_only => Some(self.decode_date_field_time_only(at, &text)?),
                FieldKind::Date => Some(self.decode_date_field(&text)?),
                FieldKind::Time => Some(self.decode_time_field(&text)?),
                FieldKind::SignedNumber => {
                    self.offset_west_s = parse_numeric_zone(&text)?;
                    Some(seen::ZONE)
                }
                FieldKind::Number => Some(self.decode_number_field(at, &text)?),
                FieldKind::Word | FieldKind::SignedWord => self.decode_word_or_zone_field(at, &text)?,
            }) else {
                continue;
            };
            if new & self.seen_fields != 0 {
                return Err(DateTimeError::BadFormat);
            }
            self.seen_fields |= new;
        }
        if self.has_unused_label() { Err(DateTimeError::BadFormat) } else { Ok(()) }
    }

    fn has_unused_label(&self) -> bool {
        self.pending_unit_label.is_some() && Behavior::StrictDatetimeLabels.is_enabled()
    }

    /// Decodes a date or time written as digits without delimiters.
    fn decode_undelimited_number(&mut self, text: &str, mask: u32) -> Result<u32, DateTimeError> {
        number::decode_undelimited_date_or_time(text, mask, &mut self.civil, &mut self.has_two_digit_year)
    }

    /// Decodes a field that contains delimiters. It is a date or, if a date has already been seen, a zone name or a
    /// time with a zone.
    fn decode_date_field(&mut self, text: &str) -> Result<u32, DateTimeError> {
        if self.pending_unit_label == Some(Unit::Julian) {
            let (julian, zone) = parse_leading_int::<i32>(text)?;
            if julian < 0 {
                return Err(DateTimeError::FieldOverflow);
            }
            self.civil.set_date(julian);
            self.is_julian = true;
            self.offset_west_s = parse_numeric_zone(zone)?;
            self.pending_unit_label = None;
            return Ok(seen::DATE_FIELDS_MASK | seen::TIME_FIELDS_MASK | seen::ZONE);
        }
        let has_day = self.seen_fields & (seen::MONTH | seen::DAY) == seen::MONTH | seen::DAY;
        if self.pending_unit_label.is_none() && !has_day {
            return self.decode_delimited_date(text);
        }
        if text.starts_with(|c: char| c.is_ascii_digit()) || self.pending_unit_label.is_some() {
            if self.pending_unit_label.take().is_some_and(|label| label != Unit::Time) {
                return Err(DateTimeError::BadFormat);
            }
            if self.seen_fields & seen::TIME_FIELDS_MASK == seen::TIME_FIELDS_MASK {
                return Err(DateTimeError::BadFormat);
            }
            return self.decode_time_with_zone(text, self.seen_fields);
        }
        self.decode_named_zone(text)
    }

    /// Like [`Self::decode_date_field`], when only a time is being parsed. A date is accepted only as the first field.
    fn decode_date_field_time_only(&mut self, at: usize, text: &str) -> Result<u32, DateTimeError> {
        let kind = |at: usize| self.fields.get(at).map(|field| field.kind);
        let count = self.fields.len();
        if at == 0
            && count >= 2
            && (kind(count - 1) == Some(FieldKind::Date) || kind(1) == Some(FieldKind::Time))
        {
            return self.decode_delimited_date(text);
        }
        if !text.starts_with(|c: char| c.is_ascii_digit()) {
            self.fields[at].kind = FieldKind::SignedNumber;
            return self.decode_named_zone(text);
        }
        if self.seen_fields & seen::TIME_FIELDS_MASK == seen::TIME_FIELDS_MASK {
            return Err(DateTimeError::BadFormat);
        }
        self.fields[at].kind = FieldKind::Time;
        self.decode_time_with_zone(text, self.seen_fields | seen::DATE_FIELDS_MASK)
    }

    /// Decodes a time followed by a numeric zone offset, as in `hhmmss-zz`.
    fn decode_time_with_zone(&mut self, text: &str, mask: u32) -> Result<u32, DateTimeError> {
        let at = text.find('-').ok_or(DateTimeError::BadFormat)?;
        self.offset_west_s = parse_numeric_zone(&text[at..])?;
        Ok(self.decode_undelimited_number(&text[..at], mask)? | seen::ZONE)
    }

    fn decode_named_zone(&mut self, text: &str) -> Result<u32, DateTimeError> {
        let zone = Zone::load(text).ok_or_else(|| DateTimeError::UnknownZone(text.to_owned()))?;
        self.pending_zone = Some(NamedZone::Zone(zone));
        Ok(seen::ZONE)
    }

    fn number_context(&self, seen_fields: u32, has_text_month: bool) -> NumberContext {
        NumberContext { seen_fields, has_text_month, date_order: self.date_order }
    }

    /// Decodes a single number, whose meaning depends on the fields seen so far.
    fn decode_single_number(&mut self, text: &str, context: NumberContext) -> Result<u32, DateTimeError> {
        number::decode_single_field(
            text,
            context,
            &mut self.civil,
            &mut self.day_of_year,
            &mut self.has_two_digit_year,
        )
    }

    /// Decodes a date whose parts are delimited, such as `1999-01-08` or `8-jan-99`.
    fn decode_delimited_date(&mut self, text: &str) -> Result<u32, DateTimeError> {
        let mut parts = number::date_parts(text)?;
        let mut mask = self.seen_fields;
        let mut added = 0;
        let mut has_text_month = false;
        // Decode a month name first, because that makes the numbers less ambiguous.
        for part in &mut parts {
            if part.starts_with(|c: char| c.is_ascii_alphabetic()) {
                match date_word(part) {
                    Some(DateWord::Ignore) => {}
                    Some(DateWord::Month(month)) => {
                        self.civil.month = month;
                        has_text_month = true;
                        if mask & seen::MONTH != 0 {
                            return Err(DateTimeError::BadFormat);
                        }
                        mask |= seen::MONTH;
                        added |= seen::MONTH;
                        *part = "";
                    }
                    _ => return Err(DateTimeError::BadFormat),
                }
            }
        }
        for part in parts.into_iter().filter(|part| !part.is_empty()) {
            let new = self.decode_single_number(part, self.number_context(mask, has_text_month))?;
            if mask & new != 0 {
                return Err(DateTimeError::BadFormat);
            }
            mask |= new;
            added |= new;
        }
        if mask & !(seen::DAY_OF_YEAR | seen::ZONE) != seen::DATE_FIELDS_MASK {
            return Err(DateTimeError::BadFormat);
        }
        Ok(added)
    }

    fn decode_time_field(&mut self, text: &str) -> Result<u32, DateTimeError> {
        let takes_label = !self.time_only || Behavior::StrictDatetimeLabels.is_enabled();
        if self.pending_unit_label.is_some()
            && takes_label
            && self.pending_unit_label.take() != Some(Unit::Time)
        {
            return Err(DateTimeError::BadFormat);
        }
        let time = number::parse_clock_time(text, false)?;
        self.civil.hour = i32::try_from(time.hour).map_err(|_| DateTimeError::FieldOverflow)?;
        self.civil.minute = time.minute;
        self.civil.second = time.second;
        self.civil.usec = time.usec;
        if !self.time_only && time_overflows(&self.civil) {
            return Err(DateTimeError::FieldOverflow);
        }
        Ok(seen::TIME_FIELDS_MASK)
    }

    fn decode_number_field(&mut self, at: usize, text: &str) -> Result<u32, DateTimeError> {
        if let Some(label) = self.pending_unit_label.take() {
            let new = self.decode_labelled_number(label, text)?;
            self.kind = DecodedKind::Ordinary;
            return Ok(new);
        }
        let point = text.find('.');
        if self.time_only {
            return self.decode_number_time_only(at, text, point);
        }
        match point {
            Some(_) if self.seen_fields & seen::DATE_FIELDS_MASK == 0 => self.decode_delimited_date(text),
            Some(point) if point > 2 => self.decode_undelimited_number(text, self.seen_fields),
            _ if text.len() >= 6
                && (self.seen_fields & seen::DATE_FIELDS_MASK == 0
                    || self.seen_fields & seen::TIME_FIELDS_MASK == 0) =>
            {
                self.decode_undelimited_number(text, self.seen_fields)
            }
            _ => self.decode_single_number(text, self.number_context(self.seen_fields, self.has_text_month)),
        }
    }

    fn decode_number_time_only(
        &mut self,
        at: usize,
        text: &str,
        point: Option<usize>,
    ) -> Result<u32, DateTimeError> {
        let mask = self.seen_fields | seen::DATE_FIELDS_MASK;
        let count = self.fields.len();
        match point {
            Some(_) if at == 0 && count >= 2 && self.fields[count - 1].kind == FieldKind::Date => {
                self.decode_delimited_date(text)
            }
            Some(point) if point > 2 => self.decode_undelimited_number(text, mask),
            Some(_) => Err(DateTimeError::BadFormat),
            None if text.len() > 4 => self.decode_undelimited_number(text, mask),
            None => self.decode_single_number(text, self.number_context(mask, false)),
        }
    }

    /// Decodes a number that follows a unit label, such as the 2001 in `y2001`.
    fn decode_labelled_number(&mut self, label: Unit, text: &str) -> Result<u32, DateTimeError> {
        let (value, rest) = parse_leading_int::<i32>(text)?;
        let decimal = rest.starts_with('.');
        if decimal && !matches!(label, Unit::Julian | Unit::Time | Unit::Second)
            || !decimal && !rest.is_empty()
            || !matches!(label, Unit::Julian | Unit::Time) && Behavior::StrictDatetimeLabels.is_enabled()
        {
            return Err(DateTimeError::BadFormat);
        }
        Ok(match label {
            Unit::Year => {
                self.civil.year = value;
                seen::YEAR
            }
            // After a month and an hour, "m" means minutes.
            Unit::Month if self.seen_fields & seen::MONTH != 0 && self.seen_fields & seen::HOUR != 0 => {
                self.civil.minute = value;
                seen::MINUTE
            }
            Unit::Month => {
                self.civil.month = value;
                seen::MONTH
            }
            Unit::Day => {
                self.civil.day = value;
                seen::DAY
            }
            Unit::Hour => {
                self.civil.hour = value;
                seen::HOUR
            }
            Unit::Minute => {
                self.civil.minute = value;
                seen::MINUTE
            }
            Unit::Second => {
                self.civil.second = value;
                if decimal {
                    self.civil.usec = parse_fractional_second(rest)?;
                    seen::SECONDS
                } else {
                    seen::SECOND
                }
            }
            Unit::Julian => {
                if value < 0 {
                    return Err(DateTimeError::FieldOverflow);
                }
                self.civil.set_date(value);
                self.is_julian = true;
                if decimal {
                    self.civil.set_time((parse_fraction(rest)? * USECS_PER_DAY as f64) as i64);
                    seen::DATE_FIELDS_MASK | seen::TIME_FIELDS_MASK
                } else {
                    seen::DATE_FIELDS_MASK
                }
            }
            Unit::Time => {
                let new = self.decode_undelimited_number(text, self.seen_fields | seen::DATE_FIELDS_MASK)?;
                if new != seen::TIME_FIELDS_MASK {
                    return Err(DateTimeError::BadFormat);
                }
                new
            }
            _ => return Err(DateTimeError::BadFormat),
        })
    }

    /// Completes and checks year, month and day.
    fn finish_date(&mut self) -> Result<(), DateTimeError> {
        let civil = &mut self.civil;
        if self.seen_fields & seen::YEAR != 0 && !self.is_julian {
            if self.is_bc {
                if civil.year <= 0 {
                    return Err(DateTimeError::FieldOverflow);
                }
                civil.year = 1 - civil.year;
            } else if self.has_two_digit_year {
                civil.year += match civil.year {
                    0..70 => 2000,
                    70..100 => 1900,
                    _ => 0,
                };
            } else if civil.year <= 0 {
                return Err(DateTimeError::FieldOverflow);
            }
        }
        if self.seen_fields & seen::DAY_OF_YEAR != 0 {
            let julian = to_julian(civil.year, 1, 1) + self.day_of_year - 1;
            (civil.year, civil.month, civil.day) = from_julian(julian);
        }
        if self.seen_fields & seen::MONTH != 0 && !(1..=12).contains(&civil.month)
            || self.seen_fields & seen::DAY != 0 && !(1..=31).contains(&civil.day)
        {
            return Err(DateTimeError::MonthOrDayOverflow);
        }
        if self.seen_fields & seen::DATE_FIELDS_MASK == seen::DATE_FIELDS_MASK
            && civil.day > days_in_month(civil.year, civil.month)
        {
            return Err(DateTimeError::FieldOverflow);
        }
        Ok(())
    }

    fn apply_am_pm(&mut self) -> Result<(), DateTimeError> {
        let Some(is_pm) = self.is_pm else { return Ok(()) };
        match self.civil.hour {
            13.. => return Err(DateTimeError::FieldOverflow),
            12 if !is_pm => self.civil.hour = 0,
            12 => {}
            _ if is_pm => self.civil.hour += 12,
            _ => {}
        }
        Ok(())
    }

    /// Determines the UTC offset at the given local time. Uses the time zone named in the input, or else the session's
    /// zone.
    fn resolve_zone(&mut self, local_time: CivilTime) -> Result<(), DateTimeError> {
        let modified = self.seen_fields & seen::DAYLIGHT_MODIFIER != 0;
        match &self.pending_zone {
            None if self.seen_fields & seen::ZONE != 0 => return Ok(()),
            _ if modified => return Err(DateTimeError::BadFormat),
            None => self.offset_west_s = zone_offset_west(&self.env.settings().timezone, &local_time),
            Some(zone) => self.offset_west_s = zone.offset_west_at_local(&local_time),
        }
        Ok(())
    }

    /// Like [`Self::resolve_zone`], for a time that may have no date. Without a date, today's offset is used. However,
    /// a full zone name requires a date, unless the zone has only ever had one offset.
    fn resolve_zone_time_only(&mut self) -> Result<(), DateTimeError> {
        let has_date = self.seen_fields & seen::DATE_FIELDS_MASK == seen::DATE_FIELDS_MASK;
        if let Some(NamedZone::Zone(zone)) = &self.pending_zone
            && self.seen_fields & seen::DAYLIGHT_MODIFIER == 0
        {
            if let Some(offset_s) = zone.constant_offset_s() {
                self.offset_west_s = -offset_s;
                return Ok(());
            }
            if !has_date {
                return Err(DateTimeError::BadFormat);
            }
        }
        let mut moment = self.civil;
        if self.seen_fields & seen::DATE_FIELDS_MASK == 0 {
            let (now, _) = transaction_local_time(self.env);
            moment.set_date(now.julian_day());
        } else if !has_date && (self.seen_fields & seen::ZONE == 0 || self.pending_zone.is_some()) {
            return Err(DateTimeError::BadFormat);
        }
        self.resolve_zone(moment)
    }
}
