//! Case folding and title case, derived from the mappings to upper and lower case.

use super::Collation;
use crate::text::unicode::CtypeRules;

impl Collation {
    /// Implements `casefold`. With the provider `libc` it is the same as lower-casing.
    pub(crate) fn fold_case(self, text: &str) -> String {
        if self.can_use_ascii_case(text) || !self.full_case && !self.is_builtin {
            return self.lower(text);
        }
        let mut out = String::with_capacity(text.len());
        for c in text.chars() {
            match c {
                'ı' => out.push(c),
                'I' | 'İ' if self.turkic => out.push(self.convert_case(c, false)),
                _ if c.is_ascii() => out.push(c.to_ascii_lowercase()),
                // Cherokee folds to upper case, because Unicode encoded its capitals first.
                '\u{13A0}'..='\u{13FD}' | '\u{AB70}'..='\u{ABBF}' => out.push(self.letters.upper(c)),
                _ if self.full_case => {
                    let plain = Collation { turkic: false, ..self };
                    out.extend(
                        plain
                            .upper(&plain.lower(c.encode_utf8(&mut [0; 4])))
                            .chars()
                            .map(|c| self.letters.lower(c)),
                    );
                }
                'İ' => out.push(c),
                // Each of these pairs has the same multi-character upper-case form.
                '\u{1FD3}' => out.push('\u{390}'),
                '\u{1FE3}' => out.push('\u{3B0}'),
                '\u{FB05}' => out.push('\u{FB06}'),
                _ => out.push(self.letters.lower(self.letters.upper(c))),
            }
        }
        out
    }

    /// `initcap`: converts the first letter of each word to upper case and the rest to lower case. Words are runs of
    /// letters and digits.
    pub(crate) fn title_case(self, text: &str) -> String {
        // Whether a sigma is final depends on its neighbours, so the text is lowered as a whole.
        let lowered = (self.letters == CtypeRules::BuiltinStandard).then(|| self.lower(text));
        let mut sigmas = lowered.iter().flat_map(|text| text.chars()).filter(|c| matches!(c, 'σ' | 'ς'));
        let (mut out, mut in_word) = (String::with_capacity(text.len()), false);
        for c in text.chars() {
            let sigma = if matches!(c, 'Σ' | 'σ' | 'ς') { sigmas.next() } else { None };
            match sigma {
                _ if lowered.is_none() || c.is_ascii() => out.push(self.convert_case(c, !in_word)),
                _ if !in_word => out.push_str(&self.full_title_case(c)),
                Some(sigma) => out.push(sigma),
                None => out.push_str(&self.lower(c.encode_utf8(&mut [0; 4]))),
            }
            in_word = self.letters.is_alphanumeric(c);
        }
        out
    }

    fn full_title_case(self, c: char) -> String {
        let upper = self.upper(c.encode_utf8(&mut [0; 4]));
        match c {
            'Ǆ'..='ǆ' => 'ǅ'.into(),
            'Ǉ'..='ǉ' => 'ǈ'.into(),
            'Ǌ'..='ǌ' => 'ǋ'.into(),
            'Ǳ'..='ǳ' => 'ǲ'.into(),
            '\u{149}' => upper,
            // Georgian has no title case.
            '\u{10D0}'..='\u{10FF}' => c.into(),
            // An iota subscript remains a subscript.
            '\u{1F80}'..='\u{1FAF}' | 'ᾳ' | 'ᾼ' | 'ῃ' | 'ῌ' | 'ῳ' | 'ῼ' => {
                self.letters.upper(c).into()
            }
            _ => {
                let following = |c| if c == '\u{399}' { '\u{345}' } else { self.letters.lower(c) };
                upper.chars().take(1).chain(upper.chars().skip(1).map(following)).collect()
            }
        }
    }
}
