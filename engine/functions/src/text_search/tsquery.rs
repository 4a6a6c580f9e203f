//! `tsquery`: words joined by `&`, `|`, `!` and `<->` (PostgreSQL's `tsquery.c`).

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, client_text};
use crate::json::parse::too_deep;
use crate::text::is_c_space;
use crate::text_search::operand::Operand;
use crate::text_search::tsvector::{MAX_LEXEME_BYTES, MAX_POSITION, read_word, weight_of, write_quoted};
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, Severity, code};

/// How deeply a query may nest.
const MAX_DEPTH: usize = 1000;
/// The maximum height of a query tree. It is separate from the limit on nested parentheses, because a long chain of
/// operators has no nesting in its text but still makes every traversal recurse.
const MAX_HEIGHT: usize = 1 << 19;

/// A `tsquery`; `None` is the empty one.
#[derive(Clone, Debug, Default)]
pub struct TsQuery(pub(crate) Option<Node>);

/// A node of a query tree.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Word(QueryWord),
    Not(Operand<Node>),
    Join(Join, Operand<Node>, Operand<Node>),
}

/// A word to look for.
#[derive(Clone, Debug)]
pub(crate) struct QueryWord {
    pub(crate) text: Box<str>,
    /// A bitmask of the weights that match, with `A` as 8. 0 matches any weight.
    pub(crate) weights: u8,
    /// Whether the word matches as a prefix of a lexeme.
    pub(crate) prefix: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Join {
    And,
    Or,
    /// The right operand must occur this many positions after the left one.
    Phrase(u16),
}

impl Join {
    fn priority(self) -> u8 {
        match self {
            Join::Or => 1,
            Join::And => 2,
            Join::Phrase(_) => 3,
        }
    }

    /// Returns PostgreSQL's number for the operator.
    fn number(self) -> u8 {
        match self {
            Join::And => 2,
            Join::Or => 3,
            Join::Phrase(_) => 4,
        }
    }
}

const NOT_PRIORITY: u8 = 4;
const NOT_NUMBER: u8 = 1;
const KIND_WORD: u8 = 1;
const KIND_OPERATOR: u8 = 2;

/// I/O functions of `tsquery`.
pub(crate) static TSQUERY_IO: TypeIo = TypeIo {
    input: |text, _, env| parse(text, env).map(TsQuery::into_datum),
    output: |datum, _, out| {
        if let Some(node) = &as_tsquery(datum)?.0 {
            let mut text = String::new();
            write(node, 0, false, &mut text);
            out.extend(text.into_bytes());
        }
        Ok(())
    },
    recv: |bytes, _, _| TsQuery::from_bytes(bytes).map(TsQuery::into_datum),
    send: |datum, _: &dyn Env, out| {
        out.extend(as_tsquery(datum)?.to_bytes());
        Ok(())
    },
};

fn as_tsquery(datum: &Datum) -> PgResult<&TsQuery> {
    match datum {
        Datum::TsQuery(value) => Ok(value),
        other => Err(other.mismatch("tsquery")),
    }
}

struct Parser<'a> {
    rest: &'a str,
    whole: &'a str,
    depth: usize,
    /// The height of the subtree that was parsed last.
    height: usize,
}

/// Parses a query.
///
/// # Errors
/// `42601` for malformed text, `22023` for a phrase distance out of range.
pub(crate) fn parse(whole: &str, env: &dyn Env) -> PgResult<TsQuery> {
    let mut parser = Parser { rest: whole.trim_start_matches(is_c_space), whole, depth: 0, height: 0 };
    if parser.rest.is_empty() {
        let message = format!("text-search query doesn't contain lexemes: \"{whole}\"");
        env.notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message));
        return Ok(TsQuery(None));
    }
    let node = parser.disjunction()?;
    if !parser.rest.is_empty() {
        return Err(parser.malformed());
    }
    Ok(TsQuery(Some(node)))
}

impl Parser<'_> {
    fn malformed(&self) -> PgError {
        PgError::new(code::SYNTAX_ERROR, format!("syntax error in tsquery: \"{}\"", self.whole))
    }

    fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_start_matches(is_c_space);
    }

    fn take(&mut self, operator: char) -> bool {
        match self.rest.strip_prefix(operator) {
            Some(rest) => {
                self.rest = rest.trim_start_matches(is_c_space);
                true
            }
            None => false,
        }
    }

    fn parse_right_operand(
        &mut self,
        join: Join,
        left: Node,
        right: fn(&mut Self) -> PgResult<Node>,
    ) -> PgResult<Node> {
        let left_height = self.height;
        let right = right(self)?;
        self.height = parent_height(self.height.max(left_height))?;
        Ok(Node::Join(join, left.into(), right.into()))
    }

    fn disjunction(&mut self) -> PgResult<Node> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(too_deep());
        }
        let mut left = self.conjunction()?;
        while self.take('|') {
            left = self.parse_right_operand(Join::Or, left, Self::conjunction)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn conjunction(&mut self) -> PgResult<Node> {
        let mut left = self.phrase()?;
        while self.take('&') {
            left = self.parse_right_operand(Join::And, left, Self::phrase)?;
        }
        Ok(left)
    }

    fn phrase(&mut self) -> PgResult<Node> {
        let mut left = self.operand()?;
        while let Some(distance) = self.distance()? {
            left = self.parse_right_operand(Join::Phrase(distance), left, Self::operand)?;
        }
        Ok(left)
    }

    /// Parses a phrase operator, `<->` or `<N>`, if one comes next, and returns its distance.
    fn distance(&mut self) -> PgResult<Option<u16>> {
        let Some(inner) = self.rest.strip_prefix('<') else { return Ok(None) };
        let (distance, behind) = match inner.strip_prefix('-') {
            Some(behind) => (1, behind),
            None => {
                let digits = inner.bytes().take_while(u8::is_ascii_digit).count();
                if digits == 0 {
                    return Ok(None);
                }
                let number = inner[..digits].parse().ok().filter(|number| *number <= MAX_POSITION + 1);
                (number.ok_or_else(bad_distance)?, &inner[digits..])
            }
        };
        let Some(behind) = behind.strip_prefix('>') else { return Ok(None) };
        self.rest = behind.trim_start_matches(is_c_space);
        Ok(Some(distance))
    }

    fn operand(&mut self) -> PgResult<Node> {
        if self.rest.starts_with('!') {
            self.depth += 1;
            if self.depth > MAX_DEPTH {
                return Err(too_deep());
            }
            self.take('!');
            let operand = self.operand()?;
            self.depth -= 1;
            self.height = parent_height(self.height)?;
            return Ok(Node::Not(operand.into()));
        }
        if self.take('(') {
            let inner = self.disjunction()?;
            return if self.take(')') { Ok(inner) } else { Err(self.malformed()) };
        }
        if self.rest.is_empty() {
            let message = format!("no operand in tsquery: \"{}\"", self.whole);
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        if self.rest.starts_with(':') {
            return Err(self.malformed());
        }
        let word = read_word(self.rest, true, self.whole)?;
        if word.text.len() >= MAX_LEXEME_BYTES {
            let message = format!("word is too long in tsquery: \"{}\"", self.whole);
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let consumed = self.rest.len() - word.rest.len();
        self.rest = &self.rest[consumed..];
        let mut found = QueryWord { text: word.text.into(), weights: 0, prefix: false };
        if let Some(modifiers) = self.rest.strip_prefix(':') {
            let mut count = 0;
            for letter in modifiers.bytes() {
                match weight_of(letter) {
                    Some(weight) => found.weights |= 1 << weight,
                    None if letter == b'*' => found.prefix = true,
                    None => break,
                }
                count += 1;
            }
            self.rest = &self.rest[1 + count..];
        }
        self.skip_spaces();
        self.height = 0;
        Ok(Node::Word(found))
    }
}

/// Returns the height of an operator over operands of this height. Fails with `54001` past the limit.
pub(crate) fn parent_height(height: usize) -> PgResult<usize> {
    if height < MAX_HEIGHT { Ok(height + 1) } else { Err(too_deep()) }
}

/// Returns the `22023` error for a phrase operator whose distance is out of range.
pub(crate) fn bad_distance() -> PgError {
    let message = "distance in phrase operator must be an integer value between zero and 16384 inclusive";
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

#[recursive::recursive]
fn write(node: &Node, parent: u8, right_of_phrase: bool, out: &mut String) {
    match node {
        Node::Word(word) => {
            write_quoted(&word.text, out);
            if word.weights != 0 || word.prefix {
                out.push(':');
                out.push_str(if word.prefix { "*" } else { "" });
                for (bit, letter) in [(8, 'A'), (4, 'B'), (2, 'C'), (1, 'D')] {
                    if word.weights & bit != 0 {
                        out.push(letter);
                    }
                }
            }
        }
        Node::Not(operand) => {
            let wrapped = NOT_PRIORITY < parent;
            out.push_str(if wrapped { "( !" } else { "!" });
            write(operand, NOT_PRIORITY, false, out);
            out.push_str(if wrapped { " )" } else { "" });
        }
        Node::Join(join, left, right) => {
            let is_phrase = matches!(join, Join::Phrase(_));
            let wrapped = join.priority() < parent || is_phrase && right_of_phrase;
            out.push_str(if wrapped { "( " } else { "" });
            write(left, join.priority(), false, out);
            match join {
                Join::And => out.push_str(" & "),
                Join::Or => out.push_str(" | "),
                Join::Phrase(1) => out.push_str(" <-> "),
                Join::Phrase(distance) => out.push_str(&format!(" <{distance}> ")),
            }
            write(right, join.priority(), is_phrase, out);
            out.push_str(if wrapped { " )" } else { "" });
        }
    }
}

/// Computes PostgreSQL's "legacy" CRC-32, which uses the lookup table of the bit-reflected algorithm with the shifts of
/// the non-reflected one.
pub(crate) fn legacy_crc(text: &str) -> u32 {
    let entry = |index: u32| {
        (0..8).fold(index, |crc, _| if crc & 1 == 1 { crc >> 1 ^ 0xEDB8_8320 } else { crc >> 1 })
    };
    !text.bytes().fold(u32::MAX, |crc, byte| entry((crc >> 24 ^ u32::from(byte)) & 0xFF) ^ crc << 8)
}

impl Node {
    #[recursive::recursive]
    pub(crate) fn count(&self) -> usize {
        match self {
            Node::Word(_) => 1,
            Node::Not(operand) => 1 + operand.count(),
            Node::Join(_, left, right) => 1 + left.count() + right.count(),
        }
    }

    #[recursive::recursive]
    pub(crate) fn height(&self) -> usize {
        match self {
            Node::Word(_) => 0,
            Node::Not(operand) => 1 + operand.height(),
            Node::Join(_, left, right) => 1 + left.height().max(right.height()),
        }
    }

    #[recursive::recursive]
    fn text_bytes(&self) -> usize {
        match self {
            Node::Word(word) => word.text.len() + 1,
            Node::Not(operand) => operand.text_bytes(),
            Node::Join(_, left, right) => left.text_bytes() + right.text_bytes(),
        }
    }

    #[recursive::recursive]
    fn encode_key(&self, out: &mut Vec<u8>) {
        match self {
            Node::Word(word) => {
                out.push(!KIND_WORD);
                out.extend((!(legacy_crc(&word.text) ^ 0x8000_0000)).to_be_bytes());
                out.extend_from_slice(word.text.as_bytes());
                out.push(0);
            }
            Node::Not(operand) => {
                out.extend([!KIND_OPERATOR, !NOT_NUMBER]);
                operand.encode_key(out);
            }
            Node::Join(join, left, right) => {
                out.extend([!KIND_OPERATOR, !join.number()]);
                right.encode_key(out);
                left.encode_key(out);
                if let Join::Phrase(distance) = join {
                    out.extend((!distance).to_be_bytes());
                }
            }
        }
    }

    #[recursive::recursive]
    fn to_bytes(&self, out: &mut Vec<u8>) {
        match self {
            Node::Word(word) => {
                out.extend([KIND_WORD, word.weights, u8::from(word.prefix)]);
                out.extend_from_slice(word.text.as_bytes());
                out.push(0);
            }
            Node::Not(operand) => {
                out.extend([KIND_OPERATOR, NOT_NUMBER]);
                operand.to_bytes(out);
            }
            Node::Join(join, left, right) => {
                out.extend([KIND_OPERATOR, join.number()]);
                if let Join::Phrase(distance) = join {
                    out.extend(distance.to_be_bytes());
                }
                right.to_bytes(out);
                left.to_bytes(out);
            }
        }
    }

    #[recursive::recursive]
    fn from_bytes(reader: &mut BinaryReader<'_>, depth: usize) -> PgResult<Self> {
        let malformed = |what: &str| {
            PgError::new(code::INVALID_BINARY_REPRESENTATION, format!("invalid tsquery: {what}"))
        };
        if depth > MAX_HEIGHT {
            return Err(malformed("nested too deeply"));
        }
        match reader.u8()? {
            KIND_WORD => {
                let (weights, prefix) = (reader.u8()?, reader.u8()? != 0);
                if weights > 0xF {
                    return Err(malformed("invalid weight bitmap"));
                }
                let len =
                    memchr::memchr(0, reader.rest()).ok_or_else(crate::io::binary::insufficient_data)?;
                let text = client_text(reader.take(len)?)?.into();
                reader.take(1)?;
                Ok(Node::Word(QueryWord { text, weights, prefix }))
            }
            KIND_OPERATOR => {
                let join = match reader.u8()? {
                    NOT_NUMBER => return Ok(Node::Not(Self::from_bytes(reader, depth + 1)?.into())),
                    2 => Join::And,
                    3 => Join::Or,
                    4 => Join::Phrase(reader.i16()? as u16),
                    _ => return Err(malformed("unrecognized operator type")),
                };
                let right = Self::from_bytes(reader, depth + 1)?;
                let left = Self::from_bytes(reader, depth + 1)?;
                Ok(Node::Join(join, left.into(), right.into()))
            }
            _ => Err(malformed("unrecognized item type")),
        }
    }
}

impl TsQuery {
    pub(crate) fn into_datum(self) -> Datum {
        Datum::TsQuery(self.into())
    }

    /// The number of words and operators.
    pub(crate) fn count(&self) -> usize {
        self.0.as_ref().map_or(0, Node::count)
    }

    /// Serializes the query to its binary form, which is also the stored one. Each operator precedes its operands, and
    /// the right operand comes first.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = (self.count() as u32).to_be_bytes().to_vec();
        if let Some(node) = &self.0 {
            node.to_bytes(&mut out);
        }
        out
    }

    /// Reads the binary form.
    ///
    /// # Errors
    /// `08P01`, `22P03` and `22021` for malformed bytes.
    pub fn from_bytes(bytes: &[u8]) -> PgResult<Self> {
        let mut reader = BinaryReader::new(bytes);
        let count = reader.i32()?;
        let node = if count == 0 { None } else { Some(Node::from_bytes(&mut reader, 0)?) };
        reader.finish()?;
        let query = TsQuery(node);
        if usize::try_from(count) != Ok(query.count()) {
            let message = "invalid size of tsquery";
            return Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, message));
        }
        Ok(query)
    }

    /// Appends a memory-comparable key in PostgreSQL's order: by number of items, then stored size, then item by item.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) {
        let text_bytes = self.0.as_ref().map_or(0, Node::text_bytes);
        out.extend((self.count() as u32).to_be_bytes());
        out.extend((text_bytes as u32).to_be_bytes());
        if let Some(node) = &self.0 {
            node.encode_key(out);
        }
    }

    /// Returns the memory-comparable key as a new vector.
    pub(crate) fn key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        self.encode_key(&mut key);
        key
    }

    /// Compares two queries in PostgreSQL's order, by comparing their keys.
    pub(crate) fn order(&self, other: &Self) -> std::cmp::Ordering {
        self.key().cmp(&other.key())
    }
}
