//! Lawrence Philips's Double Metaphone algorithm, in the variant that PostgreSQL implements. The `rphonetic` crate
//! implements a different variant, which disagrees on names such as Javier.

const CODE_LENGTH: usize = 4;
const VOWELS: &str = "A|E|I|O|U|Y";
/// Spaces appended to the word, because the encoding rules may look past its end.
const PADDING: &[u8] = b"     ";

/// The primary sound, the alternate sound, and the number of input letters that they consume.
type PhoneticCodes = (&'static str, &'static str, usize);

/// Returns the primary and the alternate Double Metaphone code of `text`.
pub(super) fn double_metaphone_codes(text: &str) -> (String, String) {
    let word = [text.to_ascii_uppercase().as_bytes(), PADDING].concat();
    let is_slavo_germanic = text.contains(['W', 'w', 'K', 'k']) || word.windows(2).any(|pair| pair == b"CZ");
    let mut place = WordCursor { word: &word, position: 0, is_slavo_germanic };
    let (mut primary, mut alternate) = (String::new(), String::new());
    while place.position < text.len() && primary.len().min(alternate.len()) < CODE_LENGTH {
        let (first, second, letters) = place.encode_letter();
        primary += first;
        alternate += second;
        place.position += letters;
    }
    primary.truncate(CODE_LENGTH);
    alternate.truncate(CODE_LENGTH);
    (primary, alternate)
}

/// A position in the word being encoded. Its methods take patterns that list alternative spellings, separated by `|`.
struct WordCursor<'a> {
    word: &'a [u8],
    position: usize,
    /// Whether the word looks Slavic or Germanic.
    is_slavo_germanic: bool,
}

fn same_code_for_primary_and_alternate(sound: &'static str, letters: usize) -> PhoneticCodes {
    (sound, sound, letters)
}

impl WordCursor<'_> {
    fn matches_at(&self, start: Option<usize>, pattern: &str) -> bool {
        let rest = start.and_then(|start| self.word.get(start..)).unwrap_or_default();
        pattern.split('|').any(|spelling| rest.starts_with(spelling.as_bytes()))
    }

    fn matches_at_offset(&self, offset: isize, pattern: &str) -> bool {
        self.matches_at(self.position.checked_add_signed(offset), pattern)
    }

    fn matches_here(&self, pattern: &str) -> bool {
        self.matches_at_offset(0, pattern)
    }

    fn matches_at_word_start(&self, pattern: &str) -> bool {
        self.position == 0 && self.matches_here(pattern)
    }

    /// Returns the number of letters left in the word, including the current one.
    fn remaining_letters(&self) -> usize {
        self.word.len() - PADDING.len() - self.position
    }

    fn is_germanic(&self) -> bool {
        self.matches_at(Some(0), "VAN |VON |SCH")
    }

    /// Returns the number of letters to consume: two if the next letter matches `merged`, otherwise one.
    fn letters_to_consume(&self, merged: &str) -> usize {
        1 + usize::from(self.matches_at_offset(1, merged))
    }

    fn encode_letter(&self) -> PhoneticCodes {
        match self.word[self.position] {
            _ if self.matches_at_word_start("GN|KN|PN|WR|PS") => same_code_for_primary_and_alternate("", 1),
            _ if self.matches_at_word_start(VOWELS) => same_code_for_primary_and_alternate("A", 1),
            b'B' => same_code_for_primary_and_alternate("P", self.letters_to_consume("B")),
            b'C' if self.matches_here("CH") => self.encode_ch(),
            b'C' => self.encode_c(),
            b'D' if self.matches_here("DGE|DGI|DGY") => same_code_for_primary_and_alternate("J", 3),
            b'D' if self.matches_here("DG") => same_code_for_primary_and_alternate("TK", 2),
            b'D' => same_code_for_primary_and_alternate("T", self.letters_to_consume("D|T")),
            b'F' => same_code_for_primary_and_alternate("F", self.letters_to_consume("F")),
            b'G' if self.matches_here("GH") => self.encode_gh(),
            b'G' => self.encode_g(),
            b'H' if (self.position == 0 || self.matches_at_offset(-1, VOWELS))
                && self.matches_at_offset(1, VOWELS) =>
            {
                same_code_for_primary_and_alternate("H", 2)
            }
            b'J' => self.encode_j(),
            b'K' => same_code_for_primary_and_alternate("K", self.letters_to_consume("K")),
            b'L' if self.is_spanish_ll() => ("L", "", 2),
            b'L' => same_code_for_primary_and_alternate("L", self.letters_to_consume("L")),
            b'M' if self.matches_at_offset(-1, "UMBER")
                || self.matches_at_offset(-1, "UMB") && self.remaining_letters() == 2 =>
            {
                same_code_for_primary_and_alternate("M", 2)
            }
            b'M' => same_code_for_primary_and_alternate("M", self.letters_to_consume("M")),
            b'N' => same_code_for_primary_and_alternate("N", self.letters_to_consume("N")),
            b'P' if self.matches_here("PH") => same_code_for_primary_and_alternate("F", 2),
            b'P' => same_code_for_primary_and_alternate("P", self.letters_to_consume("B|P")),
            b'Q' => same_code_for_primary_and_alternate("K", self.letters_to_consume("Q")),
            b'R' if self.is_french_r() => ("", "R", 1),
            b'R' => same_code_for_primary_and_alternate("R", self.letters_to_consume("R")),
            b'S' => self.encode_s(),
            b'T' => self.encode_t(),
            b'V' => same_code_for_primary_and_alternate("F", self.letters_to_consume("V")),
            b'W' => self.encode_w(),
            b'X' if self.position == 0 => same_code_for_primary_and_alternate("S", 1),
            b'X' if self.remaining_letters() == 1 && self.matches_at_offset(-2, "AU|OU") => {
                same_code_for_primary_and_alternate("", 1)
            }
            b'X' => same_code_for_primary_and_alternate("KS", self.letters_to_consume("C|X")),
            b'Z' => self.encode_z(),
            // PostgreSQL treats these bytes as the Latin-1 letters Ç and Ñ, regardless of the encoding.
            0xC7 => same_code_for_primary_and_alternate("S", 1),
            0xD1 => same_code_for_primary_and_alternate("N", 1),
            _ => same_code_for_primary_and_alternate("", 1),
        }
    }

    fn is_spanish_ll(&self) -> bool {
        let ends_in = |endings: &str| {
            endings.split('|').any(|ending| {
                self.word[..self.position + self.remaining_letters()].ends_with(ending.as_bytes())
            })
        };
        self.remaining_letters() == 3 && self.matches_at_offset(-1, "ILLO|ILLA|ALLE")
            || self.matches_at_offset(-1, "ALLE") && ends_in("A|O|AS|OS")
    }

    fn is_french_r(&self) -> bool {
        self.remaining_letters() == 1
            && !self.is_slavo_germanic
            && self.matches_at_offset(-2, "IE")
            && !self.matches_at_offset(-4, "MA|ME")
    }

    fn encode_ch(&self) -> PhoneticCodes {
        let is_german = self.position > 1
            && self.matches_at_offset(-1, "A")
            && !self.matches_at_offset(-2, VOWELS)
            && (!self.matches_here("CHE|CHI") || self.matches_at_offset(-2, "BACHER|MACHER"));
        let is_greek = self.matches_at_word_start("CHARAC|CHARIS|CHOR|CHYM|CHEM")
            && !self.matches_here("CHORE")
            || self.matches_at_offset(-2, "ORCHES|ARCHIT|ORCHID");
        let closes_syllable = (self.position == 0 || self.matches_at_offset(-1, "A|E|O|U"))
            && self.matches_at_offset(2, "B|F|H|L|M|N|R|V|W| ");
        match self.position {
            _ if is_german || self.matches_here("CHIA") => same_code_for_primary_and_alternate("K", 2),
            1.. if self.matches_here("CHAE") => ("K", "X", 2),
            _ if is_greek || closes_syllable || self.is_germanic() || self.matches_here("CHS|CHT") => {
                same_code_for_primary_and_alternate("K", 2)
            }
            0 => same_code_for_primary_and_alternate("X", 2),
            _ if self.matches_at(Some(0), "MC") => same_code_for_primary_and_alternate("K", 2),
            _ => ("X", "K", 2),
        }
    }

    fn encode_c(&self) -> PhoneticCodes {
        let is_double = self.matches_here("CC") && !(self.position == 1 && self.matches_at_offset(-1, "M"));
        let is_soft_double = is_double && self.matches_here("CCE|CCH|CCI") && !self.matches_here("CCHU");
        let is_ks = self.position == 1 && self.matches_at_offset(-1, "A")
            || self.matches_at_offset(-1, "UCCEE|UCCES");
        match self.word[self.position + 1] {
            b'A' if self.matches_at_word_start("CAESAR") => same_code_for_primary_and_alternate("S", 2),
            b'Z' if !self.matches_at_offset(-2, "WI") => ("S", "X", 2),
            b'C' if self.matches_here("CCIA") => same_code_for_primary_and_alternate("X", 3),
            b'C' if is_soft_double => same_code_for_primary_and_alternate(if is_ks { "KS" } else { "X" }, 3),
            b'C' => same_code_for_primary_and_alternate(
                "K",
                if is_double || !self.matches_here("CCE|CCI") { 2 } else { 1 },
            ),
            b'G' | b'K' | b'Q' => same_code_for_primary_and_alternate("K", 2),
            b'I' if self.matches_here("CIA|CIE|CIO") => ("S", "X", 2),
            b'E' | b'I' | b'Y' => same_code_for_primary_and_alternate("S", 2),
            _ => {
                same_code_for_primary_and_alternate("K", if self.matches_here("C C|C G|C Q") { 3 } else { 1 })
            }
        }
    }

    fn encode_gh(&self) -> PhoneticCodes {
        let sound = match self.position {
            0 if self.matches_here("GHI") => "J",
            _ if !self.matches_at_offset(-1, VOWELS) => "K",
            _ if self.matches_at_offset(-2, "B|D|H")
                || self.matches_at_offset(-3, "B|D|H")
                || self.matches_at_offset(-4, "B|H") =>
            {
                ""
            }
            _ if self.matches_at_offset(-1, "U") && self.matches_at_offset(-3, "C|G|L|R|T") => "F",
            _ if self.matches_at_offset(-1, "I") => "",
            _ => "K",
        };
        same_code_for_primary_and_alternate(sound, 2)
    }

    fn encode_g(&self) -> PhoneticCodes {
        let may_be_hard = self.matches_at_word_start("GY|GEB|GEI|GEL|GEP|GER|GES|GEY|GIB|GIE|GIL|GIN")
            || self.matches_here("GER|GY")
                && !self.matches_at(Some(0), "DANGER|MANGER|RANGER")
                && !self.matches_at_offset(-1, "E|I|OGY|RGY");
        let is_soft = self.matches_here("GE|GI|GY") || self.matches_at_offset(-1, "AGGI|OGGI");
        match self.word[self.position + 1] {
            b'N' if self.is_slavo_germanic => same_code_for_primary_and_alternate("KN", 2),
            b'N' if self.position == 1 && self.matches_at_offset(-1, VOWELS) => ("KN", "N", 2),
            b'N' if self.matches_here("GNEY") => same_code_for_primary_and_alternate("KN", 2),
            b'N' => ("N", "KN", 2),
            b'L' if self.matches_here("GLI") && !self.is_slavo_germanic => ("KL", "L", 2),
            _ if may_be_hard => ("K", "J", 2),
            _ if !is_soft => same_code_for_primary_and_alternate("K", self.letters_to_consume("G")),
            _ if self.is_germanic() || self.matches_here("GET") => {
                same_code_for_primary_and_alternate("K", 2)
            }
            _ if self.matches_here("GIER ") => same_code_for_primary_and_alternate("J", 2),
            _ => ("J", "K", 2),
        }
    }

    fn encode_j(&self) -> PhoneticCodes {
        let letters = self.letters_to_consume("J");
        match self.position {
            _ if self.matches_at_word_start("JOSE ") || self.matches_at(Some(0), "SAN ") => {
                same_code_for_primary_and_alternate("H", 1)
            }
            _ if self.matches_here("JOSE") => ("J", "H", 1),
            0 => ("J", "A", letters),
            _ if self.matches_at_offset(-1, VOWELS)
                && !self.is_slavo_germanic
                && self.matches_here("JA|JO") =>
            {
                ("J", "H", 1)
            }
            _ if self.remaining_letters() == 1 => ("J", "", 1),
            _ if self.matches_at_offset(1, "B|K|L|M|N|S|T|Z") || self.matches_at_offset(-1, "K|L|S") => {
                same_code_for_primary_and_alternate("", letters)
            }
            _ => same_code_for_primary_and_alternate("J", letters),
        }
    }

    fn encode_s(&self) -> PhoneticCodes {
        match self.word[self.position + 1] {
            b'L' if self.matches_at_offset(-1, "I|Y") => same_code_for_primary_and_alternate("", 1),
            b'U' if self.matches_at_word_start("SUGAR") => ("X", "S", 1),
            b'H' => same_code_for_primary_and_alternate(
                if self.matches_here("SHEIM|SHOEK|SHOLM|SHOLZ") { "S" } else { "X" },
                2,
            ),
            b'I' if self.matches_here("SIA|SIO") => ("S", if self.is_slavo_germanic { "S" } else { "X" }, 3),
            b'L' | b'M' | b'N' | b'W' if self.position == 0 => ("S", "X", 1),
            b'Z' => ("S", "X", 2),
            b'C' if self.matches_here("SCHEN|SCHER") => ("X", "SK", 3),
            b'C' if self.matches_here("SCHED|SCHEM|SCHOO|SCHUY") => {
                same_code_for_primary_and_alternate("SK", 3)
            }
            b'C' if self.matches_at_word_start("SCH")
                && !self.matches_at_offset(3, VOWELS)
                && !self.matches_here("SCHW") =>
            {
                ("X", "S", 3)
            }
            b'C' if self.matches_here("SCH") => same_code_for_primary_and_alternate("X", 3),
            b'C' => same_code_for_primary_and_alternate(
                if self.matches_here("SCE|SCI|SCY") { "S" } else { "SK" },
                3,
            ),
            _ if self.remaining_letters() == 1 && self.matches_at_offset(-2, "AI|OI") => ("", "S", 1),
            _ => same_code_for_primary_and_alternate("S", self.letters_to_consume("S")),
        }
    }

    fn encode_t(&self) -> PhoneticCodes {
        if self.matches_here("TCH|TIA|TION") {
            same_code_for_primary_and_alternate("X", 3)
        } else if self.matches_here("TH|TTH") {
            (if self.matches_at_offset(2, "AM|OM") || self.is_germanic() { "T" } else { "0" }, "T", 2)
        } else {
            same_code_for_primary_and_alternate("T", self.letters_to_consume("D|T"))
        }
    }

    fn encode_w(&self) -> PhoneticCodes {
        let may_be_f = self.remaining_letters() == 1 && self.matches_at_offset(-1, VOWELS)
            || self.matches_at_offset(-1, "EWSKI|EWSKY|OWSKI|OWSKY")
            || self.matches_at(Some(0), "SCH");
        match self.position {
            _ if self.matches_here("WR") => same_code_for_primary_and_alternate("R", 2),
            0 if self.matches_here("WICZ|WITZ") => ("ATS", "FFX", 4),
            0 if self.matches_at_offset(1, VOWELS) => ("A", "F", 1),
            0 if self.matches_here("WH") => same_code_for_primary_and_alternate("A", 1),
            _ if may_be_f => ("", "F", 1),
            _ if self.matches_here("WICZ|WITZ") => ("TS", "FX", 4),
            _ => same_code_for_primary_and_alternate("", 1),
        }
    }

    fn encode_z(&self) -> PhoneticCodes {
        let may_be_ts = self.matches_here("ZZA|ZZI|ZZO")
            || self.is_slavo_germanic && self.position > 0 && !self.matches_at_offset(-1, "T");
        if self.matches_here("ZH") {
            same_code_for_primary_and_alternate("J", 2)
        } else {
            ("S", if may_be_ts { "TS" } else { "S" }, self.letters_to_consume("Z"))
        }
    }
}
