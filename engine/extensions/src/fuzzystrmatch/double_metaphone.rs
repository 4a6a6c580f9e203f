//! Lawrence Philips's Double Metaphone algorithm, in the variant that PostgreSQL implements. The `rphonetic` crate
//! implements a different variant, which disagrees on names such as Javier.

const CODE_LETTERS: usize = 4;
const VOWELS: &str = "A|E|I|O|U|Y";
/// Spaces appended to the word, because rules may look past its end.
const PADDING: &[u8] = b"     ";

/// The primary sound, the alternate sound, and the number of input letters that they consume.
type Sound = (&'static str, &'static str, usize);

/// Returns the primary and the alternate Double Metaphone code of `text`.
pub(super) fn codes(text: &str) -> (String, String) {
    let word = [text.to_ascii_uppercase().as_bytes(), PADDING].concat();
    let is_slavic = text.contains(['W', 'w', 'K', 'k']) || word.windows(2).any(|pair| pair == b"CZ");
    let mut place = Place { word: &word, at: 0, is_slavic };
    let (mut primary, mut alternate) = (String::new(), String::new());
    while place.at < text.len() && primary.len().min(alternate.len()) < CODE_LETTERS {
        let (first, second, letters) = place.sound();
        primary += first;
        alternate += second;
        place.at += letters;
    }
    primary.truncate(CODE_LETTERS);
    alternate.truncate(CODE_LETTERS);
    (primary, alternate)
}

/// The position of a letter in the word being encoded. The patterns that its methods take are alternative spellings
/// separated by `|`.
struct Place<'a> {
    word: &'a [u8],
    at: usize,
    /// Whether the word looks Slavic or Germanic.
    is_slavic: bool,
}

fn both(sound: &'static str, letters: usize) -> Sound {
    (sound, sound, letters)
}

impl Place<'_> {
    fn has(&self, start: Option<usize>, pattern: &str) -> bool {
        let rest = start.and_then(|start| self.word.get(start..)).unwrap_or_default();
        pattern.split('|').any(|spelling| rest.starts_with(spelling.as_bytes()))
    }

    fn near(&self, offset: isize, pattern: &str) -> bool {
        self.has(self.at.checked_add_signed(offset), pattern)
    }

    fn is(&self, pattern: &str) -> bool {
        self.near(0, pattern)
    }

    fn opens(&self, pattern: &str) -> bool {
        self.at == 0 && self.is(pattern)
    }

    /// Returns the number of letters left in the word, including the current one.
    fn left(&self) -> usize {
        self.word.len() - PADDING.len() - self.at
    }

    fn is_germanic(&self) -> bool {
        self.has(Some(0), "VAN |VON |SCH")
    }

    /// Returns the number of letters to consume: two if the next letter matches `merged`, otherwise one.
    fn span(&self, merged: &str) -> usize {
        1 + usize::from(self.near(1, merged))
    }

    fn sound(&self) -> Sound {
        match self.word[self.at] {
            _ if self.opens("GN|KN|PN|WR|PS") => both("", 1),
            _ if self.opens(VOWELS) => both("A", 1),
            b'B' => both("P", self.span("B")),
            b'C' if self.is("CH") => self.ch(),
            b'C' => self.c(),
            b'D' if self.is("DGE|DGI|DGY") => both("J", 3),
            b'D' if self.is("DG") => both("TK", 2),
            b'D' => both("T", self.span("D|T")),
            b'F' => both("F", self.span("F")),
            b'G' if self.is("GH") => self.gh(),
            b'G' => self.g(),
            b'H' if (self.at == 0 || self.near(-1, VOWELS)) && self.near(1, VOWELS) => both("H", 2),
            b'J' => self.j(),
            b'K' => both("K", self.span("K")),
            b'L' if self.is_spanish_ll() => ("L", "", 2),
            b'L' => both("L", self.span("L")),
            b'M' if self.near(-1, "UMBER") || self.near(-1, "UMB") && self.left() == 2 => both("M", 2),
            b'M' => both("M", self.span("M")),
            b'N' => both("N", self.span("N")),
            b'P' if self.is("PH") => both("F", 2),
            b'P' => both("P", self.span("B|P")),
            b'Q' => both("K", self.span("Q")),
            b'R' if self.is_french_r() => ("", "R", 1),
            b'R' => both("R", self.span("R")),
            b'S' => self.s(),
            b'T' => self.t(),
            b'V' => both("F", self.span("V")),
            b'W' => self.w(),
            b'X' if self.at == 0 => both("S", 1),
            b'X' if self.left() == 1 && self.near(-2, "AU|OU") => both("", 1),
            b'X' => both("KS", self.span("C|X")),
            b'Z' => self.z(),
            // PostgreSQL treats these bytes as the Latin-1 letters Ç and Ñ, regardless of the encoding.
            0xC7 => both("S", 1),
            0xD1 => both("N", 1),
            _ => both("", 1),
        }
    }

    fn is_spanish_ll(&self) -> bool {
        let ends_in = |endings: &str| {
            endings.split('|').any(|ending| self.word[..self.at + self.left()].ends_with(ending.as_bytes()))
        };
        self.left() == 3 && self.near(-1, "ILLO|ILLA|ALLE") || self.near(-1, "ALLE") && ends_in("A|O|AS|OS")
    }

    fn is_french_r(&self) -> bool {
        self.left() == 1 && !self.is_slavic && self.near(-2, "IE") && !self.near(-4, "MA|ME")
    }

    fn ch(&self) -> Sound {
        let is_german = self.at > 1
            && self.near(-1, "A")
            && !self.near(-2, VOWELS)
            && (!self.is("CHE|CHI") || self.near(-2, "BACHER|MACHER"));
        let is_greek = self.opens("CHARAC|CHARIS|CHOR|CHYM|CHEM") && !self.is("CHORE")
            || self.near(-2, "ORCHES|ARCHIT|ORCHID");
        let closes_syllable =
            (self.at == 0 || self.near(-1, "A|E|O|U")) && self.near(2, "B|F|H|L|M|N|R|V|W| ");
        match self.at {
            _ if is_german || self.is("CHIA") => both("K", 2),
            1.. if self.is("CHAE") => ("K", "X", 2),
            _ if is_greek || closes_syllable || self.is_germanic() || self.is("CHS|CHT") => both("K", 2),
            0 => both("X", 2),
            _ if self.has(Some(0), "MC") => both("K", 2),
            _ => ("X", "K", 2),
        }
    }

    fn c(&self) -> Sound {
        let is_double = self.is("CC") && !(self.at == 1 && self.near(-1, "M"));
        let is_soft_double = is_double && self.is("CCE|CCH|CCI") && !self.is("CCHU");
        let is_ks = self.at == 1 && self.near(-1, "A") || self.near(-1, "UCCEE|UCCES");
        match self.word[self.at + 1] {
            b'A' if self.opens("CAESAR") => both("S", 2),
            b'Z' if !self.near(-2, "WI") => ("S", "X", 2),
            b'C' if self.is("CCIA") => both("X", 3),
            b'C' if is_soft_double => both(if is_ks { "KS" } else { "X" }, 3),
            b'C' => both("K", if is_double || !self.is("CCE|CCI") { 2 } else { 1 }),
            b'G' | b'K' | b'Q' => both("K", 2),
            b'I' if self.is("CIA|CIE|CIO") => ("S", "X", 2),
            b'E' | b'I' | b'Y' => both("S", 2),
            _ => both("K", if self.is("C C|C G|C Q") { 3 } else { 1 }),
        }
    }

    fn gh(&self) -> Sound {
        let sound = match self.at {
            0 if self.is("GHI") => "J",
            _ if !self.near(-1, VOWELS) => "K",
            _ if self.near(-2, "B|D|H") || self.near(-3, "B|D|H") || self.near(-4, "B|H") => "",
            _ if self.near(-1, "U") && self.near(-3, "C|G|L|R|T") => "F",
            _ if self.near(-1, "I") => "",
            _ => "K",
        };
        both(sound, 2)
    }

    fn g(&self) -> Sound {
        let may_be_hard = self.opens("GY|GEB|GEI|GEL|GEP|GER|GES|GEY|GIB|GIE|GIL|GIN")
            || self.is("GER|GY")
                && !self.has(Some(0), "DANGER|MANGER|RANGER")
                && !self.near(-1, "E|I|OGY|RGY");
        let is_soft = self.is("GE|GI|GY") || self.near(-1, "AGGI|OGGI");
        match self.word[self.at + 1] {
            b'N' if self.is_slavic => both("KN", 2),
            b'N' if self.at == 1 && self.near(-1, VOWELS) => ("KN", "N", 2),
            b'N' if self.is("GNEY") => both("KN", 2),
            b'N' => ("N", "KN", 2),
            b'L' if self.is("GLI") && !self.is_slavic => ("KL", "L", 2),
            _ if may_be_hard => ("K", "J", 2),
            _ if !is_soft => both("K", self.span("G")),
            _ if self.is_germanic() || self.is("GET") => both("K", 2),
            _ if self.is("GIER ") => both("J", 2),
            _ => ("J", "K", 2),
        }
    }

    fn j(&self) -> Sound {
        let letters = self.span("J");
        match self.at {
            _ if self.opens("JOSE ") || self.has(Some(0), "SAN ") => both("H", 1),
            _ if self.is("JOSE") => ("J", "H", 1),
            0 => ("J", "A", letters),
            _ if self.near(-1, VOWELS) && !self.is_slavic && self.is("JA|JO") => ("J", "H", 1),
            _ if self.left() == 1 => ("J", "", 1),
            _ if self.near(1, "B|K|L|M|N|S|T|Z") || self.near(-1, "K|L|S") => both("", letters),
            _ => both("J", letters),
        }
    }

    fn s(&self) -> Sound {
        match self.word[self.at + 1] {
            b'L' if self.near(-1, "I|Y") => both("", 1),
            b'U' if self.opens("SUGAR") => ("X", "S", 1),
            b'H' => both(if self.is("SHEIM|SHOEK|SHOLM|SHOLZ") { "S" } else { "X" }, 2),
            b'I' if self.is("SIA|SIO") => ("S", if self.is_slavic { "S" } else { "X" }, 3),
            b'L' | b'M' | b'N' | b'W' if self.at == 0 => ("S", "X", 1),
            b'Z' => ("S", "X", 2),
            b'C' if self.is("SCHEN|SCHER") => ("X", "SK", 3),
            b'C' if self.is("SCHED|SCHEM|SCHOO|SCHUY") => both("SK", 3),
            b'C' if self.opens("SCH") && !self.near(3, VOWELS) && !self.is("SCHW") => ("X", "S", 3),
            b'C' if self.is("SCH") => both("X", 3),
            b'C' => both(if self.is("SCE|SCI|SCY") { "S" } else { "SK" }, 3),
            _ if self.left() == 1 && self.near(-2, "AI|OI") => ("", "S", 1),
            _ => both("S", self.span("S")),
        }
    }

    fn t(&self) -> Sound {
        if self.is("TCH|TIA|TION") {
            both("X", 3)
        } else if self.is("TH|TTH") {
            (if self.near(2, "AM|OM") || self.is_germanic() { "T" } else { "0" }, "T", 2)
        } else {
            both("T", self.span("D|T"))
        }
    }

    fn w(&self) -> Sound {
        let may_be_f = self.left() == 1 && self.near(-1, VOWELS)
            || self.near(-1, "EWSKI|EWSKY|OWSKI|OWSKY")
            || self.has(Some(0), "SCH");
        match self.at {
            _ if self.is("WR") => both("R", 2),
            0 if self.is("WICZ|WITZ") => ("ATS", "FFX", 4),
            0 if self.near(1, VOWELS) => ("A", "F", 1),
            0 if self.is("WH") => both("A", 1),
            _ if may_be_f => ("", "F", 1),
            _ if self.is("WICZ|WITZ") => ("TS", "FX", 4),
            _ => both("", 1),
        }
    }

    fn z(&self) -> Sound {
        let may_be_ts = self.is("ZZA|ZZI|ZZO") || self.is_slavic && self.at > 0 && !self.near(-1, "T");
        if self.is("ZH") { both("J", 2) } else { ("S", if may_be_ts { "TS" } else { "S" }, self.span("Z")) }
    }
}
