//! Parsing of numeric format pictures into items and overall options (PostgreSQL's src/backend/utils/adt/formatting.c,
//! `NUMDesc_prepare`).

use crate::Env;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

/// One element of a numeric format picture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each is named as in the documentation's table.
pub(crate) enum Item {
    Comma,
    Dec,
    Zero,
    Nine,
    Blank,
    LocalDec,
    Exponent,
    Fill,
    Group,
    Currency,
    Minus,
    Plus,
    Brackets,
    Roman {
        lower: bool,
    },
    Sign,
    LocalSign,
    Ordinal {
        lower: bool,
    },
    Shift,
    /// A pattern that is recognized but has no effect.
    Ignored,
    /// A literal character that is not part of any pattern.
    Text(char),
}

type Key = (&'static str, Item);

/// The pattern keywords. Each is listed before any keyword that is a prefix of it.
#[rustfmt::skip]
static KEYWORDS: &[Key] = &[
    (",", Item::Comma), (".", Item::Dec), ("0", Item::Zero), ("9", Item::Nine),
    ("B", Item::Blank), ("C", Item::Ignored), ("D", Item::LocalDec), ("EEEE", Item::Exponent), ("FM", Item::Fill),
    ("G", Item::Group), ("L", Item::Currency), ("MI", Item::Minus), ("PL", Item::Plus), ("PR", Item::Brackets),
    ("RN", Item::Roman { lower: false }), ("SG", Item::Sign), ("SP", Item::Ignored), ("S", Item::LocalSign),
    ("TH", Item::Ordinal { lower: false }), ("V", Item::Shift),
    ("b", Item::Blank), ("c", Item::Ignored), ("d", Item::LocalDec), ("eeee", Item::Exponent), ("fm", Item::Fill),
    ("g", Item::Group), ("l", Item::Currency), ("mi", Item::Minus), ("pl", Item::Plus), ("pr", Item::Brackets),
    ("rn", Item::Roman { lower: true }), ("sg", Item::Sign), ("sp", Item::Ignored), ("s", Item::LocalSign),
    ("th", Item::Ordinal { lower: true }), ("v", Item::Shift),
];

/// Whether the template pattern `S` puts the sign before or after the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SignPosition {
    #[default]
    None,
    Before,
    After,
}

/// A parsed numeric format picture: its items, and the options that they imply.
#[derive(Clone, Debug, Default)]
pub(crate) struct NumberPicture {
    pub(crate) items: Vec<Item>,
    /// The number of digits before the decimal point.
    pub(crate) pre: usize,
    pub(crate) post: usize,
    /// The number of digits after the pattern `V`, which multiplies the value by ten to the power of this number.
    pub(crate) multi: usize,
    /// The one-based digit position from which leading zeros are written. `zero_padding_end` is the position of the
    /// picture's last `0`.
    pub(crate) zero_start: usize,
    pub(crate) zero_end: usize,
    pub(crate) sign_position: SignPosition,
    /// The number of digits before the sign pattern `S`.
    pub(crate) pre_sign: usize,
    pub(crate) decimal: bool,
    pub(crate) zero: bool,
    pub(crate) blank: bool,
    pub(crate) fill: bool,
    pub(crate) local_sign: bool,
    pub(crate) brackets: bool,
    pub(crate) minus: bool,
    pub(crate) plus: bool,
    pub(crate) roman: Option<bool>,
    pub(crate) shift: bool,
    pub(crate) exponent: bool,
    /// The text of the decimal point: the locale's for the pattern `D`, otherwise `.`.
    pub(crate) point: &'static str,
    pub(crate) separator: &'static str,
    pub(crate) currency: &'static str,
}

#[cold]
fn bad(message: &str) -> PgError {
    PgError::new(code::SYNTAX_ERROR, message)
}

impl NumberPicture {
    pub(crate) fn parse(picture: &str, env: &dyn Env) -> PgResult<NumberPicture> {
        let mut parsed = NumberPicture::default();
        let mut rest = picture;
        while let Some(first) = rest.chars().next() {
            super::picture::check_interrupts(rest)?;
            let begins = |word: &str| word.as_bytes()[0] == rest.as_bytes()[0] && rest.starts_with(word);
            if let Some((word, item)) = KEYWORDS.iter().find(|(word, _)| begins(word)) {
                rest = &rest[word.len()..];
                parsed.record_item(*item)?;
                parsed.items.push(*item);
            } else if first == '"' {
                rest = parsed.quoted(&rest[1..]);
            } else if rest.starts_with("\\\"") {
                rest = &rest[2..];
                parsed.items.push(Item::Text('"'));
            } else {
                rest = &rest[first.len_utf8()..];
                parsed.items.push(Item::Text(first));
            }
        }
        let has_sign = parsed.local_sign || parsed.brackets || parsed.minus || parsed.plus;
        let has_layout = parsed.decimal || parsed.blank || parsed.shift || parsed.items.contains(&Item::Zero);
        if parsed.roman.is_some() && (has_sign || has_layout) && Behavior::RomanNumeralInput.is_on() {
            return Err(bad("\"RN\" is incompatible with other formats")
                .detail("\"RN\" may only be used together with \"FM\"."));
        }
        let locales = env.settings().locales;
        parsed.point =
            if parsed.items.contains(&Item::LocalDec) { locales.numeric.decimal_point() } else { "." };
        parsed.separator = locales.numeric.group_separator(parsed.point);
        parsed.currency = locales.monetary.currency_symbol(" ");
        Ok(parsed)
    }

    fn quoted<'a>(&mut self, text: &'a str) -> &'a str {
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            match c {
                '"' => break,
                '\\' => self.items.extend(chars.next().map(Item::Text)),
                c => self.items.push(Item::Text(c)),
            }
        }
        chars.as_str()
    }

    fn record_item(&mut self, item: Item) -> PgResult<()> {
        if self.exponent && item != Item::Exponent {
            return Err(bad("\"EEEE\" must be the last pattern used"));
        }
        match item {
            Item::Nine => {
                if self.brackets {
                    return Err(bad("\"9\" must be ahead of \"PR\""));
                }
                if self.shift {
                    self.multi += 1;
                } else if self.decimal {
                    self.post += 1;
                } else {
                    self.pre += 1;
                }
            }
            Item::Zero => {
                if self.brackets {
                    return Err(bad("\"0\" must be ahead of \"PR\""));
                }
                if !self.zero && !self.decimal {
                    self.zero = true;
                    self.zero_start = self.pre + 1;
                }
                if self.decimal {
                    self.post += 1
                } else {
                    self.pre += 1
                }
                self.zero_end = self.pre + self.post;
            }
            Item::Blank => self.blank |= self.pre == 0 && self.post == 0 && !self.zero,
            Item::LocalDec | Item::Dec => {
                if self.decimal {
                    return Err(bad("multiple decimal points"));
                }
                if self.shift {
                    return Err(bad("cannot use \"V\" and decimal point together"));
                }
                self.decimal = true;
            }
            Item::Fill => self.fill = true,
            Item::LocalSign => self.record_local_sign()?,
            Item::Minus => {
                if self.local_sign {
                    return Err(bad("cannot use \"S\" and \"MI\" together"));
                }
                self.minus = true;
            }
            Item::Plus => {
                if self.local_sign {
                    return Err(bad("cannot use \"S\" and \"PL\" together"));
                }
                self.plus = true;
            }
            Item::Sign => {
                if self.local_sign {
                    return Err(bad("cannot use \"S\" and \"SG\" together"));
                }
                (self.minus, self.plus) = (true, true);
            }
            Item::Brackets => {
                if self.local_sign || self.plus || self.minus {
                    return Err(bad("cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together"));
                }
                self.brackets = true;
            }
            Item::Roman { .. } if self.roman.is_some() && Behavior::RomanNumeralInput.is_on() => {
                return Err(bad("cannot use \"RN\" twice"));
            }
            Item::Roman { lower } => self.roman = Some(lower),
            Item::Shift => {
                if self.decimal {
                    return Err(bad("cannot use \"V\" and decimal point together"));
                }
                self.shift = true;
            }
            Item::Exponent => self.record_exponent()?,
            Item::Comma
            | Item::Group
            | Item::Currency
            | Item::Ordinal { .. }
            | Item::Ignored
            | Item::Text(_) => {}
        }
        Ok(())
    }

    fn record_local_sign(&mut self) -> PgResult<()> {
        if self.local_sign {
            return Err(bad("cannot use \"S\" twice"));
        }
        if self.plus || self.minus || self.brackets {
            return Err(bad("cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together"));
        }
        if !self.decimal {
            self.sign_position = SignPosition::Before;
            self.pre_sign = self.pre;
        } else if self.sign_position == SignPosition::None {
            self.sign_position = SignPosition::After;
        }
        self.local_sign = true;
        Ok(())
    }

    fn record_exponent(&mut self) -> PgResult<()> {
        if self.exponent {
            return Err(bad("cannot use \"EEEE\" twice"));
        }
        let others = self.blank || self.fill || self.local_sign || self.brackets || self.minus || self.plus;
        if others || self.roman.is_some() || self.shift {
            return Err(bad("\"EEEE\" is incompatible with other formats")
                .detail("\"EEEE\" may only be used together with digit and decimal point patterns."));
        }
        self.exponent = true;
        Ok(())
    }
}
