//! `tsquery`: words joined by `&`, `|`, `!` and `<->` (PostgreSQL's `tsquery.c`).

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, validate_client_text};
use crate::json::parse::stack_depth_error;
use crate::text::is_c_space;
use crate::text_search::operand::StackSafeBox;
use crate::text_search::tsvector::{
    MAX_LEXEME_BYTES, MAX_POSITION, read_word, weight_from_letter, write_quoted,
};
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, Severity, code};

/// How deeply a query may nest.
const MAX_DEPTH: usize = 1000;
/// The maximum height of a query tree. The limit on nested parentheses is not enough: a long chain of operators needs
/// no parentheses, but still forms a deep tree that every traversal recurses into.
const MAX_TREE_HEIGHT: usize = 1 << 19;

/// A `tsquery`; `None` is the empty one.
#[derive(Clone, Debug, Default)]
pub struct TsQuery(pub(crate) Option<Node>);

/// A node of a query tree.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    Word(QueryWord),
    Not(StackSafeBox<Node>),
    Binary(BinaryOperator, StackSafeBox<Node>, StackSafeBox<Node>),
}

/// A word to look for.
#[derive(Clone, Debug)]
pub(crate) struct QueryWord {
    pub(crate) text: Box<str>,
    /// A bitmask of the weights that match, with `A` as 8. 0 matches any weight.
    pub(crate) weight_mask: u8,
    /// Whether the word matches as a prefix of a lexeme.
    pub(crate) is_prefix: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BinaryOperator {
    And,
    Or,
    /// The right operand must occur this many positions after the left one.
    Phrase(u16),
}

impl BinaryOperator {
    fn priority(self) -> u8 {
        match self {
            BinaryOperator::Or => 1,
            BinaryOperator::And => 2,
            BinaryOperator::Phrase(_) => 3,
        }
    }

    /// Returns PostgreSQL's number for the operator.
    fn operator_code(self) -> u8 {
        match self {
            BinaryOperator::And => 2,
            BinaryOperator::Or => 3,
            BinaryOperator::Phrase(_) => 4,
        }
    }
}

const NOT_OPERATOR_PRIORITY: u8 = 4;
const NOT_OPERATOR_CODE: u8 = 1;
const KIND_WORD: u8 = 1;
const KIND_OPERATOR: u8 = 2;

/// I/O functions of `tsquery`.
pub(crate) static TSQUERY_IO: TypeIo = TypeIo {
    input: |text, _, env| parse(text, env).map(TsQuery::into_datum),
    output: |datum, _, out| {
        if let Some(node) = &as_tsquery(datum)?.0 {
            let mut text = String::new();
            write_node(node, 0, false, &mut text);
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
        other => Err(other.type_mismatch_error("tsquery")),
    }
}

struct Parser<'a> {
    rest: &'a str,
    full_text: &'a str,
    depth: usize,
    /// The height of the subtree that was parsed last.
    height: usize,
}

/// Parses a query.
///
/// # Errors
/// `42601` for malformed text, `22023` for a phrase distance out of range.
pub(crate) fn parse(full_text: &str, env: &dyn Env) -> PgResult<TsQuery> {
    let mut parser =
        Parser { rest: full_text.trim_start_matches(is_c_space), full_text, depth: 0, height: 0 };
    if parser.rest.is_empty() {
        let message = format!("text-search query doesn't contain lexemes: \"{full_text}\"");
        env.send_notice(PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message));
        return Ok(TsQuery(None));
    }
    let node = parser.parse_or()?;
    if !parser.rest.is_empty() {
        return Err(parser.syntax_error());
    }
    Ok(TsQuery(Some(node)))
}

impl Parser<'_> {
    fn syntax_error(&self) -> PgError {
        PgError::new(code::SYNTAX_ERROR, format!("syntax error in tsquery: \"{}\"", self.full_text))
    }

    fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_start_matches(is_c_space);
    }

    fn consume_if(&mut self, operator: char) -> bool {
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
        join: BinaryOperator,
        left: Node,
        right: fn(&mut Self) -> PgResult<Node>,
    ) -> PgResult<Node> {
        let left_height = self.height;
        let right = right(self)?;
        self.height = checked_parent_height(self.height.max(left_height))?;
        Ok(Node::Binary(join, left.into(), right.into()))
    }

    fn parse_or(&mut self) -> PgResult<Node> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(stack_depth_error());
        }
        let mut left = self.parse_and()?;
        while self.consume_if('|') {
            left = self.parse_right_operand(BinaryOperator::Or, left, Self::parse_and)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn parse_and(&mut self) -> PgResult<Node> {
        let mut left = self.parse_phrase()?;
        while self.consume_if('&') {
            left = self.parse_right_operand(BinaryOperator::And, left, Self::parse_phrase)?;
        }
        Ok(left)
    }

    fn parse_phrase(&mut self) -> PgResult<Node> {
        let mut left = self.parse_operand()?;
        while let Some(distance) = self.parse_phrase_operator()? {
            left = self.parse_right_operand(BinaryOperator::Phrase(distance), left, Self::parse_operand)?;
        }
        Ok(left)
    }

    /// Parses a phrase operator, `<->` or `<N>`, if one comes next, and returns its distance.
    fn parse_phrase_operator(&mut self) -> PgResult<Option<u16>> {
        let Some(inner) = self.rest.strip_prefix('<') else { return Ok(None) };
        let (distance, behind) = match inner.strip_prefix('-') {
            Some(behind) => (1, behind),
            None => {
                let digits = inner.bytes().take_while(u8::is_ascii_digit).count();
                if digits == 0 {
                    return Ok(None);
                }
                let number = inner[..digits].parse().ok().filter(|number| *number <= MAX_POSITION + 1);
                (number.ok_or_else(invalid_distance_error)?, &inner[digits..])
            }
        };
        let Some(behind) = behind.strip_prefix('>') else { return Ok(None) };
        self.rest = behind.trim_start_matches(is_c_space);
        Ok(Some(distance))
    }

    fn parse_operand(&mut self) -> PgResult<Node> {
        if self.rest.starts_with('!') {
            self.depth += 1;
            if self.depth > MAX_DEPTH {
                return Err(stack_depth_error());
            }
            self.consume_if('!');
            let operand = self.parse_operand()?;
            self.depth -= 1;
            self.height = checked_parent_height(self.height)?;
            return Ok(Node::Not(operand.into()));
        }
        if self.consume_if('(') {
            let inner = self.parse_or()?;
            return if self.consume_if(')') { Ok(inner) } else { Err(self.syntax_error()) };
        }
        if self.rest.is_empty() {
            let message = format!("no operand in tsquery: \"{}\"", self.full_text);
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        if self.rest.starts_with(':') {
            return Err(self.syntax_error());
        }
        let word = read_word(self.rest, true, self.full_text)?;
        if word.text.len() >= MAX_LEXEME_BYTES {
            let message = format!("word is too long in tsquery: \"{}\"", self.full_text);
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let consumed = self.rest.len() - word.rest.len();
        self.rest = &self.rest[consumed..];
        let mut found = QueryWord { text: word.text.into(), weight_mask: 0, is_prefix: false };
        if let Some(modifiers) = self.rest.strip_prefix(':') {
            let mut count = 0;
            for letter in modifiers.bytes() {
                match weight_from_letter(letter) {
                    Some(weight) => found.weight_mask |= 1 << weight,
                    None if letter == b'*' => found.is_prefix = true,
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

/// Returns the tree height of an operator whose tallest operand has this height. Fails with `54001` if that would
/// exceed `MAX_TREE_HEIGHT`.
pub(crate) fn checked_parent_height(height: usize) -> PgResult<usize> {
    if height < MAX_TREE_HEIGHT { Ok(height + 1) } else { Err(stack_depth_error()) }
}

/// Returns the `22023` error for a phrase operator whose distance is out of range.
pub(crate) fn invalid_distance_error() -> PgError {
    let message = "distance in phrase operator must be an integer value between zero and 16384 inclusive";
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

#[recursive::recursive]
fn write_node(node: &Node, parent: u8, right_of_phrase: bool, out: &mut String) {
    match node {
        Node::Word(word) => {
            write_quoted(&word.text, out);
            if word.weight_mask != 0 || word.is_prefix {
                out.push(':');
                out.push_str(if word.is_prefix { "*" } else { "" });
                for (bit, letter) in [(8, 'A'), (4, 'B'), (2, 'C'), (1, 'D')] {
                    if word.weight_mask & bit != 0 {
                        out.push(letter);
                    }
                }
            }
        }
        Node::Not(operand) => {
            let wrapped = NOT_OPERATOR_PRIORITY < parent;
            out.push_str(if wrapped { "( !" } else { "!" });
            write_node(operand, NOT_OPERATOR_PRIORITY, false, out);
            out.push_str(if wrapped { " )" } else { "" });
        }
        Node::Binary(join, left, right) => {
            let is_phrase = matches!(join, BinaryOperator::Phrase(_));
            let wrapped = join.priority() < parent || is_phrase && right_of_phrase;
            out.push_str(if wrapped { "( " } else { "" });
            write_node(left, join.priority(), false, out);
            match join {
                BinaryOperator::And => out.push_str(" & "),
                BinaryOperator::Or => out.push_str(" | "),
                BinaryOperator::Phrase(1) => out.push_str(" <-> "),
                BinaryOperator::Phrase(distance) => out.push_str(&format!(" <{distance}> ")),
            }
            write_node(right, join.priority(), is_phrase, out);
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
    pub(crate) fn node_count(&self) -> usize {
        match self {
            Node::Word(_) => 1,
            Node::Not(operand) => 1 + operand.node_count(),
            Node::Binary(_, left, right) => 1 + left.node_count() + right.node_count(),
        }
    }

    #[recursive::recursive]
    pub(crate) fn height(&self) -> usize {
        match self {
            Node::Word(_) => 0,
            Node::Not(operand) => 1 + operand.height(),
            Node::Binary(_, left, right) => 1 + left.height().max(right.height()),
        }
    }

    #[recursive::recursive]
    fn text_bytes(&self) -> usize {
        match self {
            Node::Word(word) => word.text.len() + 1,
            Node::Not(operand) => operand.text_bytes(),
            Node::Binary(_, left, right) => left.text_bytes() + right.text_bytes(),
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
                out.extend([!KIND_OPERATOR, !NOT_OPERATOR_CODE]);
                operand.encode_key(out);
            }
            Node::Binary(join, left, right) => {
                out.extend([!KIND_OPERATOR, !join.operator_code()]);
                right.encode_key(out);
                left.encode_key(out);
                if let BinaryOperator::Phrase(distance) = join {
                    out.extend((!distance).to_be_bytes());
                }
            }
        }
    }

    #[recursive::recursive]
    fn to_bytes(&self, out: &mut Vec<u8>) {
        match self {
            Node::Word(word) => {
                out.extend([KIND_WORD, word.weight_mask, u8::from(word.is_prefix)]);
                out.extend_from_slice(word.text.as_bytes());
                out.push(0);
            }
            Node::Not(operand) => {
                out.extend([KIND_OPERATOR, NOT_OPERATOR_CODE]);
                operand.to_bytes(out);
            }
            Node::Binary(join, left, right) => {
                out.extend([KIND_OPERATOR, join.operator_code()]);
                if let BinaryOperator::Phrase(distance) = join {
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
        if depth > MAX_TREE_HEIGHT {
            return Err(malformed("nested too deeply"));
        }
        match reader.u8()? {
            KIND_WORD => {
                let (weight_mask, is_prefix) = (reader.u8()?, reader.u8()? != 0);
                if weight_mask > 0xF {
                    return Err(malformed("invalid weight bitmap"));
                }
                let len = memchr::memchr(0, reader.rest())
                    .ok_or_else(crate::io::binary::insufficient_data_error)?;
                let text = validate_client_text(reader.take(len)?)?.into();
                reader.take(1)?;
                Ok(Node::Word(QueryWord { text, weight_mask, is_prefix }))
            }
            KIND_OPERATOR => {
                let join = match reader.u8()? {
                    NOT_OPERATOR_CODE => return Ok(Node::Not(Self::from_bytes(reader, depth + 1)?.into())),
                    2 => BinaryOperator::And,
                    3 => BinaryOperator::Or,
                    4 => BinaryOperator::Phrase(reader.i16()? as u16),
                    _ => return Err(malformed("unrecognized operator type")),
                };
                let right = Self::from_bytes(reader, depth + 1)?;
                let left = Self::from_bytes(reader, depth + 1)?;
                Ok(Node::Binary(join, left.into(), right.into()))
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
    pub(crate) fn node_count(&self) -> usize {
        self.0.as_ref().map_or(0, Node::node_count)
    }

    /// Serializes the query to its binary form, which is also the stored one. Each operator precedes its operands, and
    /// the right operand comes first.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = (self.node_count() as u32).to_be_bytes().to_vec();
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
        if usize::try_from(count) != Ok(query.node_count()) {
            let message = "invalid size of tsquery";
            return Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, message));
        }
        Ok(query)
    }

    /// Appends a memory-comparable key in PostgreSQL's order: by number of items, then stored size, then item by item.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) {
        let text_bytes = self.0.as_ref().map_or(0, Node::text_bytes);
        out.extend((self.node_count() as u32).to_be_bytes());
        out.extend((text_bytes as u32).to_be_bytes());
        if let Some(node) = &self.0 {
            node.encode_key(out);
        }
    }

    /// Returns the memory-comparable key as a new vector.
    pub(crate) fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        self.encode_key(&mut key);
        key
    }

    /// Compares two queries in PostgreSQL's order, by comparing their keys.
    pub(crate) fn compare(&self, other: &Self) -> std::cmp::Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}
